//! An image with all the parts that can get lost.

use roadstead_tests::{Content, Family, Repository};

use crate::replication::sites::{image, referrer, signature_tag};

/// An index of two platforms. It has cosign's tag, and its first platform has a referrer.
pub(super) struct SignedImage {
    pub(super) index: Content,
    signature: Content,
    referrer: Content,
}

impl SignedImage {
    pub(super) fn new(number: u64) -> Self {
        let seed = number * 10;
        let platforms = [image(seed), image(seed + 1)];
        Self {
            index: Content::index(Family::Oci, &platforms),
            signature: image(seed + 2),
            referrer: referrer(seed + 3, &platforms[0]),
        }
    }

    pub(super) fn digest(&self) -> &str {
        self.index.root().digest.as_str()
    }

    pub(super) fn push(&self, repository: &Repository, tag: &str) {
        repository.push(tag, &self.index);
        repository.push(&signature_tag(&self.index), &self.signature);
        repository.push(self.referrer.root().digest.as_str(), &self.referrer);
    }

    #[track_caller]
    pub(super) fn assert_served(&self, repository: &Repository, tag: &str) {
        repository.assert_serves(tag, &self.index);
        repository.assert_serves(&signature_tag(&self.index), &self.signature);
        repository.assert_serves(self.referrer.root().digest.as_str(), &self.referrer);
    }
}
