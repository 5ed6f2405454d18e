//! Checks a copy as `roadstead verify` would.

use std::sync::Arc;

use roadstead_config::Config;
use roadstead_journal::Journal;
use roadstead_repository::mirror_scope;
use roadstead_storage_driver::Driver;
use roadstead_verify::{StoreVerifier, VerifyReport};
use tokio_util::sync::CancellationToken;

use crate::error::BackupError;
use crate::storage::Storage;

/// Fails if the history in `files` has a tag that they lack.
pub(crate) async fn check_history(
    config: &Config,
    files: &Arc<dyn Driver>,
) -> Result<(), BackupError> {
    let mut report = VerifyReport::default();
    Journal::verify(files, &mirror_scope(config), &mut report).await;
    verdict(report)
}

/// Fails unless the storage has the blobs of all images in `files`. Each blob was hashed when it was copied.
pub(crate) async fn check_images(
    config: &Config,
    files: Arc<dyn Driver>,
    storage: &Storage,
) -> Result<(), BackupError> {
    // These limits protect the registry's storage from its own jobs.
    let mut config = Box::new(config.clone());
    config.gc.requests = None;
    config.verify.bytes = None;

    let blobs = Arc::clone(&storage.driver);
    let mirrors = mirror_scope(&config);
    let verifier = StoreVerifier::new(blobs, &config, mirrors, false, CancellationToken::new());

    let checked = Box::pin(verifier.with_links_in(files).run(None, &|_hashed| {})).await;
    verdict(checked.map_err(|error| {
        BackupError::Refused(format!(
            "could not verify the copy in {}: {error}",
            storage.location
        ))
    })?)
}

fn verdict(report: VerifyReport) -> Result<(), BackupError> {
    if report.findings.is_empty() && report.unchecked.is_empty() {
        return Ok(());
    }
    Err(BackupError::Damaged(Box::new(report)))
}
