//! From a layout to the registry: the command's side. It checks each image, and stages the bytes that the registry lacks.

pub(crate) mod batch;
pub(crate) mod importer;
pub(crate) mod names;
pub(crate) mod referrer_tags;
mod signatures;

use std::collections::{HashMap, HashSet, VecDeque};

use roadstead_content::{Content, RegistryError, exists, hash};
use roadstead_oci::{Digest, Hasher, Name, Tag};
use roadstead_storage_driver::{Driver, layout};

use crate::error::{ArchiveError, found, refusal, refuse};
use crate::image::{Image, ManifestSource as _, PartKind, Repository, Root};
use crate::layout::{Layout, LayoutSource};
use crate::report::{ImageStatus, Observer, Tracker};
use crate::selection::Selection;
use batch::{ImageReply, ImportBatch, OpenBatch};
use names::Renaming;

#[derive(Debug)]
pub struct ImportOptions {
    /// By the names in the layout.
    pub selection: Selection,
    pub renaming: Renaming,
    /// Moves tags that have another image, unless they are immutable.
    pub overwrite: bool,
}

/// The way to the [`Importer`](importer::Importer).
pub trait Receiver {
    /// The storage, in which batches are staged.
    fn store(&self) -> &dyn Driver;

    /// Waits until the importer has ended. Adds its lines, also those before a failure.
    fn deliver(
        &mut self,
        batch: ImportBatch,
        replies: &mut Vec<ImageReply>,
    ) -> impl Future<Output = Result<(), String>>;
}

/// Imports each selected image that is whole. `content` is only read. Without a receiver it is a dry run.
/// `at_peer` gives the image of an immutable tag that has not arrived from another site.
pub async fn import(
    content: &Content,
    layout: &Layout,
    options: &ImportOptions,
    receiver: Option<impl Receiver>,
    at_peer: impl AsyncFn(&Name, &Tag) -> Result<Option<Digest>, RegistryError>,
    observer: &mut dyn Observer,
) -> Result<(), ArchiveError> {
    let source = LayoutSource { layout, content };
    let assigning = names::assign(&source, &options.selection, &options.renaming, observer);
    let names::Assignment {
        repositories,
        mut failed,
        nameless,
    } = Box::pin(assigning).await?;
    options.selection.refuse_unmatched("the layout")?;
    let (mut images, mut sizes) = (Vec::new(), HashMap::new());
    for repository in &repositories {
        let roots = Box::pin(repository.images(&source, &mut sizes)).await?;
        images.extend(roots.into_iter().map(|root| (repository, root)));
    }
    failed.extend(
        nameless
            .into_iter()
            .filter(|it| !sizes.contains_key(&it.digest)),
    );
    if let Some(tag) = options.renaming.to.as_ref().and_then(|it| it.tag.as_ref()) {
        let digests: HashSet<_> = images.iter().map(|(_, root)| &root.digest).collect();
        if digests.len() > 1 {
            return refuse(format!(
                "--to names a tag, but the layout has {} images; select one with --repositories or --tags, or leave out the tag",
                digests.len()
            ));
        }
        images.truncate(1);
        for (_, root) in &mut images {
            root.tag = Some(tag.clone());
        }
    }
    let mut import = Import {
        tracker: Tracker::new(observer, images.len() + failed.len(), sizes),
        source: &source,
        overwrite: options.overwrite,
        receiver,
        at_peer,
        batch: OpenBatch::default(),
        checked: HashSet::new(),
        repeated: HashSet::new(),
        to_repeat: VecDeque::new(),
    };
    for outcome in failed {
        import.tracker.report(outcome);
    }
    for (repository, root) in &images {
        Box::pin(import.read(repository, root)).await?;
        if import.batch.is_full() {
            Box::pin(import.deliver_all()).await?;
        }
    }
    Box::pin(import.deliver_all()).await
}

struct Import<'a, 'o, R, P> {
    source: &'a LayoutSource<'a>,
    overwrite: bool,
    receiver: Option<R>,
    at_peer: P,
    tracker: Tracker<'o>,
    batch: OpenBatch,
    /// Blobs whose files in the layout have matched their digests.
    checked: HashSet<Digest>,
    /// Images that are sent with all their bytes: the registry has lost or is collecting a part that it seemed to have.
    repeated: HashSet<String>,
    to_repeat: VecDeque<Image>,
}

/// What the command does with a blob's file in the layout.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BlobWork {
    /// The storage has the blob, but not for this repository.
    Check,
    Stage,
}

impl<R, P> Import<'_, '_, R, P>
where
    R: Receiver,
    P: AsyncFn(&Name, &Tag) -> Result<Option<Digest>, RegistryError>,
{
    async fn read(&mut self, repository: &Repository, root: &Root) -> Result<(), ArchiveError> {
        match refusal(Box::pin(repository.read(self.source, root)).await)? {
            Ok(image) => Box::pin(self.add(image)).await?,
            Err(why) => self.tracker.fail(&repository.name, root, why),
        }
        Ok(())
    }

    async fn add(&mut self, mut image: Image) -> Result<(), ArchiveError> {
        match refusal(Box::pin(self.stage(&mut image)).await)? {
            Ok(status) if status == ImageStatus::Unchanged || self.receiver.is_none() => {
                self.tracker.end(&image, status);
            }
            Ok(_by_the_registry) => {
                self.tracker.pass(&image);
                self.batch.images.push(image);
            }
            Err(why) => self.tracker.end(&image, ImageStatus::Failed(why)),
        }
        Ok(())
    }

    /// Returns what the registry is expected to do.
    async fn stage(&mut self, image: &mut Image) -> Result<ImageStatus, ArchiveError> {
        let status = Box::pin(importer::check(self.source.content, image, self.overwrite)).await?;
        Box::pin(self.refuse_replacement(image)).await?;
        let lacking = Box::pin(self.lacking_blobs(image)).await?;
        if status == ImageStatus::Unchanged && lacking.is_empty() {
            return Ok(status);
        }
        for (digest, work) in lacking {
            if let Some(work) = work {
                Box::pin(self.copy_blob(&image.repository, digest, work)).await?;
            }
        }
        for part in &mut image.parts {
            if part.kind == PartKind::Manifest
                && !self.batch.places.contains_key(&part.digest)
                && let Some(receiver) = &self.receiver
                && let Some(bytes) = self
                    .source
                    .manifest(&image.repository, &part.digest)
                    .await?
            {
                let start = self.batch.length;
                self.tracker.advance(&part.digest, bytes.len() as u64, true);
                self.batch.write(receiver.store(), bytes).await?;
                self.batch
                    .places
                    .insert(part.digest.clone(), start..self.batch.length);
            }
            part.staged = self.batch.places.get(&part.digest).cloned();
        }
        Ok(match status {
            ImageStatus::Unchanged => ImageStatus::Imported,
            changed => changed,
        })
    }

    /// Clients already pull such a tag here, by read-through.
    async fn refuse_replacement(&self, image: &Image) -> Result<(), ArchiveError> {
        let name = &image.repository;
        for root in image.roots() {
            let Some(tag) = &root.tag else { continue };
            let current = (self.at_peer)(name, tag).await?;
            if let Some(current) = current.filter(|it| *it != root.digest) {
                return refuse(format!(
                    "tag {tag} of {name} is immutable, and has another image at a peer ({current}); import under another name with --to or --prefix"
                ));
            }
        }
        Ok(())
    }

    /// The blobs that the repository lacks. Fails before any is copied if the layout lacks one, too, and drops absent foreign
    /// layers. Other repositories do not count: a layout that only names the digest of a private layer must not get it.
    async fn lacking_blobs(
        &self,
        image: &mut Image,
    ) -> Result<Vec<(Digest, Option<BlobWork>)>, ArchiveError> {
        let (content, name) = (self.source.content, &image.repository);
        let is_repeated = self.repeated.contains(&image.root.name_in(name));
        let (mut lacking, mut absent) = (Vec::new(), HashSet::new());
        for part in image
            .parts
            .iter()
            .filter(|it| it.kind != PartKind::Manifest)
        {
            let digest = &part.digest;
            // The batch also has manifests that came from their own repository.
            if self.batch.places.contains_key(digest) && self.source.layout.blob(digest)?.is_some()
            {
                lacking.push((digest.clone(), None));
                continue;
            }
            let is_here = found(Box::pin(content.blobs.find(name, digest)).await)?.is_some();
            if is_here && !is_repeated {
                continue;
            }
            let is_stored = exists(&*content.backend.store, &layout::blob_data(digest)).await?;
            let work = match self.source.layout.blob(digest)? {
                Some(_) if is_repeated || !is_stored => Some(BlobWork::Stage),
                Some(_) => Some(BlobWork::Check),
                None if is_here => None,
                None if part.kind == PartKind::Foreign => {
                    absent.insert(digest.clone());
                    continue;
                }
                None => return lacks_blob(name, digest),
            };
            lacking.push((digest.clone(), work));
        }
        image
            .parts
            .retain(|it| it.kind != PartKind::Foreign || !absent.contains(&it.digest));
        Ok(lacking)
    }

    async fn copy_blob(
        &mut self,
        name: &Name,
        digest: Digest,
        work: BlobWork,
    ) -> Result<(), ArchiveError> {
        let receiver = self.receiver.as_ref().filter(|_| work == BlobWork::Stage);
        if receiver.is_none() && self.checked.contains(&digest) {
            return Ok(());
        }
        let Some(file) = self.source.layout.blob(&digest)? else {
            return lacks_blob(name, &digest);
        };
        let (start, mut hasher) = (self.batch.length, Hasher::new(digest.algorithm()));
        for at in file.offsets() {
            // A slow medium must not delay the renewal of the claim on the storage.
            let reader = file.clone();
            let piece = match tokio::task::spawn_blocking(move || reader.piece(at)).await {
                Ok(piece) => piece?,
                Err(lost) => return refuse(format!("could not read blob {digest}: {lost}")),
            };
            self.tracker
                .advance(&digest, piece.len() as u64, receiver.is_some());
            let hashing = hash(hasher, vec![piece.clone()]);
            let writing = async {
                if let Some(receiver) = receiver {
                    self.batch.write(receiver.store(), piece).await?;
                }
                Ok::<_, RegistryError>(())
            };
            (hasher, ()) = tokio::try_join!(hashing, writing)?;
        }
        file.check(&hasher.finish(), &digest)?;
        if receiver.is_some() {
            self.batch
                .places
                .insert(digest.clone(), start..self.batch.length);
        }
        self.checked.insert(digest);
        Ok(())
    }

    /// Delivers the batch, and then the images that have to be repeated.
    async fn deliver_all(&mut self) -> Result<(), ArchiveError> {
        loop {
            Box::pin(self.deliver()).await?;
            if self.to_repeat.is_empty() {
                return Ok(());
            }
            while !self.batch.is_full()
                && let Some(image) = self.to_repeat.pop_front()
            {
                Box::pin(self.add(image)).await?;
            }
        }
    }

    async fn deliver(&mut self) -> Result<(), ArchiveError> {
        let batch = std::mem::take(&mut self.batch);
        let Some(receiver) = self.receiver.as_mut().filter(|_| !batch.images.is_empty()) else {
            return Ok(());
        };
        self.tracker.set_waiting(true);
        let (answered, ended) = send(batch, receiver, self.overwrite).await?;
        self.tracker.set_waiting(false);
        for (image, reply) in answered {
            if reply.lacks_part && self.repeated.insert(image.root.name_in(&image.repository)) {
                self.to_repeat.push_back(image);
            } else {
                self.tracker.end(&image, reply.status);
            }
        }
        ended
    }
}

/// The images for which the registry has answered, and an error unless these are all.
async fn send(
    batch: OpenBatch,
    receiver: &mut impl Receiver,
    overwrite: bool,
) -> Result<(Vec<(Image, ImageReply)>, Result<(), ArchiveError>), ArchiveError> {
    let (batch, images) = batch.finish(receiver.store(), overwrite).await?;
    let (staged, mut replies) = ([batch.staging_key.clone()], Vec::new());
    let delivered = receiver.deliver(batch, &mut replies).await;
    if delivered.is_err() {
        let _or_by_the_purge_of_uploads = receiver.store().discard(&staged).await;
    }
    let mut replies: HashMap<_, _> = replies.into_iter().map(|it| (it.image, it)).collect();
    let mut answered = Vec::new();
    for (number, image) in images.into_iter().enumerate() {
        let Some(reply) = replies.remove(&number) else {
            let unanswered = || "the registry has not answered for all images".to_owned();
            let why = delivered.err().unwrap_or_else(unanswered);
            return Ok((answered, Err(ArchiveError::Undelivered(why))));
        };
        answered.push((image, reply));
    }
    Ok((answered, Ok(())))
}

fn lacks_blob<T>(name: &Name, digest: &Digest) -> Result<T, ArchiveError> {
    refuse(format!(
        "neither the layout nor the repository {name} has blob {digest}; if the layout was exported with --since, import the earlier exports first, under the same names, otherwise copy it again"
    ))
}

#[cfg(test)]
mod tests;
