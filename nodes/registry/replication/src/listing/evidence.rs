//! Tells a client's deletion at a listed peer from a restored backup, whose missing tags must not be deleted here.
//!
//! A listing shows that a tag is gone or has moved, but not why. After a client's change, the peer still has the manifest
//! or the blobs of the tag's image. A backup from before the push has neither.

use std::collections::HashMap;

use roadstead_oci::{Child, Digest, Manifest, Name, Reference};
use roadstead_upstream::{PullError, PullIdentity};
use roadstead_util::millis;

use super::Listing;
use crate::peer::Peer;
use crate::record::Record;
use crate::records::Records;

/// Platforms of an image whose blobs are looked up.
const PLATFORMS: usize = 16;

/// The part of an image that a peer still has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    Manifest,
    /// Only the blobs. Registries keep them after the deletion of a manifest, until their garbage collection.
    Blobs,
    Nothing,
}

impl Listing<'_> {
    /// Asks the peer what it still has of `image`. The image must be stored at this site, whose manifests name the blobs.
    pub(crate) async fn evidence(
        &self,
        name: &Name,
        image: &Digest,
    ) -> Result<Evidence, PullError> {
        let reference = Reference::Digest(image.clone());
        if self.resolve(name, &reference).await?.is_some() {
            return Ok(Evidence::Manifest);
        }

        // A deletion leaves all blobs behind, so one missing blob means that there is no evidence.
        let mut evidence = Evidence::Nothing;
        for blob in Box::pin(self.own_blobs(image)).await {
            let registry = &self.peer.registry;
            let find = || registry.find_blob(PullIdentity::Configured, name, &blob);
            match self.ask(find).await {
                Ok(_) => evidence = Evidence::Blobs,
                Err(error) if error.is_answer() => return Ok(Evidence::Nothing),
                Err(error) => return Err(error),
            }
        }
        Ok(evidence)
    }

    /// The blobs that an image is least likely to share with an older one: configurations and last layers.
    async fn own_blobs(&self, image: &Digest) -> Vec<Digest> {
        let mut manifests = self.reader.tree(image).await.unwrap_or_default();
        manifests.truncate(1 + PLATFORMS);

        let mut blobs = Vec::new();
        for digest in manifests {
            let Ok(Some(stored)) = self.reader.peek(&digest).await else {
                continue;
            };
            let Ok(manifest) = Manifest::parse(&stored.bytes, None) else {
                continue;
            };

            let mut children = manifest.children();
            children.retain(|child| matches!(child, Child::Blob(_)));
            let first_and_last = children.first().into_iter().chain(children.last());
            blobs.extend(first_and_last.map(|child| child.descriptor().digest.clone()));
        }
        blobs
    }
}

/// When the images of a repository first arrived at this site.
pub(crate) struct Arrivals {
    first: HashMap<Digest, u64>,
    /// Images that arrived within so many milliseconds count as found by the same listing, so their order means nothing.
    together: u64,
}

impl Arrivals {
    pub(crate) fn new(records: &Records, peer: &Peer, local: &Name) -> Self {
        let keys = records.table().keys(local);

        let mut first = HashMap::new();
        for key in keys {
            let state = records.get(local, &key).state;
            if let Some(digest) = key.digest().or_else(|| state.digest()) {
                let time = first.entry(digest.clone()).or_insert(state.time);
                *time = state.time.min(*time);
            }
        }

        let together = millis(peer.settings.listing_interval()) / 2;
        Self { first, together }
    }

    /// Whether `image` was here by the time that the tag got its present image. A backup may then set the tag back to it.
    pub(crate) fn is_former(&self, image: &Digest, tag: &Record) -> bool {
        let until = tag.state.time.saturating_add(self.together);
        self.first
            .get(image)
            .is_some_and(|arrived| *arrived <= until)
    }

    /// Whether the image came in an earlier listing than its tag. A backup may then have the image without the tag, so
    /// finding the image at the peer does not show that a client has deleted the tag.
    pub(crate) fn is_tagged_later(&self, tag: &Record) -> bool {
        let first = tag.digest().and_then(|digest| self.first.get(digest));
        first.is_some_and(|arrived| arrived.saturating_add(self.together) < tag.state.time)
    }
}
