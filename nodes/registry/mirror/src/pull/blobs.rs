//! Blobs: from the store, or while they arrive.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use roadstead_content::FoundBlob;
use roadstead_oci::{Digest, Name};
use roadstead_telemetry::metrics::{ProxiedContent, UpstreamResult};
use roadstead_upstream::{BlobDownload, PullError, PullIdentity, retry_limited};

use super::RequestedContent::Blob;
use super::delay::LostPart;
use super::downloads::{BlobSource, DownloadEvent, RemoteBlobs};
use super::{MirroredRepository, WAIT_AT_LIMIT};
use crate::error::MirrorError;

impl MirroredRepository {
    pub(crate) fn blobs(&self) -> RemoteBlobs {
        let downloads = &self.mirror.shared.downloads;
        downloads.blobs(&self.name, Arc::new(self.clone()))
    }

    /// The blob for a download.
    pub async fn blob(&self, digest: &Digest) -> Result<FoundBlob, MirrorError> {
        let blobs = self.blobs();
        let cached = blobs.cached_blob(digest).await;
        let is_hit = cached.is_some();
        let found = match cached {
            Some(found) => Ok(found),
            None => match self.mirror.failed.recent(&self.name, digest) {
                Some(error) => Err(error),
                None => retry_limited(WAIT_AT_LIMIT, || blobs.pull_blob(digest)).await,
            },
        };
        if let Err(PullError::NotFound) = &found {
            let part = LostPart::Blob(digest.clone());
            Box::pin(self.release_images_with(&part)).await;
        }

        let found = found.map_err(|error| self.pull_error(&Blob(digest.clone()), error))?;
        self.complete_image_of(digest, is_hit);
        self.record_pull(digest);
        self.count_served(ProxiedContent::Blob, found.size, is_hit);
        Ok(found)
    }

    /// The blob for a client that asks whether it exists. Nothing is downloaded.
    pub async fn describe_blob(&self, digest: &Digest) -> Result<FoundBlob, MirrorError> {
        let blobs = self.blobs();
        if let Some(found) = blobs.cached_blob(digest).await {
            return Ok(found);
        }
        let size = blobs.confirm_blob(digest).await;
        let size = size.map_err(|error| self.pull_error(&Blob(digest.clone()), error))?;
        Ok(FoundBlob::not_stored(digest, size, None))
    }

    /// Downloads a blob for an operator, and waits until it is stored or cannot be.
    pub async fn store_blob(&self, digest: &Digest) -> Result<(), PullError> {
        let blobs = self.blobs();
        if blobs.cached_blob(digest).await.is_some() {
            return Ok(());
        }
        blobs.store_blob(digest).await
    }
}

#[async_trait]
impl BlobSource for MirroredRepository {
    fn key(&self) -> Option<&str> {
        self.mirror.settings.prefix.as_ref().map(Name::as_str)
    }

    async fn open(&self, digest: &Digest, range: Range<u64>) -> Result<BlobDownload, PullError> {
        let opened = Box::pin(self.mirror.upstream.blob(&self.upstream, digest, range)).await;
        self.record_result(digest, &opened);
        opened
    }

    async fn size(&self, digest: &Digest) -> Result<u64, PullError> {
        let (upstream, identity) = (&self.mirror.upstream, PullIdentity::Configured);
        let size = Box::pin(upstream.find_blob(identity, &self.upstream, digest)).await;
        self.record_result(digest, &size);
        size
    }

    fn unread_timeout(&self) -> Duration {
        self.mirror.settings.cache_write_timeout
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.mirror.shared.evictor.has_room(&self.name, bytes)
    }

    fn may_link(&self, _digest: &Digest) -> bool {
        true
    }

    fn is_resumed(&self) -> bool {
        false
    }

    fn observe(&self, digest: &Digest, event: DownloadEvent<'_>) {
        let mirror = &self.mirror;
        match event {
            DownloadEvent::Received(bytes) => self.count_fetched(bytes),
            DownloadEvent::Stored(size) => mirror.metrics.proxy_pulled(ProxiedContent::Blob, size),
            DownloadEvent::Wrong(error) => self.report(error),
            DownloadEvent::Late(error) => {
                self.count_request(UpstreamResult::Failed);
                self.report(error);
            }
            DownloadEvent::Ended(result) => mirror.failed.record_result(&self.name, digest, result),
        }
    }
}
