//! Renews the claim on the storage while the process serves.

use std::process::ExitCode;

use anyhow::Result;
use roadstead_util::Supervisor;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::storage::{self, OpenStorage, RootLock};

/// The lock and the claim that keep other servers off the storage.
pub(super) struct HeldStorage {
    _lock: Option<RootLock>,
    renewal: Supervisor,
    ended: JoinHandle<Option<ExitCode>>,
}

impl HeldStorage {
    pub(super) fn keep(store: &mut OpenStorage, drain: CancellationToken) -> Self {
        let renewal = Supervisor::default();
        let renewing = renew(store, drain, renewal.stop.clone());
        Self {
            _lock: store.lock.take(),
            ended: renewal.spawn_graceful("storage claim", renewing),
            renewal,
        }
    }

    /// Call it after the last write. The code is a failure if another registry has taken over the storage.
    pub(super) async fn release(self) -> Result<ExitCode> {
        self.renewal.end().await;
        Ok(self.ended.await?.unwrap_or(ExitCode::FAILURE))
    }
}

/// Renews the storage's claim, if and as soon as there is one, until `stop`: cancel that after the last write. Begins the
/// drain if another registry takes over the storage, and then returns a failure.
fn renew(
    store: &mut OpenStorage,
    drain: CancellationToken,
    stop: CancellationToken,
) -> impl Future<Output = ExitCode> + use<> {
    // The claim of a node is not released, since the other nodes hold it, too.
    let of_node = store.node.as_mut().and_then(|node| node.claim.take());
    let given_up = store.node.as_ref().map(|node| node.claim_given_up.clone());
    let (mut own, postponed) = (store.claim.clone(), store.postponed.take());
    async move {
        let keeping = Box::pin(async {
            let claim = match (of_node, postponed) {
                (Some(claimed), _) => claimed.await.ok()?,
                (None, Some(claiming)) => {
                    match claiming.await.unwrap_or_else(|lost| Err(lost.into())) {
                        Ok(claim) => own.get_or_insert(claim?).clone(),
                        Err(refusal) => return Some(format!("{refusal:#}")),
                    }
                }
                (None, None) => own.clone()?,
            };
            let lost = given_up
                .unwrap_or_default()
                .run_until_cancelled_owned(claim.keep())
                .await?;
            Some(format!("the storage {lost}"))
        });
        if let Some(Some(lost)) = stop.run_until_cancelled(keeping).await {
            tracing::error!("{lost}: stopping without further writes");
            drain.cancel();
            return ExitCode::FAILURE;
        }
        stop.cancelled().await;
        if let Some(claim) = own {
            storage::release(claim).await;
        }
        ExitCode::SUCCESS
    }
}
