//! The calls of a mirror to the registry that it mirrors. Tests replace that registry.

use std::fmt;

use async_trait::async_trait;
use roadstead_oci::{Descriptor, Digest, Name, Reference, Tag};
use roadstead_upstream::{
    BlobDownload, FetchedManifest, PullError, PullIdentity, ResolvedManifest, UpstreamRegistry,
};

/// Another registry; its own documentation describes the calls.
#[async_trait]
pub(crate) trait Upstream: fmt::Debug + Send + Sync {
    /// The pulls that the registry still allows, if it has reported a limit.
    fn remaining_pulls(&self) -> Option<u64>;

    async fn resolve(
        &self,
        identity: PullIdentity,
        repository: &Name,
        reference: &Reference,
    ) -> Result<ResolvedManifest, PullError>;

    async fn manifest(
        &self,
        repository: &Name,
        reference: &Reference,
        limit: usize,
    ) -> Result<FetchedManifest, PullError>;

    async fn find_blob(
        &self,
        identity: PullIdentity,
        repository: &Name,
        digest: &Digest,
    ) -> Result<u64, PullError>;

    async fn blob(
        &self,
        repository: &Name,
        digest: &Digest,
        from: u64,
    ) -> Result<BlobDownload, PullError>;

    async fn is_down(&self) -> bool;

    async fn tags(&self, repository: &Name) -> Result<Vec<Tag>, PullError>;

    async fn find_tags(&self, identity: PullIdentity, repository: &Name) -> Result<(), PullError>;

    async fn referrers(
        &self,
        repository: &Name,
        subject: &Digest,
    ) -> Result<Vec<Descriptor>, PullError>;
}

#[async_trait]
impl Upstream for UpstreamRegistry {
    fn remaining_pulls(&self) -> Option<u64> {
        self.allowance()
    }

    async fn resolve(
        &self,
        identity: PullIdentity,
        repository: &Name,
        reference: &Reference,
    ) -> Result<ResolvedManifest, PullError> {
        Self::resolve(self, identity, repository, reference).await
    }

    async fn manifest(
        &self,
        repository: &Name,
        reference: &Reference,
        limit: usize,
    ) -> Result<FetchedManifest, PullError> {
        let identity = PullIdentity::Configured;
        Self::manifest(self, identity, repository, reference, limit).await
    }

    async fn find_blob(
        &self,
        identity: PullIdentity,
        repository: &Name,
        digest: &Digest,
    ) -> Result<u64, PullError> {
        Self::find_blob(self, identity, repository, digest).await
    }

    async fn blob(
        &self,
        repository: &Name,
        digest: &Digest,
        from: u64,
    ) -> Result<BlobDownload, PullError> {
        Self::blob(self, PullIdentity::Configured, repository, digest, from).await
    }

    async fn is_down(&self) -> bool {
        Self::is_down(self).await
    }

    async fn tags(&self, repository: &Name) -> Result<Vec<Tag>, PullError> {
        Self::tags(self, repository).await
    }

    async fn find_tags(&self, identity: PullIdentity, repository: &Name) -> Result<(), PullError> {
        Self::find_tags(self, identity, repository).await
    }

    async fn referrers(
        &self,
        repository: &Name,
        subject: &Digest,
    ) -> Result<Vec<Descriptor>, PullError> {
        Self::referrers(self, PullIdentity::Configured, repository, subject).await
    }
}
