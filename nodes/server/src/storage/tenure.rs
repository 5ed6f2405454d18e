//! How a process holds its storage against other registries.

use std::path::PathBuf;

use anyhow::Result;
use roadstead_storage_driver::claim::Claim;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Ends with the claim, unless the registry is read-only.
pub type PostponedClaim = AbortOnDropHandle<Result<Option<Claim>>>;

/// The claim of a process on its storage. A directory also has a [lock](super::RootLock), which only one machine sees.
#[derive(Debug, Default)]
pub enum Tenure {
    /// The process only reads, or needs no claim: it has the lock of its directory, or its storage is in memory.
    #[default]
    Unclaimed,
    /// The directory of a single registry refused writes at the start, so the registry only serves pulls.
    Unwritable(PathBuf),
    /// To be renewed while the process runs, and released after its last write.
    Claimed(Claim),
    /// The same, once the bucket works and has room.
    Awaited(PostponedClaim),
    /// A node renews the claim of its cluster. It does not release it, since the other nodes hold it, too.
    Shared {
        claim: oneshot::Receiver<Claim>,
        /// Ends the renewal, for a recovery of the cluster.
        given_up: CancellationToken,
    },
}

impl From<Option<Claim>> for Tenure {
    fn from(claim: Option<Claim>) -> Self {
        claim.map_or(Self::Unclaimed, Self::Claimed)
    }
}

impl Tenure {
    /// Waits for the claim. `None` if there will be none.
    pub(crate) async fn claim(self) -> Result<Option<Claim>> {
        match self {
            Self::Unclaimed | Self::Unwritable(_) => Ok(None),
            Self::Claimed(claim) => Ok(Some(claim)),
            Self::Awaited(claiming) => claiming.await?,
            Self::Shared { claim, .. } => Ok(claim.await.ok()),
        }
    }
}
