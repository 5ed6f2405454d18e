//! Agreement between the nodes of a cluster on which one asks the mirrored registry.
//!
//! A claim is a small file in the store with the epoch of its node. Other nodes wait for the result, or replace the claim
//! once the node has lost its lease. Claims only save requests: what a node stores is fenced by other means, so a claim
//! may be lost, or held by two nodes. A registry that is alone on its store needs none.
//!
//! A claim without a node names the upload session of a failed download, for the next attempt.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_content::{CollectionTracker, RegistryError, UploadSession};
use roadstead_metadata_client::{Lease, Metadata};
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_storage_driver::layout::own::MIRROR_CLAIMS;
use roadstead_storage_driver::{Driver, Expected, Put, StoreError, StorePath};
use roadstead_util::Backoff;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

/// Bytes of a claim: a repository's name, and some numbers.
const LIMIT: usize = 1024;

/// Attempts to replace a claim that other nodes replace as well.
const ATTEMPTS: usize = 8;

/// Interval of the check whether another node has done the work.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

/// Time after which a node does the work itself. A request to the mirrored registry takes less, and clients wait for 30 s.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The epoch of no lease.
const NO_NODE: u64 = u64::MAX;

#[derive(Debug)]
pub(super) struct FetchClaims {
    pub(super) store: Arc<dyn Driver>,
    pub(super) lease: Lease,
    pub(super) metadata: Arc<dyn Metadata>,
    pub(super) collection: CollectionTracker,
}

/// The upload session of a blob that a node downloads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ClaimedUpload {
    pub(super) repository: Name,
    pub(super) session: String,
}

impl ClaimedUpload {
    pub(super) fn of(upload: &UploadSession) -> Self {
        Self {
            repository: upload.origin.repository.clone(),
            session: upload.origin.session.to_string(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FetchClaimRecord {
    /// The lease of the node, by the store's number of its epoch.
    epoch: u64,
    /// Distinguishes the claims of a node.
    id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    upload: Option<ClaimedUpload>,
}

/// The claim of a node, as the store has it.
#[derive(Debug, Clone)]
pub(super) struct FetchClaim {
    path: StorePath,
    content: Bytes,
    epoch: u64,
    /// May be that of a node that lost its claim.
    pub(super) upload: Option<ClaimedUpload>,
    /// Whether this node has just taken it.
    pub(super) is_own: bool,
}

impl FetchClaims {
    /// Whether other nodes may ask the mirrored registry.
    pub(super) fn are_needed(&self) -> bool {
        !self.lease.is_single_registry()
    }

    /// Does work for which one node is enough. `find` looks for the result of another node.
    pub(super) async fn once<T, F, W>(
        &self,
        key: &str,
        find: impl Fn() -> F,
        work: impl FnOnce() -> W,
    ) -> T
    where
        F: Future<Output = Option<T>>,
        W: Future<Output = T>,
    {
        let (deadline, mut backoff) = (Instant::now() + TIMEOUT, BACKOFF);
        loop {
            if let Some(found) = find().await {
                return found;
            }
            if !self.are_needed() || Instant::now() >= deadline {
                return work().await;
            }
            match self.take(key, None).await {
                Ok(claim) if !claim.is_own => sleep(backoff.next_delay()).await,
                Ok(claim) => {
                    // The other node may have ended since.
                    let done = match find().await {
                        Some(found) => found,
                        None => work().await,
                    };
                    self.release(&claim).await;
                    return done;
                }
                Err(error) => {
                    tracing::debug!(%error, key, "could not claim a request to a mirrored registry");
                    return work().await;
                }
            }
        }
    }

    /// Takes a claim, unless a node with a lease has it. A download continues the upload of a node without one.
    pub(super) async fn take(
        &self,
        key: &str,
        mut upload: Option<ClaimedUpload>,
    ) -> Result<FetchClaim, RegistryError> {
        let store = &self.store;
        let path = path(key)?;
        for _ in 0..ATTEMPTS {
            let epoch = self.lease.epoch();
            let epoch = epoch.ok_or(RegistryError::Busy("this node has no lease"))?;
            let epoch = self.collection.store_epoch(epoch);
            let claim = FetchClaim::new(&path, epoch, upload.as_ref());
            let (path, content) = (path.clone(), claim.content.clone());
            if store.put_new(Put { path, content }).await? {
                return Ok(claim);
            }
            let Some(found) = store.get_optional(&claim.path, LIMIT).await? else {
                continue;
            };
            // A bucket wrote the claim, its answer was lost, and the repeated request found the file.
            if found == claim.content {
                return Ok(claim);
            }
            if let Some(known) = FetchClaim::parse(&claim.path, found.clone()) {
                if self.is_live(&known).await? {
                    return Ok(known);
                }
                tracing::debug!(target: "recovery", "taking over an abandoned fetch claim");
                upload = known.upload.or(upload);
            }
            let _or_replaced = store
                .remove_if(&claim.path, Expected::Content(&found))
                .await?;
        }
        Err(RegistryError::Busy("other nodes claim the same download"))
    }

    /// Whether another node still has its claim.
    pub(super) async fn is_held(&self, claim: &FetchClaim) -> Result<bool, RegistryError> {
        let found = self.store.get_optional(&claim.path, LIMIT).await?;
        Ok(found.as_ref() == Some(&claim.content) && self.is_live(claim).await?)
    }

    /// Gives a claim up. After a failure, other nodes wait until this one loses its lease.
    pub(super) async fn release(&self, claim: &FetchClaim) {
        let expected = Expected::Content(&claim.content);
        let removed = self.store.remove_if(&claim.path, expected).await;
        if let Err(error) = removed {
            tracing::warn!(%error, "could not release the claim of a request to a mirrored registry");
        }
    }

    /// Leaves an upload to the next download: in a cluster, to the node that takes the claim.
    pub(super) async fn leave(&self, key: &str, upload: &ClaimedUpload) -> Result<(), StoreError> {
        let FetchClaim { path, content, .. } = FetchClaim::new(&path(key)?, NO_NODE, Some(upload));
        self.store.put(vec![Put { path, content }]).await
    }

    /// The claim of any node, or the one that an earlier download has left.
    pub(super) async fn find(&self, key: &str) -> Result<Option<FetchClaim>, StoreError> {
        let path = path(key)?;
        let found = self.store.get_optional(&path, LIMIT).await?;
        Ok(found.and_then(|found| FetchClaim::parse(&path, found)))
    }

    async fn is_live(&self, claim: &FetchClaim) -> Result<bool, RegistryError> {
        let nodes = self.metadata.cluster_view().await?.nodes;
        let collection = &self.collection;
        let mut epochs = nodes
            .values()
            .map(|node| collection.store_epoch(node.epoch));
        Ok(epochs.any(|epoch| epoch == claim.epoch))
    }
}

impl FetchClaim {
    fn new(path: &StorePath, epoch: u64, upload: Option<&ClaimedUpload>) -> Self {
        let record = FetchClaimRecord {
            epoch,
            id: uuid::Uuid::new_v4().simple().to_string(),
            upload: upload.cloned(),
        };
        Self {
            path: path.clone(),
            content: serde_json::to_vec(&record).unwrap_or_default().into(),
            epoch,
            upload: record.upload,
            is_own: true,
        }
    }

    /// `None` for a file that no release writes.
    fn parse(path: &StorePath, content: Bytes) -> Option<Self> {
        let FetchClaimRecord { epoch, upload, .. } = serde_json::from_slice(&content).ok()?;
        Some(Self {
            path: path.clone(),
            content,
            epoch,
            upload,
            is_own: false,
        })
    }
}

fn path(key: &str) -> Result<StorePath, StoreError> {
    let digest = Digest::of(Algorithm::Sha256, key.as_bytes());
    Ok(MIRROR_CLAIMS.join(digest.hex())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of several releases may share a store.
    #[test]
    fn the_format_of_claims_is_frozen() {
        let path: StorePath = "/claim".parse().unwrap();
        let tag = Bytes::from_static(br#"{"epoch":7,"id":"x"}"#);
        let claim = FetchClaim::parse(&path, tag).unwrap();
        assert_eq!((claim.epoch, claim.upload), (7, None));
        let blob = br#"{"epoch":7,"id":"x","upload":{"repository":"a/b","session":"s"}}"#;
        let claim = FetchClaim::parse(&path, Bytes::from_static(blob)).unwrap();
        let upload = ClaimedUpload {
            repository: "a/b".parse().unwrap(),
            session: "s".to_owned(),
        };
        let written = FetchClaim::new(&path, 7, Some(&upload));
        assert_eq!(claim.upload, Some(upload));
        let written = String::from_utf8(written.content.to_vec()).unwrap();
        let rest = r#","upload":{"repository":"a/b","session":"s"}}"#;
        assert!(written.starts_with(r#"{"epoch":7,"id":""#) && written.ends_with(rest));
        assert!(FetchClaim::parse(&path, Bytes::from_static(b"else")).is_none());
    }
}
