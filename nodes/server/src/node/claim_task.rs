//! Renews the claim on the storage while the process serves.

use std::mem;
use std::process::ExitCode;

use anyhow::Result;
use roadstead_storage_driver::claim::Claim;
use roadstead_util::Supervisor;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::storage::{self, OpenStorage, RootLock, Tenure};

/// The lock and the claim that keep other servers off the storage.
pub(super) struct HeldStorage {
    _lock: Option<RootLock>,
    renewal: Supervisor,
    ended: JoinHandle<Option<ExitCode>>,
}

impl HeldStorage {
    pub(super) fn keep(store: &mut OpenStorage, drain: CancellationToken) -> Self {
        let renewal = Supervisor::default();
        let renewing = renew(mem::take(&mut store.tenure), drain, renewal.stop.clone());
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
async fn renew(tenure: Tenure, drain: CancellationToken, stop: CancellationToken) -> ExitCode {
    let mut to_release = None;
    let keeping = Box::pin(keep(tenure, &drain, &mut to_release));

    // A claim that is at hand must be seen before a stop, or it would not be released.
    let lost = tokio::select! {
        biased;
        Some(lost) = keeping => Some(lost),
        () = stop.cancelled() => None,
    };
    if let Some(lost) = lost {
        tracing::error!("{lost}: stopping without further writes");
        drain.cancel();
        return ExitCode::FAILURE;
    }

    if let Some(claim) = to_release {
        storage::release(claim).await;
    }
    ExitCode::SUCCESS
}

/// Returns why the claim was refused or lost, or `None` if there is nothing to renew.
async fn keep(
    tenure: Tenure,
    drain: &CancellationToken,
    to_release: &mut Option<Claim>,
) -> Option<String> {
    let lost = match tenure {
        Tenure::Unwritable(root) => {
            let waiting = storage::unwritable::restart_when_writable(root, drain.clone());
            drain.run_until_cancelled(waiting).await;
            return None;
        }
        Tenure::Shared { claim, given_up } => {
            let claim = claim.await.ok()?;
            given_up.run_until_cancelled(claim.keep()).await?
        }
        own => match own.claim().await {
            Ok(claim) => to_release.insert(claim?).clone().keep().await,
            Err(refusal) => return Some(format!("{refusal:#}")),
        },
    };
    Some(format!("the storage {lost}"))
}
