//! The classes of a store's answers. The driver acts on a class, since stores differ in their statuses and codes.

use std::time::Duration;

use super::{Failure, FailureCause};
use crate::fence::TIMEOUT;

/// The statuses of a proxy that has lost its connection to the store, or has stopped waiting for it.
const BAD_GATEWAY: u16 = 502;
const GATEWAY_TIMEOUT: u16 = 504;

/// The status of a proxy that limits the size of requests.
const TOO_LARGE: u16 = 413;

/// Codes that ask for fewer requests, whatever their status: it may be 200, 400 or 403.
const THROTTLING_CODES: &[&str] = &[
    // Those of Amazon's SDK. A test of the S3 driver compares the two lists.
    "BandwidthLimitExceeded",
    "EC2ThrottledException",
    "LimitExceededException",
    "PriorRequestNotComplete",
    "ProvisionedThroughputExceededException",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestThrottledException",
    "SlowDown",
    "ThrottledException",
    "Throttling",
    "ThrottlingException",
    "TooManyRequestsException",
    "TransactionInProgressException",
    // Azure's and Google's.
    "ServerBusy",
    "TooManyRequests",
    "rateLimitExceeded",
    "userRateLimitExceeded",
];

/// Codes of an attempt that has failed by accident, whatever their status.
const TRANSIENT_CODES: &[&str] = &[
    "InternalError",
    "RequestTimeout",
    "RequestTimeoutException",
    "ServiceUnavailable",
    // The request's body was cut off or damaged on its way.
    "BadDigest",
    "IncompleteBody",
    "Md5Mismatch",
    "XAmzContentSHA256Mismatch",
];

/// Google's JSON API has no code of its own for a damaged body.
const DAMAGED_BODY_TEXT: &str = "doesn't match calculated";

impl Failure {
    /// The store asks for fewer requests.
    pub fn is_throttled(&self) -> bool {
        matches!(self.status, Some(429 | 503)) || THROTTLING_CODES.contains(&self.code.as_str())
    }

    /// A retry may succeed. Such a failure says nothing about the store's permissions or features.
    pub fn is_transient(&self) -> bool {
        match self.status {
            None => self.cause == FailureCause::Other,
            Some(_) if self.names_transient_cause() => true,
            Some(_) if matches!(self.cause, FailureCause::Unexplained | FailureCause::Late) => true,
            // The body broke off.
            Some(200..300) => self.code.is_empty(),
            // Of several proxies, only one may limit the size.
            Some(status) => {
                matches!(status, 408 | TOO_LARGE | 429 | 500..600)
                    && !self.is_not_implemented()
                    && !self.names_lack_of_space()
            }
        }
    }

    pub(super) fn names_transient_cause(&self) -> bool {
        let code = self.code.as_str();
        THROTTLING_CODES.contains(&code)
            || TRANSIENT_CODES.contains(&code)
            || self.message.contains(DAMAGED_BODY_TEXT)
    }

    /// The store has judged the request, and would refuse it again.
    pub fn is_refusal(&self) -> bool {
        matches!(self.status, Some(400..500)) && !self.is_transient() && !self.is_conflict()
    }

    /// The store, or a proxy before it, limits the size of a request. Smaller writes work.
    pub fn is_too_large(&self) -> bool {
        (self.status == Some(TOO_LARGE) || self.code == "EntityTooLarge")
            && !self.names_lack_of_space()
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
            Some(_) if self.is_too_large() => false,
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
        let is_in_message = ["quota is reached", "exceeds quota", "storage cap"]
            .iter()
            .any(|words| self.message.contains(words));
        let is_quota_of_requests =
            self.status == Some(429) || THROTTLING_CODES.contains(&self.code.as_str());
        self.status == Some(507) || (!is_quota_of_requests && (is_in_code || is_in_message))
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
        self.status == Some(409) && !self.is_changed() && !self.is_transient()
    }

    /// The store does not support the operation, or one of its headers.
    pub fn is_not_implemented(&self) -> bool {
        matches!(self.status, Some(405 | 501)) || self.code == "NotImplemented"
    }

    /// The store refuses the request in this form; another form may work.
    pub fn is_unsupported(&self) -> bool {
        let is_about_login = self.code.contains("Token");
        let is_invalid = self.status == Some(400) && self.is_refusal() && !is_about_login;
        self.is_not_implemented() || is_invalid
    }
}

#[cfg(test)]
mod tests;
