//! Renews the claim on the storage while the process serves.

use std::process::ExitCode;

use roadstead_storage_driver::claim::Claim;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::wiring::storage;

/// The task that renews a claim.
#[derive(Debug)]
pub(super) struct ClaimTask {
    claim: Claim,
    /// Ends the task.
    stop: CancellationToken,
    /// Returns whether the claim was lost.
    renewing: JoinHandle<bool>,
}

impl ClaimTask {
    /// Renews the claim until it is released, also during the drain. Begins the drain if another registry takes over
    /// the storage.
    pub(super) fn start(claim: Claim, drain: CancellationToken) -> Self {
        let (renewed, stop) = (claim.clone(), CancellationToken::new());
        let until = stop.clone();
        let renewing = tokio::spawn(async move {
            let Some(lost) = until.run_until_cancelled(renewed.keep()).await else {
                return false;
            };
            tracing::error!("the storage {lost}: stopping without further writes");
            drain.cancel();
            true
        });
        Self {
            claim,
            stop,
            renewing,
        }
    }

    /// Releases the claim, after the last write. Returns a failure if it was lost.
    pub(super) async fn release(self) -> ExitCode {
        let claim = self.claim.clone();
        let code = self.leave().await;
        if code == ExitCode::SUCCESS {
            storage::release(claim).await;
        }
        code
    }

    /// Stops renewing a claim that the other nodes of the cluster still hold.
    pub(super) async fn leave(self) -> ExitCode {
        self.stop.cancel();
        match self.renewing.await {
            Ok(false) => ExitCode::SUCCESS,
            Ok(true) | Err(_) => ExitCode::FAILURE,
        }
    }
}
