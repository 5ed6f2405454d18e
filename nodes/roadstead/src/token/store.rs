//! The storage, as far as `roadstead token` reaches it.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use roadstead_config::{Config, DriverKind};
use roadstead_server::storage;
use roadstead_server::wiring::metadata::is_cluster;
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::layout::own;

/// A machine that runs the command may have no way to the bucket.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

/// Opens the storage that the registry uses. Creates no directory where this machine lacks it.
pub(super) async fn open(config: &Config, writes: bool) -> Result<Arc<dyn Driver>> {
    const NONE: &str = "the configuration names no storage";
    let opened = tokio::time::timeout(CONNECT_WITHIN, storage::open_to_read(config)).await;
    let store = opened
        .context("the storage does not answer")??
        .context(NONE)?;
    if is_cluster(config) {
        let found = store.stat(&own::STORE_ID).await;
        found.context("the configured storage is not that of a cluster")?;
    }
    match &config.storage.driver {
        DriverKind::Filesystem { root, .. } if writes => {
            check_user(&roadstead_storage_driver::home(root))?;
            storage::open_unclaimed(config).await
        }
        _ => Ok(store),
    }
}

/// The registry could not change the files of another user, such as root.
pub(crate) fn check_user(home: &Path) -> Result<()> {
    // The registry creates this file; another user may have made the directory.
    let found = std::fs::metadata(home.join("lock")).or_else(|_none| std::fs::metadata(home));
    let owner = found.with_context(|| home.display().to_string())?.uid();
    ensure!(
        owner == rustix::process::geteuid().as_raw(),
        "{} belongs to user {owner}: run the command as that user",
        home.display()
    );
    Ok(())
}
