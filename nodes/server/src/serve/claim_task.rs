//! Renews the claim on the storage while the process serves.

use std::process::ExitCode;

use tokio_util::sync::CancellationToken;

use crate::storage::{self, OpenStorage};

/// Renews the storage's claim, if and as soon as there is one, until `stop`: cancel that after the last write. Begins the
/// drain if another registry takes over the storage, and then returns a failure.
pub(super) fn keep(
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
