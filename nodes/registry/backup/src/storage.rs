//! One side of a copy.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use roadstead_storage_driver::{Driver, StorePath, set_times};

use crate::error::BackupError;

#[derive(Debug, Clone)]
pub struct Storage {
    pub driver: Arc<dyn Driver>,
    /// For messages.
    pub location: String,
    /// The root, unless it is a bucket. Only a directory can keep the times of files.
    pub directory: Option<PathBuf>,
}

impl Storage {
    pub(crate) fn unreadable(
        &self,
        cause: impl std::error::Error + Send + Sync + 'static,
    ) -> BackupError {
        BackupError::Read {
            location: self.location.clone(),
            cause: Box::new(cause),
        }
    }

    pub(crate) fn unwritable(
        &self,
        cause: impl std::error::Error + Send + Sync + 'static,
    ) -> BackupError {
        BackupError::Write {
            location: self.location.clone(),
            cause: Box::new(cause),
        }
    }

    /// Retention takes the times of files for the push times of tags without a history. If a share refuses them, the backup is still
    /// whole, and the [witness](roadstead_repository::StoreCopy) shows that they are those of a copy.
    pub(crate) async fn set_times(&self, times: Vec<(StorePath, SystemTime)>) {
        let Some(root) = self.directory.clone().filter(|_| !times.is_empty()) else {
            return;
        };

        let setting = tokio::task::spawn_blocking(move || set_times(&root, &times));
        if let Err(error) = setting.await.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "could not keep the times of the files in {}", self.location);
        }
    }
}
