//! A listing shows that a tag is gone or has moved, but not why. A client's change leaves evidence of the tag's image at the
//! peer; the restoration of an earlier backup leaves none.

use std::collections::HashMap;

use roadstead_oci::{Child, Digest, Manifest, Name, Reference};
use roadstead_upstream::{PullError, PullIdentity};
use roadstead_util::millis;

use super::Listing;
use crate::inbox::Inbox;
use crate::record::Record;

/// Platforms of an image whose blobs are looked up.
const PLATFORMS: usize = 16;

/// What a peer still has of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    Manifest,
    /// Registries keep them after a deletion, until their garbage collection.
    Blobs,
    Nothing,
}

impl Listing<'_> {
    /// `image` is stored at this site.
    pub(super) async fn evidence(
        &self,
        name: &Name,
        image: &Digest,
    ) -> Result<Evidence, PullError> {
        let reference = Reference::Digest(image.clone());
        if self.resolve(name, &reference).await?.is_some() {
            return Ok(Evidence::Manifest);
        }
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
        let (mut manifests, mut blobs) = (
            self.reader.tree(image).await.unwrap_or_default(),
            Vec::new(),
        );
        manifests.truncate(1 + PLATFORMS);
        for digest in manifests {
            let stored = self.reader.peek(&digest).await.ok().flatten();
            if let Some(manifest) = stored.and_then(|it| Manifest::parse(&it.bytes, None).ok()) {
                let mut children = manifest.children();
                children.retain(|it| matches!(it, Child::Blob(_)));
                let ends = children.first().into_iter().chain(children.last());
                blobs.extend(ends.map(|it| it.descriptor().digest.clone()));
            }
        }
        blobs
    }
}

/// When the images of a repository first arrived at this site.
pub(super) struct Arrivals {
    first: HashMap<Digest, u64>,
    /// Arrivals within so many milliseconds count as those of one listing, which has no order.
    together: u64,
}

impl Arrivals {
    pub(super) fn new(inbox: &Inbox, local: &Name) -> Self {
        let (records, mut first) = (&inbox.site.records, HashMap::new());
        let keys = records.table().keys(local);
        for key in keys {
            let state = records.get(local, &key).state;
            if let Some(digest) = key.digest().or_else(|| state.digest()) {
                let time = first.entry(digest.clone()).or_insert(state.time);
                *time = state.time.min(*time);
            }
        }
        let together = millis(inbox.peer.settings.listing_interval()) / 2;
        Self { first, together }
    }

    /// Whether this image was here by the time that the tag got its present one.
    pub(super) fn is_former(&self, image: &Digest, tag: &Record) -> bool {
        let until = tag.state.time.saturating_add(self.together);
        self.first.get(image).is_some_and(|it| *it <= until)
    }

    /// Whether the image came in an earlier listing than its tag: then a backup may have the one without the other.
    pub(super) fn is_tagged_later(&self, tag: &Record) -> bool {
        let first = tag.digest().and_then(|it| self.first.get(it));
        first.is_some_and(|it| it.saturating_add(self.together) < tag.state.time)
    }
}
