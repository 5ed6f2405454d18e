//! The tags under which clients look for referrers in a registry without the referrers API (distribution
//! specification, "Referrers Tag Schema"). Each holds an index of the referrers of one subject.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use roadstead_commands::ImageStatus;
use roadstead_content::Content;
use roadstead_images::RepositoryNames;
use roadstead_oci::{Algorithm, Child, Descriptor, Digest, Manifest, MediaType, Name, Tag};
use roadstead_repository::{read_revisions, tag_names};
use roadstead_tag_rules::subject_of;
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};
use serde_json::{Value, json};

use super::batch::OpenBatch;
use super::{Receiver, send};
use crate::error::ArchiveError;
use crate::image::{Image, Part, PartKind, Root, may_be_manifest};
use crate::report::{Observer, Tracker};

/// Brings the tags up to date in all repositories but mirrors. `content` is only read. Without a receiver it is a dry
/// run.
pub async fn tag_referrers(
    content: &Content,
    mut receiver: Option<impl Receiver>,
    observer: &mut dyn Observer,
) -> Result<(), ArchiveError> {
    let store = &*content.backend.store;
    let mut tracker = Tracker::new(observer, 0, HashMap::new());
    let (mut names, mut batch) = (RepositoryNames::new(None, ""), OpenBatch::default());
    let is_own = |name: &Name| !content.backend.is_mirrored(name);
    while let Some(names) = Box::pin(names.next_batch(store, &is_own)).await? {
        let reads = names.iter().map(|name| async move {
            let manifests = read_revisions(store, name).await?.into_iter();
            let mut repository = SignedRepository {
                content,
                name,
                manifests: manifests.map(|it| it.0).collect(),
            };
            repository.manifests.sort_unstable();
            Ok::<_, ArchiveError>((Box::pin(repository.subjects()).await?, repository))
        });
        let read = run_side_by_side(ITEMS_AT_ONCE, reads).await?;

        let mut all = Vec::new();
        for (subjects, repository) in &read {
            all.extend(subjects.iter().map(|it| (repository, it)));
        }
        for subjects in all.chunks(ITEMS_AT_ONCE) {
            let lists = subjects
                .iter()
                .map(|(repository, (subject, referrers))| repository.list(subject, referrers));
            for (mut image, status, bytes) in run_side_by_side(ITEMS_AT_ONCE, lists)
                .await?
                .into_iter()
                .flatten()
            {
                let (Some(receiver), Some(bytes)) = (&receiver, bytes) else {
                    tracker.end(&image, status);
                    continue;
                };
                let size = bytes.len() as u64;
                let place = batch.write(receiver.store(), bytes).await?;
                image.parts.push(Part {
                    kind: PartKind::Manifest,
                    digest: image.root.digest.clone(),
                    size,
                    staged: Some(place),
                });
                batch.images.push(image);
            }
            if batch.is_full() {
                let full = std::mem::take(&mut batch);
                Box::pin(deliver(full, receiver.as_mut(), &mut tracker)).await?;
            }
        }
    }
    Box::pin(deliver(batch, receiver.as_mut(), &mut tracker)).await
}

async fn deliver(
    batch: OpenBatch,
    receiver: Option<&mut impl Receiver>,
    tracker: &mut Tracker<'_>,
) -> Result<(), ArchiveError> {
    let Some(receiver) = receiver.filter(|_| !batch.images.is_empty()) else {
        return Ok(());
    };
    let (answered, ended) = send(batch, receiver, true).await?;
    for (image, mut reply) in answered {
        if reply.lacks_part {
            let why = "a referrer was removed meanwhile, or is damaged; run roadstead verify, and repeat the command";
            reply.status = ImageStatus::Failed(why.to_owned());
        }
        tracker.end(&image, reply.status);
    }
    ended
}

struct SignedRepository<'a> {
    content: &'a Content,
    name: &'a Name,
    /// Sorted.
    manifests: Vec<Digest>,
}

impl SignedRepository<'_> {
    fn has(&self, digest: &Digest) -> bool {
        self.manifests.binary_search(digest).is_ok()
    }

    /// `None` if the manifest is damaged.
    async fn read(&self, digest: &Digest) -> Result<Option<(Manifest, Bytes)>, ArchiveError> {
        let content = Box::pin(self.content.manifests.reader.peek(digest)).await?;
        Ok(content.and_then(|it| Some((Manifest::parse(&it, None).ok()?, it.bytes))))
    }

    /// Each with its referrers, and those that only a tag names: their referrers may have been deleted.
    async fn subjects(&self) -> Result<Vec<(Digest, Vec<Digest>)>, ArchiveError> {
        let tags = tag_names(&*self.content.backend.store, self.name, None, usize::MAX).await?;
        let tags = tags.iter().filter(|it| !it.name.contains('.'));
        let named = tags.filter_map(|it| subject_of(&it.name.parse().ok()?));
        let mut subjects: BTreeMap<_, _> = named.map(|it| (it, Vec::new())).collect();

        let reads = self.manifests.iter().map(async |digest| {
            let read = self.read(digest).await?;
            Ok::<_, ArchiveError>(
                read.and_then(|(manifest, _)| Some((manifest.subject?.digest, digest))),
            )
        });
        for (subject, referrer) in run_side_by_side(ITEMS_AT_ONCE, reads)
            .await?
            .into_iter()
            .flatten()
        {
            subjects.entry(subject).or_default().push(referrer.clone());
        }
        Ok(subjects.into_iter().collect())
    }

    /// The index that a tag holds, with its entries. `None` for an image, which may have such a tag, too.
    async fn stored_list(
        &self,
        digest: &Digest,
        referrers: &[Digest],
    ) -> Result<Option<(Value, Vec<Digest>)>, ArchiveError> {
        // The index of a build cache lists layers.
        let is_referrer = |it: &Descriptor| {
            referrers.contains(&it.digest)
                || it.platform.is_none() && may_be_manifest(&it.media_type)
        };
        Ok(self.read(digest).await?.and_then(|(manifest, bytes)| {
            let children = manifest.children();
            let entries = children.iter().map(Child::descriptor);
            let index = serde_json::from_slice(&bytes)
                .ok()
                .filter(Value::is_object)?;
            let is_list =
                manifest.media_type == MediaType::OciIndex && entries.clone().all(is_referrer);
            is_list.then(|| (index, entries.map(|it| it.digest.clone()).collect()))
        }))
    }

    /// The tag of a subject, with the bytes of its index if it changes. Entries of clients stay as they are, unless
    /// their manifests were deleted.
    async fn list(
        &self,
        subject: &Digest,
        referrers: &[Digest],
    ) -> Result<Option<(Image, ImageStatus, Option<Bytes>)>, ArchiveError> {
        let tag = Tag::of_referrers(subject);
        let image = |digest: &Digest| Image {
            repository: self.name.clone(),
            root: Root {
                tag: Some(tag.clone()),
                digest: digest.clone(),
            },
            attachments: referrers.iter().cloned().map(Root::untagged).collect(),
            parts: Vec::new(),
        };
        let current = self.content.backend.read_tag(self.name, &tag).await?;
        let mut index = json!({"schemaVersion": 2, "mediaType": MediaType::OciIndex.as_str()});
        let mut listed = Vec::new();
        if let Some(current) = &current {
            let stored = self.stored_list(current, referrers).await?;
            let Some(stored) = stored.filter(|_| current != subject) else {
                let why = "the tag holds no readable list of referrers; give its image another tag, delete this one, and repeat the command";
                let failed = (image(current), ImageStatus::Failed(why.to_owned()), None);
                return Ok((!referrers.is_empty()).then_some(failed));
            };
            (index, listed) = stored;
            let is_whole = listed.iter().chain([current]).all(|it| self.has(it));
            if is_whole && referrers.iter().all(|it| listed.contains(it)) {
                return Ok(Some((image(current), ImageStatus::Unchanged, None)));
            }
        } else if referrers.is_empty() {
            return Ok(None);
        }
        let stored = index["manifests"].as_array().into_iter().flatten();
        let kept = stored.zip(&listed).filter(|(_, digest)| self.has(digest));
        let mut entries: Vec<Value> = kept.map(|(entry, _)| entry.clone()).collect();
        let unlisted = referrers.iter().filter(|it| !listed.contains(it));
        let reads = unlisted.map(async |digest| {
            let read = self.read(digest).await?;
            let entry = read
                .map(|(manifest, bytes)| manifest.as_referrer(digest.clone(), bytes.len() as u64));
            Ok::<_, ArchiveError>(entry)
        });
        let new = run_side_by_side(ITEMS_AT_ONCE, reads).await?;
        entries.extend(new.into_iter().flatten().map(|entry| json!(entry)));
        index["manifests"] = entries.into();
        let bytes = Bytes::from(index.to_string());
        let status = current.map_or(ImageStatus::Imported, ImageStatus::Replaced);
        let digest = Digest::of(Algorithm::CANONICAL, &bytes);
        Ok(Some((image(&digest), status, Some(bytes))))
    }
}
