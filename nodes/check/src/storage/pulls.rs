//! Whether a read-only registry can save its pulls, on which retention depends.

use std::time::Duration;

use roadstead_config::{Config, DriverKind};
use roadstead_objects::ObjectDriver;
use roadstead_server::PullRecorder;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, FilesystemDriver};

use super::operation::Operation;
use super::trial::BucketTrial;
use crate::directories::writable;
use crate::finding::Finding;

const NAME: &str = "storage: pulls";

/// A warning if this user may not write the record of pulls into the directory of a read-only registry. Writes nothing. Blocks.
pub async fn unsaved_pulls_warning(config: &Config) -> Option<String> {
    let DriverKind::Filesystem { root, .. } = &config.storage.driver else {
        return None;
    };
    if !config.storage.read_only || !root.is_dir() {
        return None;
    }

    let directories = [
        root.join(own::PULL_TIMES.relative()),
        roadstead_storage_driver::home(root).join("tmp"),
    ];
    let refused = directories
        .iter()
        .find(|directory| writable(directory).is_err())?;

    let store = FilesystemDriver::open_read_only(root).ok()?;
    are_needed(config, &store).await.then(|| {
        format!(
            "{} cannot be written: {}; {}",
            refused.display(),
            PullRecorder::UNSAVED_WHILE_READ_ONLY,
            PullRecorder::READ_ONLY_REMEDY
        )
    })
}

/// The rules may be only in the file of the server that writes.
pub(super) async fn are_needed(config: &Config, store: &dyn Driver) -> bool {
    config.retention.is_some() || PullRecorder::is_retention_used(store).await
}

pub(super) async fn in_bucket(driver: &ObjectDriver, limit: Duration) -> Finding {
    let mut trial = BucketTrial::new(driver, limit);
    let written = trial.run(Operation::Write).await;
    let deleted = trial.run(Operation::Delete).await;

    match written.and(deleted) {
        Ok(()) => Finding::passed(
            NAME,
            "the read-only registry can save its pulls for retention",
        ),
        Err(refusal) => {
            let detail = format!(
                "{}: {}",
                refusal.error,
                PullRecorder::UNSAVED_WHILE_READ_ONLY
            );
            Finding::warning(NAME, detail, PullRecorder::READ_ONLY_REMEDY)
        }
    }
}
