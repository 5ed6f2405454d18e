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
use roadstead_server::wiring::metadata::is_cluster;

pub use pulls::unsaved_pulls_warning;
pub use start::PushTrial;

use crate::finding::{Finding, Outcome};
use crate::on_disk;

const SHARED: &str = "storage: shared directory";
const READ_ONLY: &str = "the registry is read-only, so no image is written";

pub(crate) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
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

/// Fails if the NFS mount caches file names. It never reports a pass, which only a second machine could prove.
fn cached_names(root: &Path, may_ask: bool) -> Vec<Finding> {
    Vec::from_iter(caches_names(root, may_ask).then(|| Finding::failed(SHARED, EFFECT, REMEDY)))
}
