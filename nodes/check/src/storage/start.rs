//! The trial of a push beside a registry that has just started. It is repeated only until it passes.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use roadstead_config::{DriverKind, StorageSettings};
use roadstead_objects::ObjectDriver;
use roadstead_storage_driver::unwritable_directories;
use roadstead_util::Backoff;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::operation::{Operation, Refusal, RefusalKind};
use super::survey::{Survey, survey};
use super::trial::{BucketTrial, OF_PUSHES};
use crate::directories::MOUNT;

/// For each request, with its retries.
const ANSWER_WITHIN: Duration = Duration::from_mins(1);
/// The pause after a trial that has not passed: a corrected permission is noticed without a restart.
const AGAIN: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(45));
/// How often the trial looks whether the server may write yet, as a node may once it has its lease. Costs no request.
const WAITING: Duration = Duration::from_millis(200);
/// How long a stopping server lets a trial finish, so that it leaves no object.
const FINISH_WITHIN: Duration = Duration::from_secs(2);

/// Finds out whether the storage allows the operations of a push.
#[derive(Debug)]
pub struct PushTrial(Storage);

#[derive(Debug)]
enum Storage {
    /// The driver has tested writing when it opened the directory, so only permissions and links are left to check.
    Directory(PathBuf),
    Bucket(BucketTrial),
}

enum Verdict {
    Allowed,
    Refused(String),
    /// Refused, and opening the storage has logged that.
    AlreadyLogged(String),
    /// The storage has failed, which the circuit breaker and the health checks report.
    Unknown,
}

impl PushTrial {
    /// `None` if there is nothing to try.
    pub fn of(settings: &StorageSettings, bucket: Option<ObjectDriver>) -> Option<Self> {
        match &settings.driver {
            _ if settings.read_only => None,
            DriverKind::Filesystem { root, .. } => Some(Self(Storage::Directory(root.clone()))),
            _ => bucket.map(|it| Self(Storage::Bucket(BucketTrial::new(&it, ANSWER_WITHIN)))),
        }
    }

    /// Runs until a trial passes, or until the drain. `report` gets the reason why pushes fail, and `None` when they work.
    pub async fn watch(
        mut self,
        may_write: impl Fn() -> bool + Send,
        report: impl Fn(Option<String>) + Send,
        drain: CancellationToken,
    ) {
        let (mut backoff, mut pause, mut was_refused) = (AGAIN, Duration::ZERO, false);
        while drain.run_until_cancelled(sleep(pause)).await.is_some() {
            if !may_write() {
                pause = WAITING;
                continue;
            }
            let mut trial = pin!(self.run(&drain));
            let Some(verdict) = drain.run_until_cancelled(&mut trial).await else {
                let _or_left = timeout(FINISH_WITHIN, trial).await;
                return;
            };
            match verdict {
                Verdict::Allowed => {
                    if was_refused {
                        tracing::info!("the storage allows pushes again");
                    } else {
                        tracing::debug!("the storage allows each operation of a push");
                    }
                    return report(None);
                }
                Verdict::Refused(reason) => {
                    report(Some(reason.clone()));
                    if !std::mem::replace(&mut was_refused, true) {
                        tracing::warn!("pushes will fail: {reason}");
                    }
                }
                Verdict::AlreadyLogged(reason) => {
                    report(Some(reason));
                    was_refused = true;
                }
                Verdict::Unknown => {}
            }
            pause = backoff.next_delay();
        }
    }

    async fn run(&mut self, drain: &CancellationToken) -> Verdict {
        match &mut self.0 {
            Storage::Bucket(trial) => Box::pin(on_bucket(trial, drain)).await,
            Storage::Directory(root) => {
                let root = root.clone();
                let looking = tokio::task::spawn_blocking(move || on_directory(&root));
                looking.await.unwrap_or(Verdict::Unknown)
            }
        }
    }
}

fn on_directory(root: &Path) -> Verdict {
    let refused = unwritable_directories(root);
    if !refused.is_empty() {
        return Verdict::AlreadyLogged(format!(
            "this process may not write to {} in the storage; change the owner or the mode",
            refused.join(", ")
        ));
    }
    match survey(root) {
        Survey::Writable | Survey::Incomplete => Verdict::Allowed,
        Survey::Refused(first) => Verdict::Refused(format!(
            "{first}, and some pushes need it; further directories were not tried: give the whole root to this process's user, with `chown -R`"
        )),
        Survey::Dangling(link) => Verdict::Refused(format!("{link}: {MOUNT}")),
    }
}

async fn on_bucket(trial: &mut BucketTrial, drain: &CancellationToken) -> Verdict {
    let driver = trial.driver();
    let explained = |operation: Operation, refusal: &Refusal| {
        let (name, purpose) = (operation.name(), operation.purpose());
        let (error, remedy) = (&refusal.error, refusal.remedy(operation, driver));
        format!("the storage refuses the {name} that {purpose} ({error}): {remedy}")
    };
    let (mut reasons, mut is_complete) = (Vec::new(), true);
    for operation in std::iter::once(Operation::Write).chain(OF_PUSHES) {
        is_complete = !drain.is_cancelled();
        if !is_complete {
            break;
        }
        let Err(refusal) = trial.run(operation).await else {
            continue;
        };
        is_complete = refusal.kind != RefusalKind::Unavailable;
        if is_complete {
            reasons.push(explained(operation, &refusal));
        }
        if !is_complete || operation == Operation::Write {
            break;
        }
    }
    let deleted = trial.run(Operation::Delete).await;
    if !reasons.is_empty() {
        return Verdict::Refused(reasons.join("; "));
    }
    match deleted {
        _ if !is_complete => Verdict::Unknown,
        Err(refusal) if refusal.kind == RefusalKind::Unavailable => Verdict::Unknown,
        Err(refusal) => {
            tracing::warn!(
                "deletions will fail, and the storage will grow: {}",
                explained(Operation::Delete, &refusal)
            );
            Verdict::Allowed
        }
        Ok(()) => Verdict::Allowed,
    }
}
