//! `metadata.dir` of a cluster's node.

use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use roadstead_config::Config;

use super::{EVENTS, local_directory};

/// The file for a cluster node's queues of notifications, if there are endpoints.
pub(crate) fn of_node(config: &Config) -> Result<Option<PathBuf>> {
    if config.notifications.endpoints.is_empty() {
        return Ok(None);
    }
    let named = config.metadata_dir.as_deref();
    let path = local_directory::of(config);
    match (usable(&path), named) {
        (Ok(()), _) => Ok(Some(path.join(EVENTS))),
        (Err(error), Some(_)) => {
            Err(error).with_context(|| format!("metadata.dir: {}", path.display()))
        }
        (Err(error), None) => {
            tracing::warn!(
                "undelivered notifications will not survive a restart: {} cannot be used ({error}); name a \
                 directory in metadata.dir",
                path.display()
            );
            Ok(None)
        }
    }
}

/// Creates or opens the file, to see whether it can be used.
fn usable(directory: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let mut options = std::fs::File::options();
    let options = options.read(true).write(true).create(true).truncate(false);
    options.mode(0o600).open(directory.join(EVENTS)).map(drop)
}
