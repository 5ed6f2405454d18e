//! Whether the storage has an image of the peer, with all that a client pulls.

use std::collections::HashSet;
use std::sync::Arc;

use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_content::{ManifestReader, RegistryError, link_digest};
use roadstead_oci::{Child, Descriptor, Digest, Manifest, Reference};
use roadstead_storage_driver::{Driver, StorePath, layout};
use roadstead_util::walk_children_first;

use super::report::{Difference, DifferenceKind};
use crate::listing::{ListedImage, Listing};
use crate::rules::Selection;

/// The images of one repository at this site.
pub(super) struct StoredImages<'a> {
    listing: &'a Listing<'a>,
    selection: &'a Selection<'a>,
    pub(super) store: &'a dyn Driver,
    reader: ManifestReader,
    checks_parts: bool,
    /// Images share most of their layers.
    sound_blobs: Mutex<HashSet<(Digest, u64)>>,
}

impl<'a> StoredImages<'a> {
    pub(super) fn new(
        listing: &'a Listing<'a>,
        selection: &'a Selection<'a>,
        store: &'a Arc<dyn Driver>,
        checks_parts: bool,
    ) -> Self {
        Self {
            listing,
            selection,
            store: &**store,
            reader: ManifestReader::uncached(Arc::clone(store)),
            checks_parts,
            sound_blobs: Mutex::default(),
        }
    }

    /// The [`difference`](Self::difference) of a single image.
    pub(super) async fn look_up(&self, image: ListedImage) -> Result<Option<Difference>, String> {
        let tagged = match &image.tag {
            Some(tag) => {
                self.link(&layout::tag_current(&self.selection.local, tag))
                    .await
            }
            None => Ok(None),
        };
        let tagged = tagged.map_err(|error| format!("could not read the tag here: {error}"))?;
        self.difference(image, tagged.as_ref()).await
    }

    /// `tagged` is the image that its tag has here.
    pub(super) async fn difference(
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
        let parsed =
            self.reader.peek(&digest).await?.and_then(|content| {
                Manifest::parse(&content.bytes, Some(&content.media_type())).ok()
            });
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

    pub(super) async fn peer_lacks(&self, manifest: &Digest) -> bool {
        let (remote, reference) = (&self.selection.remote, Reference::Digest(manifest.clone()));
        matches!(self.listing.resolve(remote, &reference).await, Ok(None))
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
        let found = self
            .store
            .stat_optional(&layout::blob_data(&stored))
            .await?;
        let is_sound = found.is_some_and(|found| found.size == blob.size);
        if is_sound {
            self.sound_blobs.lock().insert(key);
        }
        Ok(is_sound)
    }

    async fn link(&self, link: &StorePath) -> Result<Option<Digest>, RegistryError> {
        link_digest(link, self.store.get(link, layout::LINK_LIMIT).await)
    }
}
