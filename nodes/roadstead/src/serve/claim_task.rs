//! Renews the claim on the storage while the process serves.

use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use roadstead_storage_driver::claim::Claim;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::wiring::storage::{self, OpenStorage};

/// The task that renews a claim.
#[derive(Debug)]
pub(super) struct ClaimTask {
    /// The claim of a single registry. That of a node stays, since the other nodes hold it, too.
    own: Arc<OnceLock<Claim>>,
    /// Ends the task.
    stop: CancellationToken,
    /// Returns whether the claim was lost or refused.
    renewing: JoinHandle<bool>,
}

impl ClaimTask {
    /// Renews the storage's claim, if and as soon as there is one, also during the drain. Begins the drain if another
    /// registry takes over the storage.
    pub(super) fn start(store: &mut OpenStorage, drain: CancellationToken) -> Self {
        let (own, stop) = (Arc::new(OnceLock::new()), CancellationToken::new());
        let of_node = store.node.as_mut().and_then(|node| node.claim.take());
        let (taken, until) = (Arc::clone(&own), stop.clone());
        let postponed = store.postponed.take();
        if let Some(claim) = &store.claim {
            own.get_or_init(|| claim.clone());
        }
        let keeping = async move {
            let claim = match (of_node, postponed) {
                (Some(claimed), _) => claimed.await.ok()?,
                (None, Some(claiming)) => {
                    match claiming.await.unwrap_or_else(|lost| Err(lost.into())) {
                        Ok(claim) => {
                            let claim = claim?;
                            taken.get_or_init(|| claim).clone()
                        }
                        Err(refusal) => return Some(format!("{refusal:#}")),
                    }
                }
                (None, None) => taken.get()?.clone(),
            };
            Some(format!("the storage {}", claim.keep().await))
        };
        let renewing = tokio::spawn(async move {
            let Some(Some(lost)) = until.run_until_cancelled(keeping).await else {
                return false;
            };
            tracing::error!("{lost}: stopping without further writes");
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
        if let Some(claim) = self.own.get() {
            storage::release(claim.clone()).await;
        }
        ExitCode::SUCCESS
    }
}
