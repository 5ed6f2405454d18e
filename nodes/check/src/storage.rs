//! The storage: each operation that a registry needs of it.

mod bucket;
mod directory;
mod operation;
mod pulls;
mod redirect;
mod start;
mod survey;
mod trial;

use std::path::Path;
use std::time::Duration;

use roadstead_config::{Config, DriverKind};
use roadstead_server::cluster::name_cache::{EFFECT, REMEDY, caches_names};
use roadstead_server::storage::identity::{self, RememberedStorage};
use roadstead_server::wiring::metadata::is_cluster;

pub use pulls::unsaved_pulls_warning;
pub use start::PushTrial;

use crate::finding::{Finding, Outcome};
use crate::{on_disk, within};

const SHARED: &str = "storage: shared directory";
const READ_ONLY: &str = "the registry is read-only, so no image is written";

pub(crate) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
    // No trial writes to another storage.
    if let Some(refusal) = Box::pin(other_storage(config, limit)).await {
        return vec![refusal];
    }

    match &config.storage.driver {
        DriverKind::InMemory | DriverKind::Unnamed => Vec::new(),
        DriverKind::Filesystem { root, .. } => {
            let is_read_only = config.storage.read_only;
            let mut findings = Box::pin(directory::check(root, config, limit)).await;
            if is_cluster(config) && findings.iter().all(|it| it.outcome != Outcome::Failed) {
                let root = root.clone();
                findings.extend(
                    on_disk(SHARED, limit, move || cached_names(&root, !is_read_only)).await,
                );
            }
            findings
        }
        DriverKind::S3(_) | DriverKind::Azure(_) | DriverKind::Gcs(_) => {
            Box::pin(bucket::check(config, limit)).await
        }
    }
}

/// A finding if a single registry would refuse this storage. The members of a cluster decide for its nodes.
async fn other_storage(config: &Config, limit: Duration) -> Option<Finding> {
    if is_cluster(config) {
        return None;
    }

    // Finding the state directory resolves the path of the storage, which blocks while its mount hangs.
    let settings = config.clone();
    let loading = tokio::task::spawn_blocking(move || RememberedStorage::load(&settings));
    let checked = match within(limit, loading).await.ok()? {
        Ok(remembered) if remembered.is_empty() => return None,
        Ok(remembered) => remembered.check(stored_id(config, limit).await.ok()?.as_deref()),
        Err(unreadable) => Err(unreadable),
    };

    let remedy = "give the registry its own storage; it would not start with this one";
    Some(Finding::failed(
        "storage: id",
        format!("{:#}", checked.err()?),
        remedy,
    ))
}

/// The id of the configured storage. Other checks report a storage that cannot be read.
pub(crate) async fn stored_id(config: &Config, limit: Duration) -> Result<Option<String>, String> {
    // On a thread of its own, since opening a directory blocks while its mount hangs.
    let settings = config.clone();
    let runtime = tokio::runtime::Handle::current();
    let reading =
        tokio::task::spawn_blocking(move || runtime.block_on(identity::read_configured(&settings)));
    within(limit, reading)
        .await?
        .map_err(|error| format!("{error:#}"))
}

/// Fails if the NFS mount caches file names. It never reports a pass, which only a second machine could prove.
fn cached_names(root: &Path, may_ask: bool) -> Vec<Finding> {
    Vec::from_iter(caches_names(root, may_ask).then(|| Finding::failed(SHARED, EFFECT, REMEDY)))
}
