//! Tries what a configuration depends on: all of it for `roadstead check --connect` ([`run`]), and the operations of a
//! push at the start of a registry ([`PushTrial`]).
//!
//! A check changes no image, takes no claim or lease, and removes what it writes. `DESIGN.md` has the reasons.

mod certificates;
mod cluster;
mod directories;
mod finding;
mod in_force;
mod logins;
mod peers;
mod report;
mod secrets;
mod servers;
mod storage;
mod verdict;

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, join_all};
use roadstead_config::Config;

pub use finding::Finding;
pub use in_force::InForce;
pub use report::Report;
pub use storage::{PushTrial, unsaved_pulls_warning};
pub use verdict::Role;

/// Runs all checks side by side. Each waits up to `limit` for an answer.
pub async fn run(config: &Config, limit: Duration) -> Vec<Finding> {
    let local = |name: &'static str, check: fn(&Config) -> Vec<Finding>| {
        let config = config.clone();
        on_disk(name, limit, move || check(&config))
    };
    let checks: [LocalBoxFuture<'_, Vec<Finding>>; 12] = [
        local("certificates", certificates::check).boxed_local(),
        servers::acme(config, limit).boxed_local(),
        storage::check(config, limit).boxed_local(),
        local("directories", directories::check).boxed_local(),
        servers::redis(config, limit).boxed_local(),
        cluster::check(config, limit).boxed_local(),
        logins::check(config, limit).boxed_local(),
        logins::key_sets(config, limit).boxed_local(),
        servers::mirrors(config, limit).boxed_local(),
        peers::check(config, limit).boxed_local(),
        servers::webhooks(config, limit).boxed_local(),
        servers::mail(config, limit).boxed_local(),
    ];
    let secrets = secrets::of(config);
    let findings = join_all(checks).await.into_iter().flatten();
    findings.map(|it| it.without(&secrets)).collect()
}

fn no_answer(limit: Duration) -> String {
    format!("no answer within {limit:?}")
}

/// Waits up to `limit`.
async fn within<T, E: std::fmt::Display>(
    limit: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    let ended = tokio::time::timeout(limit, Box::pin(work)).await;
    let ended = ended.map_err(|_elapsed| no_answer(limit))?;
    ended.map_err(|error| format!("{error:#}"))
}

/// Runs checks that wait for a disk, on another thread. `name` is that of the finding if the disk hangs.
async fn on_disk(
    name: &str,
    limit: Duration,
    checks: impl FnOnce() -> Vec<Finding> + Send + 'static,
) -> Vec<Finding> {
    let ended = within(limit, tokio::task::spawn_blocking(checks)).await;
    ended.unwrap_or_else(|error| vec![Finding::failed(name, error, DISK_HANGS)])
}

const DISK_HANGS: &str =
    "check the disk or the network file system, or allow more time with --timeout";

/// A name that no other check has.
fn random_name() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}
