//! The reasons for which a backup or a restore ends.

use roadstead_storage_driver::StoreError;
use roadstead_util::counted;
use roadstead_verify::VerifyReport;

/// The tags that a message names at most.
const NAMED: usize = 10;

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("could not read {location}: {cause}")]
    Read { location: String, cause: Cause },
    #[error("could not write to {location}: {cause}")]
    Write { location: String, cause: Cause },
    /// With cause and remedy.
    #[error("{0}")]
    Refused(String),
    #[error("the copy lacks content, or has damaged content")]
    Damaged(Box<VerifyReport>),
}

impl BackupError {
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Write { cause, .. } if cause.downcast_ref().is_some_and(StoreError::is_full))
    }
}

pub(crate) fn refuse<T>(why: String) -> Result<T, BackupError> {
    Err(BackupError::Refused(why))
}

/// As in `2 tags (a:v1, b:v1)`.
pub(crate) fn some_of(names: &[String], one: &str, several: &str) -> String {
    let more = if names.len() > NAMED { ", …" } else { "" };
    let named = names[..names.len().min(NAMED)].join(", ");
    format!("{} ({named}{more})", counted(names.len(), one, several))
}
