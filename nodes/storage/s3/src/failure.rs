//! Failed requests, and the storage errors that they mean.

use std::error::Error as StdError;
use std::io;

use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use roadstead_storage_driver::{StoreError, StorePath};

/// A request that failed after all retries.
#[derive(Debug)]
pub(crate) struct S3Failure {
    /// The operation and its key.
    what: String,
    /// `None` when no answer came.
    status: Option<u16>,
    code: String,
    message: String,
    kind: io::ErrorKind,
}

impl S3Failure {
    pub(crate) fn of<E>(operation: &str, key: &str, error: &SdkError<E, HttpResponse>) -> Self
    where
        E: ProvideErrorMetadata + StdError + 'static,
    {
        let metadata = error.meta();
        let message = match error {
            SdkError::ServiceError(_) => metadata.message().unwrap_or_default().to_owned(),
            _ => chain(error),
        };
        let status = error
            .raw_response()
            .map(|response| response.status().as_u16());
        Self {
            what: format!("S3 {operation} {key}"),
            status,
            code: metadata.code().unwrap_or_default().to_owned(),
            message,
            kind: kind(error, status),
        }
    }

    /// One item of a batch was refused.
    pub(crate) fn coded(operation: &str, key: &str, code: &str, message: &str) -> Self {
        Self {
            code: code.to_owned(),
            kind: io::ErrorKind::Other,
            ..Self::odd(operation, key, message)
        }
    }

    /// The answer makes no sense, or broke off.
    pub(crate) fn odd(operation: &str, key: &str, message: impl Into<String>) -> Self {
        Self {
            what: format!("S3 {operation} {key}"),
            status: None,
            code: String::new(),
            message: message.into(),
            kind: io::ErrorKind::UnexpectedEof,
        }
    }

    /// The source changed between the check and the copy.
    pub(crate) fn changed(operation: &str, key: &str) -> Self {
        Self {
            status: Some(412),
            kind: io::ErrorKind::Other,
            ..Self::odd(operation, key, "the source changed meanwhile")
        }
    }

    /// No answer to a presigned request.
    pub(crate) fn lost(operation: &str, key: &str, error: &dyn StdError) -> Self {
        Self {
            kind: io::ErrorKind::NotConnected,
            ..Self::odd(operation, key, chain(error))
        }
    }

    /// The store refused a presigned request.
    pub(crate) fn answered(operation: &str, key: &str, status: u16, body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let within = |name: &str| {
            let (_, rest) = body.split_once(&format!("<{name}>"))?;
            Some(rest.split_once("</")?.0.to_owned())
        };
        Self {
            status: Some(status),
            code: within("Code").unwrap_or_default(),
            kind: match status {
                401 | 403 => io::ErrorKind::PermissionDenied,
                503 | 504 => io::ErrorKind::TimedOut,
                _ => io::ErrorKind::Other,
            },
            ..Self::odd(operation, key, within("Message").unwrap_or_default())
        }
    }

    /// A retry with a new signature may succeed: there was no answer, the store is busy, or the signature expired.
    pub(crate) fn may_pass(&self) -> bool {
        let has_expired = self.message.to_ascii_lowercase().contains("expired");
        matches!(self.status, None | Some(429 | 500..600)) && self.code != "NotImplemented"
            || (matches!(self.status, Some(400 | 403)) && has_expired)
    }

    /// There is no such object. False for a missing bucket, where the store tells the difference.
    pub(crate) fn is_absent(&self) -> bool {
        self.status == Some(404) && matches!(self.code.as_str(), "" | "NoSuchKey" | "NotFound")
    }

    /// The object changed since it was looked at.
    pub(crate) fn is_changed(&self) -> bool {
        self.status == Some(412)
    }

    /// The upload has ended: by an earlier try of this request, or by another one.
    pub(crate) fn is_ended_upload(&self) -> bool {
        self.status == Some(404) && matches!(self.code.as_str(), "" | "NoSuchUpload")
    }

    /// The store does not support the operation, or one of its headers.
    pub(crate) fn is_not_implemented(&self) -> bool {
        matches!(self.status, Some(405 | 501)) || self.code == "NotImplemented"
    }

    /// The store refuses the request in this form; another form may work.
    pub(crate) fn is_refused(&self) -> bool {
        let may_pass = self.code == "RequestTimeout" || self.code.contains("Token");
        self.is_not_implemented() || (self.status == Some(400) && !may_pass)
    }

    /// Another request continued the same upload: it ended it, or sent a part again.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.is_ended_upload() || self.code == "InvalidPart"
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
        match self.code.as_str() {
            "AccessDenied" | "AllAccessDisabled" | "MethodNotAllowed" => {
                StoreError::ReadOnly(self.source())
            }
            "QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded" => {
                StoreError::Full(self.source())
            }
            _ if self.status == Some(507) => StoreError::Full(self.source()),
            _ => self.other(),
        }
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
            source: self.said(),
            what: self.what,
        }
    }

    fn source(&self) -> io::Error {
        io::Error::new(self.kind, format!("{}: {}", self.what, self.said()))
    }

    fn said(&self) -> io::Error {
        let status = self.status.map(|status| status.to_string());
        let parts = [
            status.as_deref().unwrap_or_default(),
            &self.code,
            &self.message,
        ];
        let said: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        io::Error::new(self.kind, said.join(" "))
    }
}

fn kind<E>(error: &SdkError<E, HttpResponse>, status: Option<u16>) -> io::ErrorKind {
    match (error, status) {
        (SdkError::TimeoutError(_), _) | (_, Some(503 | 504)) => io::ErrorKind::TimedOut,
        (SdkError::DispatchFailure(_), _) => io::ErrorKind::NotConnected,
        (_, Some(401 | 403)) => io::ErrorKind::PermissionDenied,
        _ => io::ErrorKind::Other,
    }
}

/// An error with its chain of causes.
pub(crate) fn chain(error: &dyn StdError) -> String {
    let mut all = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let text = cause.to_string();
        if !all.ends_with(&text) {
            all.push_str(": ");
            all.push_str(&text);
        }
        next = cause.source();
    }
    all
}
