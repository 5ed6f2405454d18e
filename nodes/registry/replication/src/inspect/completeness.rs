//! Whether the storage has an image of the peer, with all that a client pulls.

use std::collections::{HashMap, HashSet};

use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_content::{RegistryError, link_digest};
use roadstead_oci::{Child, Descriptor, Digest, Manifest, Tag};
use roadstead_repository::read_tags;
use roadstead_storage_driver::{StorePath, layout};
use roadstead_util::walk_children_first;

use super::report::{Difference, DifferenceKind};
use crate::listing::{ListedImage, Listing};
use crate::record::Key;
use crate::rules::Selection;

/// Images that are looked up in the storage at a time.
const AT_ONCE: usize = 16;

/// The images of one repository at this site.
pub(super) struct StoredImages<'a> {
    pub(super) listing: &'a Listing<'a>,
    pub(super) selection: &'a Selection<'a>,
    checks_parts: bool,
    /// Images share most of their layers.
    sound_blobs: Mutex<HashSet<(Digest, u64)>>,
}

impl<'a> StoredImages<'a> {
    pub(super) fn new(
        listing: &'a Listing<'a>,
        selection: &'a Selection<'a>,
        checks_parts: bool,
    ) -> Self {
        Self {
            listing,
            selection,
            checks_parts,
            sound_blobs: Mutex::default(),
        }
    }

    pub(super) async fn tags(&self) -> Result<HashMap<Tag, Digest>, String> {
        let name = &self.selection.local;
        let tags = read_tags(&**self.listing.store, name).await;
        let tags = tags.map_err(|it| format!("could not read the tags of {name} here: {it}"))?;
        let tags = tags.into_iter().filter_map(|it| it.tag().zip(it.target));
        Ok(tags.collect())
    }

    /// `here` has the [tags](Self::tags).
    pub(super) async fn differences(
        &self,
        images: Vec<ListedImage>,
        here: &HashMap<Tag, Digest>,
        failures: &mut Vec<String>,
    ) -> Vec<Difference> {
        let checks = stream::iter(images).map(|image| {
            let tagged = image.tag.as_ref().and_then(|tag| here.get(tag));
            self.difference(image, tagged)
        });
        let (mut checks, mut found) = (checks.buffer_unordered(AT_ONCE), Vec::new());
        while let Some(checked) = checks.next().await {
            match checked {
                // A feed may still have a manifest that the peer has lost.
                Ok(Some(it)) if it.key.tag().is_none() && self.peer_lacks(&it.digest).await => {}
                Ok(difference) => found.extend(difference),
                Err(failure) => failures.push(failure),
            }
        }
        found.sort_by(|a, b| a.image.cmp(&b.image));
        found.dedup();
        found
    }

    /// Fails with the difference of a single image.
    pub(super) async fn require(&self, image: ListedImage) -> Result<(), String> {
        let link = self.link(&image.key().link(&self.selection.local)).await;
        let link = link.map_err(|error| format!("could not read the tag here: {error}"))?;
        let difference = self.difference(image, link.as_ref()).await?;
        difference.map_or(Ok(()), |it| Err(it.to_string()))
    }

    /// `tagged` is the image that its tag has here.
    async fn difference(
        &self,
        image: ListedImage,
        tagged: Option<&Digest>,
    ) -> Result<Option<Difference>, String> {
        let (key, ListedImage { tag, digest, .. }) = (image.key(), image);
        let image = key.in_repository(&self.selection.local);
        let kind = match (tag, tagged) {
            (Some(_), None) => Ok(Some(DifferenceKind::Missing)),
            (Some(_), Some(here)) if *here != digest => {
                let here = here.clone();
                Ok(Some(DifferenceKind::Different { here }))
            }
            _ => self.examine(&digest).await,
        };
        let kind = kind.map_err(|error| format!("could not examine {image} here: {error}"))?;
        Ok(kind.map(|kind| Difference {
            image,
            digest,
            kind,
            deleted_here: false,
            key,
        }))
    }

    /// Manifests are checked by their digests, blobs by their sizes.
    async fn examine(&self, image: &Digest) -> Result<Option<DifferenceKind>, RegistryError> {
        if !self.links_manifest(image).await? {
            return Ok(Some(DifferenceKind::Missing));
        }
        if !self.checks_parts {
            return Ok(None);
        }
        let read = |digest: Digest| self.unsound_part(digest).boxed();
        let part = walk_children_first(image, read)
            .await?
            .into_iter()
            .flatten()
            .next();
        Ok(part.map(|part| DifferenceKind::Incomplete { part }))
    }

    /// The manifest or its first reference that is missing or damaged; otherwise the manifests in it.
    async fn unsound_part(
        &self,
        digest: Digest,
    ) -> Result<(Option<Digest>, Vec<Digest>), RegistryError> {
        let parsed = self
            .listing
            .reader
            .peek(&digest)
            .await?
            .and_then(|content| Manifest::parse(&content.bytes, Some(&content.media_type())).ok());
        let Some(manifest) = parsed else {
            return Ok((Some(digest), Vec::new()));
        };
        let mut manifests = Vec::new();
        for child in manifest.children() {
            let (descriptor, part) = (child.descriptor(), &child.descriptor().digest);
            let is_sound = match child {
                Child::Foreign(layer) if layer.urls.iter().flatten().next().is_some() => true,
                Child::Manifest(_) if self.links_manifest(part).await? => {
                    manifests.push(part.clone());
                    true
                }
                // The indexes of build caches list blobs.
                Child::Manifest(_) => {
                    // An index may name platforms that were never pushed.
                    self.has_blob(descriptor).await?
                        || (descriptor.platform.is_some() && self.peer_lacks(part).await)
                }
                Child::Blob(_) | Child::Foreign(_) => self.has_blob(descriptor).await?,
            };
            if !is_sound {
                return Ok((Some(part.clone()), Vec::new()));
            }
        }
        Ok((None, manifests))
    }

    async fn peer_lacks(&self, manifest: &Digest) -> bool {
        let (remote, key) = (&self.selection.remote, Key::Manifest(manifest.clone()));
        matches!(self.listing.served(remote, &key).await, Ok(None))
    }

    async fn links_manifest(&self, digest: &Digest) -> Result<bool, RegistryError> {
        let link = layout::revision_link(&self.selection.local, digest);
        Ok(self.link(&link).await?.is_some())
    }

    async fn has_blob(&self, blob: &Descriptor) -> Result<bool, RegistryError> {
        let key = (blob.digest.clone(), blob.size);
        if self.sound_blobs.lock().contains(&key) {
            return Ok(true);
        }
        let link = layout::layer_link(&self.selection.local, &blob.digest);
        let Some(stored) = self.link(&link).await? else {
            return Ok(false);
        };
        let data = layout::blob_data(&stored);
        let found = self.listing.store.stat_optional(&data).await?;
        let is_sound = found.is_some_and(|found| found.size == blob.size);
        if is_sound {
            self.sound_blobs.lock().insert(key);
        }
        Ok(is_sound)
    }

    async fn link(&self, link: &StorePath) -> Result<Option<Digest>, RegistryError> {
        link_digest(link, self.listing.store.get(link, layout::LINK_LIMIT).await)
    }
}
