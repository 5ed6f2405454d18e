//! Failed requests, and the storage errors that they mean.

mod classes;

use std::io;
use std::time::Duration;

use roadstead_storage_driver::{IsHeld, StoreError, StorePath};

/// A proxy's page has no message that could be shown.
const SIZE_LIMIT: &str = "(the store, or a proxy before it, limits the size of requests)";

/// A request that failed after all retries.
#[derive(Debug)]
pub struct Failure {
    /// The operation and its key.
    pub what: String,
    /// `None` when no response came.
    pub status: Option<u16>,
    /// The store's error code; empty if there was none.
    pub code: String,
    pub message: String,
    pub kind: io::ErrorKind,
    pub cause: FailureCause,
    /// The pause that the store asks for.
    pub retry_after: Option<Duration>,
}

/// The meaning of a failure, where each store has its own codes for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// There is no such object. A missing bucket is another cause, where the store tells the difference.
    Absent,
    /// A retention policy or a hold forbids to overwrite or delete the object.
    Retained,
    /// The store throttles requests, and its documents ask for long pauses.
    Busy,
    /// There are no usable credentials.
    Credentials,
    /// The login cannot sign requests, or the store refuses the signature.
    Unsigned,
    /// The object cannot be overwritten with bytes, because of its kind.
    OtherKind,
    /// The object has blocks to which the store adds no others.
    OtherBlocks,
    /// The answer has no room for a code, and its status is also that of a throttled request.
    Unexplained,
    /// The request was not sent, since the lease of its sender has ended.
    Fenced,
    /// The request was refused after its signature had expired, as when its sender was paused.
    Late,
    Other,
}

impl Failure {
    pub(crate) fn unless_held(is_held: IsHeld<'_>) -> Result<(), Self> {
        if is_held() {
            return Ok(());
        }
        Err(Self {
            cause: FailureCause::Fenced,
            ..Self::lost("a removal", io::ErrorKind::Other, "the lease has ended")
        })
    }

    /// The store refused the request.
    pub fn refused(what: &str, status: u16, code: &str, message: &str) -> Self {
        let mut failure = Self {
            status: Some(status),
            code: code.to_owned(),
            ..Self::lost(what, io::ErrorKind::Other, message)
        };
        failure.kind = match status {
            _ if failure.names_transient_cause() => io::ErrorKind::TimedOut,
            401 | 403 => io::ErrorKind::PermissionDenied,
            408 | 429 | 500 | 502..=504 => io::ErrorKind::TimedOut,
            _ => io::ErrorKind::Other,
        };
        failure
    }

    /// No response came.
    pub fn lost(what: &str, kind: io::ErrorKind, message: impl Into<String>) -> Self {
        Self {
            what: what.to_owned(),
            status: None,
            code: String::new(),
            message: message.into(),
            kind,
            cause: FailureCause::Other,
            retry_after: None,
        }
    }

    /// The deadline of the client's request has passed.
    pub(crate) fn past_deadline(what: &str) -> Self {
        let message = "no answer before the deadline of the client's request";
        Self::lost(what, io::ErrorKind::TimedOut, message)
    }

    /// A read has shown that the expected version of the object does not exist any more.
    pub(crate) fn changed(what: &str) -> Self {
        Self::refused(what, 412, "PreconditionFailed", "the object has changed")
    }

    /// The response makes no sense, or broke off.
    pub fn invalid(what: &str, message: impl Into<String>) -> Self {
        Self::lost(what, io::ErrorKind::UnexpectedEof, message)
    }

    #[must_use]
    pub fn with_cause(self, cause: FailureCause) -> Self {
        Self { cause, ..self }
    }

    /// Adds the response's `Retry-After`: seconds, or a date.
    #[must_use]
    pub fn with_retry_after(self, header: Option<&str>) -> Self {
        let retry_after = header.map(str::trim).and_then(|text| {
            let seconds = text.parse::<u32>().ok();
            let seconds = seconds.map(|seconds| Duration::from_secs(seconds.into()));
            seconds.or_else(|| {
                let date = httpdate::parse_http_date(text).ok()?;
                date.duration_since(roadstead_util::system_clock()()).ok()
            })
        });
        Self {
            retry_after,
            ..self
        }
    }

    /// As the error of reading a path.
    pub fn reading(self, path: &StorePath) -> StoreError {
        if self.is_absent() {
            return StoreError::NotFound(path.clone());
        }
        self.into_error()
    }

    /// As the error of a write.
    pub fn writing(self) -> StoreError {
        let source = || io::Error::new(self.kind, format!("{}: {}", self.what, self.details()));
        if self.cause == FailureCause::Fenced {
            StoreError::Fenced
        } else if !self.is_write_refusal() {
            self.into_error()
        } else if self.names_lack_of_space() {
            StoreError::Full(source())
        } else {
            StoreError::ReadOnly(source())
        }
    }

    /// As the error of using staged objects: a missing or changed one is damage.
    pub fn publishing(self) -> StoreError {
        if self.is_gone() {
            return StoreError::Damaged;
        }
        self.writing()
    }

    /// As an error without a special remedy.
    pub fn into_error(self) -> StoreError {
        StoreError::Io {
            source: io::Error::new(self.kind, self.details()),
            what: self.what,
        }
    }

    /// Status, code and message.
    pub fn details(&self) -> String {
        let status = self.status.map(|status| status.to_string());
        let parts = [
            status.as_deref().unwrap_or_default(),
            &self.code,
            &self.message,
            if self.is_too_large() { SIZE_LIMIT } else { "" },
        ];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join(" ")
    }
}

/// The text of an element in an error's XML; empty if there is none.
pub fn xml_element<'a>(xml: &'a str, name: &str) -> &'a str {
    let rest = xml.split_once(&format!("<{name}>"));
    let text = rest.and_then(|(_, rest)| rest.split_once("</"));
    text.map_or("", |(text, _)| text.trim())
}

/// Turns the failure of an absent object into `None`.
pub(crate) fn optional<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.is_absent() => Ok(None),
        result => result.map(Some),
    }
}
