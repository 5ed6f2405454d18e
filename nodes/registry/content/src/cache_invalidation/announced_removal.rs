//! The removal of a link that all nodes know of before it happens.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_images::{RegistryError, no_lease};
use roadstead_metadata_client::{
    GcObject, InvalidationCommand, InvalidationId, InvalidationOutcome, Lease,
};
use tokio::time::sleep;

use super::{CacheInvalidation, RETRY_PAUSE};
use crate::upload_token;

/// How long a deletion waits for nodes that do not respond: for their leases to expire, and for an election before
/// that. Proxies wait for a minute.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the store may take to carry out a removal whose request has ended.
pub(super) const LATE_REMOVAL: Duration = Duration::from_mins(1);

#[must_use = "call `end` after the removal"]
#[derive(derive_more::Debug)]
#[debug("AnnouncedRemoval({version})")]
pub(crate) struct AnnouncedRemoval {
    invalidation: CacheInvalidation,
    lease: Lease,
    id: InvalidationId,
    epoch: u64,
    version: u64,
    objects: Vec<GcObject>,
    progress: RemovalProgress,
    is_ended: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RemovalProgress {
    NotStarted,
    /// The store may remove the link at any time.
    Started,
    /// The store has responded.
    Done,
}

impl CacheInvalidation {
    /// Announces a removal. Afterwards no node serves the link from its cache, and all earlier writes to it under a
    /// valid lease have ended.
    pub(crate) async fn announce_removal(
        &self,
        lease: &Lease,
        objects: Vec<GcObject>,
    ) -> Result<AnnouncedRemoval, RegistryError> {
        let mut removal = AnnouncedRemoval {
            invalidation: self.clone(),
            lease: lease.clone(),
            id: [0; 16],
            epoch: 0,
            version: 0,
            objects,
            progress: RemovalProgress::NotStarted,
            is_ended: false,
        };
        removal.announce().await?;
        self.applied_by_all(removal.version, ACKNOWLEDGE_TIMEOUT)
            .await?;
        Ok(removal)
    }
}

impl AnnouncedRemoval {
    async fn announce(&mut self) -> Result<(), RegistryError> {
        let Some(epoch) = self.lease.epoch() else {
            self.is_ended = self.progress == RemovalProgress::NotStarted;
            return Err(no_lease());
        };
        (self.id, self.epoch) = (upload_token::random(), epoch);
        let proposed = self.invalidation.propose(InvalidationCommand::Invalidate {
            epoch,
            id: self.id,
            objects: self.objects.clone(),
        });
        match proposed.await {
            Ok(InvalidationOutcome::Invalidated { version }) => {
                self.version = version;
                Ok(())
            }
            Ok(InvalidationOutcome::TooMany) => {
                self.is_ended = self.progress == RemovalProgress::NotStarted;
                Err(RegistryError::Busy("too many deletions at the same time"))
            }
            Ok(_fenced) => {
                self.is_ended = self.progress == RemovalProgress::NotStarted;
                Err(no_lease())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Call it before the store removes the link. Fails if this node has lost the lease of the announcement.
    pub(crate) fn start(&mut self) -> Result<(), RegistryError> {
        if self.lease.epoch() != Some(self.epoch) {
            return Err(no_lease());
        }
        self.progress = RemovalProgress::Started;
        Ok(())
    }

    /// Checks with the metadata service whether this node still holds the lease of the announcement.
    pub(crate) fn lease_check(
        &self,
    ) -> impl Fn() -> BoxFuture<'static, bool> + Send + Sync + use<> {
        let (metadata, epoch) = (Arc::clone(&self.invalidation.0.metadata), self.epoch);
        move || {
            let metadata = Arc::clone(&metadata);
            Box::pin(async move {
                let nodes = metadata.oldest_node_and(epoch).await;
                nodes.is_ok_and(|nodes| nodes.values().any(|node| node.epoch == epoch))
            })
        }
    }

    /// Call it once the store has removed the link, or has reported that there is none. Afterwards no node serves the
    /// link.
    ///
    /// If the lease has expired in between, other nodes may have cached the link again before it was removed: the
    /// removal is announced again.
    pub(crate) async fn end(mut self) -> Result<(), RegistryError> {
        self.progress = RemovalProgress::Done;
        while !self.invalidation.settle(self.id).await? {
            self.announce().await?;
        }
        self.is_ended = true;
        Ok(self
            .invalidation
            .applied_by_all(self.version, ACKNOWLEDGE_TIMEOUT)
            .await?)
    }

    /// Settles the announcement once the store cannot remove the link any more.
    async fn end_late(mut self) {
        tracing::debug!(target: "recovery", "settling a deletion with an unknown outcome");
        // Without a version, the metadata service may still accept the announcement.
        if self.progress == RemovalProgress::Started || self.version == 0 {
            sleep(LATE_REMOVAL).await;
        }
        loop {
            match self.invalidation.settle(self.id).await {
                Ok(true) => break,
                Ok(false) if self.progress == RemovalProgress::NotStarted => break,
                Ok(false) if self.announce().await.is_ok() => {}
                Ok(false) | Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        self.is_ended = true;
    }
}

/// The request was dropped, or the store or the metadata service did not respond: the outcome of the removal is
/// unknown.
impl Drop for AnnouncedRemoval {
    fn drop(&mut self) {
        if self.is_ended {
            return;
        }
        self.is_ended = true;
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let unfinished = Self {
                invalidation: self.invalidation.clone(),
                lease: self.lease.clone(),
                id: self.id,
                epoch: self.epoch,
                version: self.version,
                objects: std::mem::take(&mut self.objects),
                progress: self.progress,
                is_ended: true,
            };
            runtime.spawn(unfinished.end_late());
        }
    }
}
