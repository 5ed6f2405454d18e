//! `metadata.dir` of a single registry on a bucket.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use roadstead_config::Config;
use roadstead_metadata_client::{LocalMetadata, LogLocation, LogOpenError};

use super::{InUse, SESSIONS, local_directory};
use crate::Platform;

/// The file with the id of the server that owns the directory. The lock on the log beside it proves ownership.
const OWNER: &str = "owner";

/// The directory for upload sessions and notifications of a server that stores content in a bucket. The log in it
/// locks it.
pub(super) struct SessionDirectory {
    pub(super) path: PathBuf,
    pub(super) metadata: LocalMetadata,
    pub(super) owner: String,
}

impl SessionDirectory {
    /// `None` if the default directory cannot be used.
    pub(super) fn open(config: &Config, platform: &dyn Platform) -> Result<Option<Self>> {
        let path = local_directory::of(config);
        let opened = Self::open_at(path.clone(), platform);
        match (opened, &config.metadata_dir) {
            (Ok(directory), _) => Ok(Some(directory)),
            (Err(error), _) if error.downcast_ref().is_some_and(LogOpenError::is_in_use) => {
                let conflict = format!(
                    "metadata.dir: {} is in use by another roadstead",
                    path.display()
                );
                bail!(InUse::by_another_registry(
                    &conflict,
                    "rootdirectory and metadata.dir"
                ))
            }
            (Err(error), Some(_)) => {
                Err(error).with_context(|| format!("metadata.dir: {}", path.display()))
            }
            (Err(error), None) => {
                tracing::warn!(
                    "uploads in progress will not survive a restart: {} cannot be used ({error:#}); name a directory in \
                     metadata.dir",
                    path.display()
                );
                Ok(None)
            }
        }
    }

    fn open_at(path: PathBuf, platform: &dyn Platform) -> Result<Self> {
        std::fs::create_dir_all(&path)?;
        let metadata = super::open_local_log(platform, LogLocation::File(path.join(SESSIONS)))?;
        let owner = owner(&path.join(OWNER))?;
        Ok(Self {
            path,
            metadata,
            owner,
        })
    }
}

/// The id in the file, created if there is none. The directory is locked.
fn owner(file: &Path) -> Result<String> {
    let known = match std::fs::read_to_string(file) {
        Ok(text) => text.trim().parse::<uuid::Uuid>().ok(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => return Err(error.into()),
    };
    if let Some(known) = known {
        return Ok(known.to_string());
    }
    // If a power failure damages the file, the next start waits for the old claim.
    let owner = uuid::Uuid::new_v4().to_string();
    std::fs::write(file, &owner)?;
    Ok(owner)
}
