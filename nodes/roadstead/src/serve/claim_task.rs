//! Renews the claim on the storage while the process serves.

use std::process::ExitCode;

use roadstead_storage_driver::claim::Claim;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::wiring::storage::{self, OpenStorage};

/// The task that renews a claim.
#[derive(Debug)]
pub(super) struct ClaimTask {
    /// The claim of a single registry. That of a node stays, since the other nodes hold it, too.
    own: Option<Claim>,
    /// Ends the task.
    stop: CancellationToken,
    /// Returns whether the claim was lost.
    renewing: JoinHandle<bool>,
}

impl ClaimTask {
    /// Renews the storage's claim, if and as soon as there is one, also during the drain. Begins the drain if another
    /// registry takes over the storage.
    pub(super) fn start(store: &mut OpenStorage, drain: CancellationToken) -> Self {
        let (own, stop) = (store.claim.clone(), CancellationToken::new());
        let of_node = store.node.as_mut().and_then(|node| node.claim.take());
        let (claim, until) = (own.clone(), stop.clone());
        let keeping = async move {
            let claim = match of_node {
                Some(claimed) => claimed.await.ok()?,
                None => claim?,
            };
            Some(claim.keep().await)
        };
        let renewing = tokio::spawn(async move {
            let Some(Some(lost)) = until.run_until_cancelled(keeping).await else {
                return false;
            };
            tracing::error!("the storage {lost}: stopping without further writes");
            drain.cancel();
            true
        });
        Self {
            own,
            stop,
            renewing,
        }
    }

    /// To be called after the last write. Returns a failure if the claim was lost.
    pub(super) async fn end(self) -> ExitCode {
        self.stop.cancel();
        if self.renewing.await.unwrap_or(true) {
            return ExitCode::FAILURE;
        }
        if let Some(claim) = self.own {
            storage::release(claim).await;
        }
        ExitCode::SUCCESS
    }
}
