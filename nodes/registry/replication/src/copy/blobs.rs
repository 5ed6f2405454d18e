//! The blobs of a peer. They arrive by the transfers of the mirror, which clients and nodes share.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{TryStreamExt as _, stream};
use roadstead_config::AuthSettings;
use roadstead_content::{FoundBlob, RegistryError};
use roadstead_http_server::body::Body;
use roadstead_images::ContentId;
use roadstead_mirror::{BlobSource, DownloadEvent};
use roadstead_oci::Digest;
use roadstead_upstream::{BlobDownload, PullError, PullIdentity};

use super::{Copier, CopyError};
use crate::peer::{Peer, PeerRepository};

/// Up to this size a blob is held in memory and stored in one step. A session and a claim would cost more than a second download.
const SMALL: u64 = 256 << 10;

/// Above this size a blob keeps its bytes after a failure. In a directory, they are written twice for that.
const RESUMED: u64 = 4 << 20;

/// A download goes on this long for a client that has left. A copy that was dropped must soon free the bandwidth for the next leader.
const UNREAD_BY_CLIENT: Duration = Duration::from_mins(5);
const UNREAD_BY_COPY: Duration = Duration::from_secs(5);

/// Interval at which a download within `bandwidth` checks whether a client's download has overtaken it.
const OVERTAKEN_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Within `bandwidth`, and after the pause that the peer's last 429 asks for.
    Background,
    /// A client or an operator waits.
    Awaited,
}

impl Urgency {
    pub(super) async fn ask<T>(
        self,
        peer: &Peer,
        request: impl Future<Output = Result<T, PullError>>,
    ) -> Result<T, PullError> {
        match self {
            Self::Background => peer.ask(request).await,
            Self::Awaited => request.await,
        }
    }
}

impl Copier {
    /// Stores a blob unless the repository has it. `size` is the manifest's word. Returns the bytes that were lacking.
    pub(super) async fn blob(
        &self,
        from: &PeerRepository,
        digest: &Digest,
        size: u64,
        urgency: Urgency,
    ) -> Result<u64, CopyError> {
        if self.has_blob(from, digest).await? {
            return Ok(0);
        }
        if urgency == Urgency::Background {
            self.content.quotas.refuse_if_full(&from.local).await?;
        }
        let source = self.source(from, size, urgency);
        let is_throttled = source.is_throttled;
        let storing = async {
            if size <= SMALL && Box::pin(self.store_small(&source, digest)).await? {
                return Ok(());
            }
            Box::pin(self.store_large(source, digest)).await
        };
        let stored = tokio::select! {
            stored = storing => stored,
            () = Box::pin(self.overtaken(from, digest)), if is_throttled => Ok(()),
        };
        match stored {
            Ok(()) => Ok(size),
            Err(CopyError::Peer(PullError::NotFound)) => Err(CopyError::Incomplete(digest.clone())),
            Err(error) => Err(error),
        }
    }

    /// A blob for a client that reads it while it arrives. The peer has just confirmed it with this size.
    pub(crate) async fn arriving_blob(
        &self,
        from: &PeerRepository,
        digest: &Digest,
        size: u64,
    ) -> Result<FoundBlob, PullError> {
        let source = PeerBlob {
            is_confirmed: true,
            has_room: self
                .content
                .quotas
                .reserve_sizes(&from.local, [(ContentId::of(digest), size)].into())
                .await
                .is_ok(),
            ..self.source(from, size, Urgency::Awaited)
        };
        let blobs = self.downloads.blobs(&from.local, Arc::new(source));
        blobs.pull_blob(digest).await
    }

    async fn has_blob(&self, from: &PeerRepository, digest: &Digest) -> Result<bool, CopyError> {
        match self.content.blobs.confirm(&from.local, digest).await {
            Ok(_) => Ok(true),
            Err(RegistryError::BlobUnknown { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// `false` if the blob is not small after all.
    async fn store_small(&self, source: &PeerBlob, digest: &Digest) -> Result<bool, CopyError> {
        let download = source.open(digest, 0..u64::MAX).await?;
        if download.size.is_none_or(|size| size > SMALL) {
            return Ok(false);
        }
        let pieces: Vec<_> = download.body.map_ok(Ok).try_collect().await?;
        let body = Body::new(stream::iter(pieces), UNREAD_BY_CLIENT, false);
        let uploads = &self.content.uploads;
        match uploads.push_whole(&source.from.local, digest, body).await {
            Ok(()) => Ok(true),
            Err(RegistryError::DigestInvalid(why)) => Err(PullError::Invalid(why).into()),
            Err(error) => Err(error.into()),
        }
    }

    async fn store_large(&self, source: PeerBlob, digest: &Digest) -> Result<(), CopyError> {
        let from = source.from.clone();
        let blobs = self.downloads.blobs(&from.local, Arc::new(source));
        blobs.store_blob(digest).await?;
        if self.has_blob(&from, digest).await? {
            Ok(())
        } else {
            let refusal = self.content.backend.push_refusal();
            let why = refusal.map(|it| it.detail);
            Err(CopyError::NotStored(digest.clone(), why))
        }
    }

    /// Waits until the download for a client has stored the blob.
    async fn overtaken(&self, from: &PeerRepository, digest: &Digest) {
        loop {
            tokio::time::sleep(OVERTAKEN_INTERVAL).await;
            if matches!(self.has_blob(from, digest).await, Ok(true)) {
                return;
            }
        }
    }

    fn source(&self, from: &PeerRepository, size: u64, urgency: Urgency) -> PeerBlob {
        let (peer, config) = (&from.peer, &self.content.backend.config);
        let is_throttled = urgency == Urgency::Background && peer.throttled.is_some();
        // Clients never join a download that waits for `bandwidth`.
        let kind = if is_throttled { "backlog" } else { "peer" };
        PeerBlob {
            key: format!("{kind}:{}", peer.name),
            from: from.clone(),
            size,
            urgency,
            is_throttled,
            is_confirmed: false,
            has_room: true,
            is_all_public: matches!(config.auth, AuthSettings::None) && config.mirrors.is_empty(),
        }
    }
}

/// The terms of one download.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent terms")]
struct PeerBlob {
    key: String,
    from: PeerRepository,
    size: u64,
    urgency: Urgency,
    is_throttled: bool,
    /// Whether `size` is the peer's answer for this repository.
    is_confirmed: bool,
    /// False with a full quota.
    has_room: bool,
    /// Whether every client may pull every blob of this site.
    is_all_public: bool,
}

#[async_trait]
impl BlobSource for PeerBlob {
    fn key(&self) -> Option<&str> {
        Some(&self.key)
    }

    async fn open(&self, digest: &Digest, range: Range<u64>) -> Result<BlobDownload, PullError> {
        let PeerRepository { peer, remote, .. } = &self.from;
        let throttled = peer.throttled.as_ref().filter(|_| self.is_throttled);
        let registry = throttled.unwrap_or(&peer.registry);
        let opening = registry.blob(remote, digest, range);
        self.urgency.ask(peer, Box::pin(opening)).await
    }

    async fn size(&self, digest: &Digest) -> Result<u64, PullError> {
        if self.is_confirmed {
            return Ok(self.size);
        }
        let PeerRepository { peer, remote, .. } = &self.from;
        let identity = PullIdentity::Configured;
        let finding = peer.registry.find_blob(identity, remote, digest);
        self.urgency.ask(peer, Box::pin(finding)).await
    }

    fn unread_timeout(&self) -> Duration {
        match self.urgency {
            Urgency::Background => UNREAD_BY_COPY,
            Urgency::Awaited => UNREAD_BY_CLIENT,
        }
    }

    fn has_room(&self, _bytes: u64) -> bool {
        self.has_room
    }

    /// A peer that only names the digest of a private layer must not get it linked to a repository with other readers.
    fn may_link(&self, digest: &Digest) -> bool {
        self.is_all_public || self.from.peer.has_delivered(digest)
    }

    fn is_resumed(&self) -> bool {
        self.size > RESUMED
    }

    fn observe(&self, digest: &Digest, event: DownloadEvent<'_>) {
        let PeerRepository { peer, local, .. } = &self.from;
        match event {
            DownloadEvent::Stored(_) => peer.record_delivered(digest),
            // The client sees only that its response ends early.
            DownloadEvent::Wrong(error) if self.is_confirmed => {
                tracing::warn!(peer = %peer.name, repository = %local, %digest, %error, "a peer sent a damaged blob; run `roadstead verify --content` there");
            }
            _reported_by_the_caller => {}
        }
    }
}
