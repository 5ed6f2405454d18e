//! The problems of this process that wait for an operator. Status, `/readyz` and the metrics read them here.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use parking_lot::Mutex;
use roadstead_storage_driver::StoreError;

/// Why the storage takes no push. Pulls work, so the node stays in service.
#[derive(Debug, Clone)]
pub struct PushRefusal {
    /// One of a few words, which anonymous clients may see.
    pub cause: &'static str,
    /// May name repositories and the bucket.
    pub detail: String,
}

impl PushRefusal {
    /// `None` for a failure that may end by itself, such as a timeout.
    pub fn of(error: &StoreError) -> Option<Self> {
        let cause = match error {
            StoreError::Full(_) => "full",
            StoreError::ReadOnly(source) | StoreError::Io { source, .. }
                if source.kind() == ErrorKind::PermissionDenied =>
            {
                "permission denied"
            }
            StoreError::ReadOnly(_) => "read-only",
            StoreError::Io { source, .. } if source.raw_os_error().is_some() => "disk error",
            _ => return None,
        };
        let detail = error.to_string();
        Some(Self { cause, detail })
    }

    pub fn sentence(&self) -> String {
        format!("The storage refuses writes: {}", self.detail)
    }
}

#[derive(Debug, Default)]
pub struct Problems {
    /// Until the trial at the start passes: a small push does not need each operation.
    pub of_trial: Mutex<Option<PushRefusal>>,
    /// Until a new blob or a manifest is stored. Records and removals also succeed on a full disk.
    pub(crate) of_write: Mutex<Option<PushRefusal>>,
    others: Mutex<BTreeMap<&'static str, (usize, String)>>,
}

impl Problems {
    pub fn push_refusal(&self) -> Option<PushRefusal> {
        let of_write = self.of_write.lock().clone();
        of_write.or_else(|| self.of_trial.lock().clone())
    }

    pub(crate) fn write_succeeded(&self) {
        *self.of_write.lock() = None;
    }

    /// `kind` is the label in the metrics, and `sentence` the line in Status. A count of 0 ends the problem.
    pub fn set(&self, kind: &'static str, count: usize, sentence: impl Into<String>) {
        self.others.lock().insert(kind, (count, sentence.into()));
    }

    /// By kind, also those that have ended.
    pub fn all(&self) -> BTreeMap<&'static str, (usize, String)> {
        self.others.lock().clone()
    }
}
