//! Failed requests, and the storage errors that they mean.

use std::io;
use std::time::Duration;

use roadstead_storage_driver::{StoreError, StorePath};

use crate::fence::TIMEOUT;

/// The statuses of a proxy that has lost its connection to the store, or has stopped waiting for it.
const BAD_GATEWAY: u16 = 502;
const GATEWAY_TIMEOUT: u16 = 504;

/// Codes of a busy store that also come with a status of 200 or 400.
const TRANSIENT_CODES: [&str; 5] = [
    "InternalError",
    "RequestLimitExceeded",
    "RequestTimeout",
    "SlowDown",
    "Throttling",
];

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
    Other,
}

impl Failure {
    /// The store refused the request.
    pub fn refused(what: &str, status: u16, code: &str, message: &str) -> Self {
        let kind = match status {
            401 | 403 => io::ErrorKind::PermissionDenied,
            408 | 429 | 500 | 502..=504 => io::ErrorKind::TimedOut,
            _ => io::ErrorKind::Other,
        };
        Self {
            status: Some(status),
            code: code.to_owned(),
            ..Self::lost(what, kind, message)
        }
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

    /// A retry may succeed: there was no response, or the store is busy.
    pub fn is_transient(&self) -> bool {
        match self.status {
            None => self.cause == FailureCause::Other,
            Some(_) if TRANSIENT_CODES.contains(&self.code.as_str()) => true,
            // The body broke off.
            Some(200..300) => self.code.is_empty(),
            Some(status) => {
                matches!(status, 408 | 429 | 500..600)
                    && !self.is_not_implemented()
                    && !self.names_lack_of_space()
            }
        }
    }

    /// Whether the attempt, which has taken this long, was given up here or by a proxy. The store may still carry it out.
    pub(crate) fn is_timeout(&self, took: Duration) -> bool {
        self.status == Some(GATEWAY_TIMEOUT) || (self.status.is_none() && took >= TIMEOUT)
    }

    /// Whether the store's answer has not arrived, because of a timeout or a broken connection.
    pub(crate) fn is_unanswered(&self) -> bool {
        matches!(self.status, None | Some(BAD_GATEWAY | GATEWAY_TIMEOUT))
    }

    /// A working store has given one of the answers that requests expect, such as that there is no such object. Any other
    /// refusal may concern all requests, as that of an expired token does, so probes have to decide.
    pub(crate) fn is_answer(&self) -> bool {
        let is_beyond_the_end = self.status == Some(416);
        let is_expected =
            self.is_gone() || self.is_conflict() || is_beyond_the_end || self.is_not_implemented();
        is_expected && !self.is_transient()
    }

    /// The store has rejected a write for a reason that no retry ends: a quota, a policy, an unpaid bill, a disabled key. Vendors
    /// have no common code for these, and the registry does the same for all: it serves pulls, and lets operators free space.
    pub fn is_write_refusal(&self) -> bool {
        match self.status {
            None | Some(200..400 | 404) => false,
            Some(_) if self.names_lack_of_space() => true,
            // Gateways in read-only mode answer so.
            Some(405) => true,
            Some(_) => {
                self.cause == FailureCause::Retained || !(self.is_transient() || self.is_answer())
            }
        }
    }

    /// Whether the answer says that the store is full, so that it refuses the writes of other processes, too.
    pub fn names_lack_of_space(&self) -> bool {
        let is_in_code = ["Quota", "Full"]
            .iter()
            .any(|word| self.code.contains(word));
        let is_in_message = ["quota is reached", "storage cap"]
            .iter()
            .any(|words| self.message.contains(words));
        // With 429, a quota is one of requests.
        self.status == Some(507) || (self.status != Some(429) && (is_in_code || is_in_message))
    }

    /// The login lacks a permission. Stores also answer 403 for a disabled account, an unpaid bill or a network rule. An
    /// answer to `HEAD` or to a download may have no code.
    pub fn lacks_permission(&self) -> bool {
        const CODES: [&str; 6] = [
            "",
            "AccessDenied",
            "AuthorizationPermissionMismatch",
            "forbidden",
            "required",
            "Unauthorized",
        ];
        /// Google's `forbidden` has other reasons, too.
        const OTHER_REASONS: [&str; 4] = [
            "billing account",
            " disabled",
            "VPC Service Controls",
            "organization's policy",
        ];

        matches!(self.status, Some(401 | 403))
            && self.cause != FailureCause::Retained
            && CODES
                .iter()
                .any(|code| code.eq_ignore_ascii_case(&self.code))
            && !OTHER_REASONS.iter().any(|text| self.message.contains(text))
    }

    /// There is no such object.
    pub fn is_absent(&self) -> bool {
        self.cause == FailureCause::Absent
    }

    /// The object is not the expected version, or exists already.
    pub fn is_changed(&self) -> bool {
        self.status == Some(412) || self.code == "BlobAlreadyExists"
    }

    /// The expected version of the object does not exist any more.
    pub fn is_gone(&self) -> bool {
        self.is_absent() || self.is_changed()
    }

    /// Another request is writing the object.
    pub fn is_conflict(&self) -> bool {
        self.status == Some(409) && !self.is_changed()
    }

    /// The store does not support the operation, or one of its headers.
    pub fn is_not_implemented(&self) -> bool {
        matches!(self.status, Some(405 | 501)) || self.code == "NotImplemented"
    }

    /// The store refuses the request in this form; another form may work.
    pub fn is_unsupported(&self) -> bool {
        let is_transient = self.code == "RequestTimeout" || self.code.contains("Token");
        self.is_not_implemented() || (self.status == Some(400) && !is_transient)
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
        if !self.is_write_refusal() {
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
