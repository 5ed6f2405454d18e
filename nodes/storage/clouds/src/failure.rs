//! Failed requests, and the storage errors that they mean.

use std::io;

use roadstead_storage_driver::{StoreError, StorePath};

/// A request that failed after all retries.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The operation and its key.
    what: String,
    /// `None` when no answer came.
    status: Option<u16>,
    code: String,
    message: String,
    kind: io::ErrorKind,
}

/// Codes of requests that these credentials may never send, or that the store refuses until an operator acts.
const READ_ONLY: [&str; 8] = [
    "AuthorizationPermissionMismatch",
    "AuthorizationFailure",
    "InsufficientAccountPermissions",
    "AccountIsDisabled",
    "BlobImmutableDueToPolicy",
    "ContainerImmutableDueToPolicy",
    // Google's.
    "forbidden",
    "retentionPolicyNotMet",
];

/// No store's code.
const UNSIGNED: &str = "Unsigned";

impl Failure {
    /// The store refused the request.
    pub(crate) fn answered(what: &str, status: u16, code: String, message: String) -> Self {
        Self {
            what: what.to_owned(),
            status: Some(status),
            code,
            message,
            kind: match status {
                401 | 403 => io::ErrorKind::PermissionDenied,
                503 | 504 => io::ErrorKind::TimedOut,
                _ => io::ErrorKind::Other,
            },
        }
    }

    /// No answer came.
    pub(crate) fn lost(what: &str, kind: io::ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            ..Self::odd(what, message)
        }
    }

    /// The answer makes no sense, or broke off.
    pub(crate) fn odd(what: &str, message: impl Into<String>) -> Self {
        Self {
            what: what.to_owned(),
            status: None,
            code: String::new(),
            message: message.into(),
            kind: io::ErrorKind::UnexpectedEof,
        }
    }

    /// The login cannot sign requests.
    pub(crate) fn unsigned(what: &str, message: String) -> Self {
        Self {
            code: UNSIGNED.to_owned(),
            ..Self::lost(what, io::ErrorKind::PermissionDenied, message)
        }
    }

    /// The credentials could not be used, or no server gave any.
    pub(crate) fn of_credentials(what: &str, error: &object_store::Error) -> Self {
        let message = format!("no credentials: {error}");
        Self::lost(what, io::ErrorKind::PermissionDenied, message)
    }

    /// Another attempt may succeed: there was no answer, or the store is busy.
    pub(crate) fn may_pass(&self) -> bool {
        match self.status {
            None => self.kind != io::ErrorKind::PermissionDenied,
            Some(status) => matches!(status, 408 | 429 | 500 | 502..600),
        }
    }

    /// There is no such object. False for a missing bucket or container.
    pub(crate) fn is_absent(&self) -> bool {
        let is_bucket = self.code.starts_with("Container") || self.message.contains("bucket");
        self.status == Some(404) && !is_bucket
    }

    /// The object is not the expected version, or exists already.
    pub(crate) fn is_changed(&self) -> bool {
        self.status == Some(412) || self.code == "BlobAlreadyExists"
    }

    /// Another request is writing the object.
    pub(crate) fn is_conflict(&self) -> bool {
        self.status == Some(409) && !self.is_changed()
    }

    /// The object has blocks with ids of another length, to which Azure adds none.
    pub(crate) fn has_other_blocks(&self) -> bool {
        self.code == "InvalidBlobOrBlock" || self.code == "InvalidBlockId"
    }

    /// The object cannot be overwritten with bytes.
    pub(crate) fn is_of_other_kind(&self) -> bool {
        self.code == "InvalidBlobType"
    }

    /// The login cannot sign requests.
    pub(crate) fn is_unsigned(&self) -> bool {
        self.code == UNSIGNED
    }

    /// The store does not support the operation.
    pub(crate) fn is_not_implemented(&self) -> bool {
        self.status == Some(501)
    }

    /// The answer broke off.
    pub(crate) fn is_break(&self) -> bool {
        self.kind == io::ErrorKind::UnexpectedEof
    }

    /// The store's error code; empty if there was none.
    pub(crate) fn code(&self) -> &str {
        &self.code
    }

    /// `None` when no answer came.
    pub(crate) fn status(&self) -> Option<u16> {
        self.status
    }

    /// Whether the message has the word.
    pub(crate) fn mentions(&self, word: &str) -> bool {
        self.message.contains(word)
    }

    /// As the error of reading a path.
    pub(crate) fn reading(self, path: &StorePath) -> StoreError {
        if self.is_absent() {
            return StoreError::NotFound(path.clone());
        }
        self.other()
    }

    /// As the error of a write.
    pub(crate) fn writing(self) -> StoreError {
        if READ_ONLY.contains(&self.code.as_str()) {
            let said = format!("{}: {}", self.what, self.said());
            return StoreError::ReadOnly(io::Error::new(self.kind, said));
        }
        self.other()
    }

    /// As the error of publishing staged places: a missing or changed place is damage.
    pub(crate) fn joining(self) -> StoreError {
        if self.is_absent() || self.is_changed() {
            return StoreError::Damaged;
        }
        self.writing()
    }

    pub(crate) fn other(self) -> StoreError {
        StoreError::Io {
            source: io::Error::new(self.kind, self.said()),
            what: self.what,
        }
    }

    fn said(&self) -> String {
        let status = self.status.map(|status| status.to_string());
        let parts = [
            status.as_deref().unwrap_or_default(),
            &self.code,
            &self.message,
        ];
        let said: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        said.join(" ")
    }
}
