//! The answer to a request that is not admitted.

use std::time::Duration;

use http::{HeaderName, header};
use roadstead_oci::ErrorCode;

/// Marks a refusal: `overload` or `limit`. A gateway does not retry it, nor count it against the node.
pub const REFUSED: HeaderName = HeaderName::from_static("roadstead-refused");

/// The pause after which a slot may be free.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Why a request is not admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The process has no room for more requests of this client.
    Overload,
    /// The client exceeds `limits.clients.transfers`.
    Transfers,
    /// The client exceeds `limits.clients.rate`, for this long.
    Rate(Duration),
}

impl Refusal {
    /// 429, but 503 for blobs: docker and `BuildKit` repeat only those.
    pub fn code(is_blob: bool) -> ErrorCode {
        if is_blob {
            ErrorCode::Unavailable
        } else {
            ErrorCode::TooManyRequests
        }
    }

    pub fn message(self) -> &'static str {
        match self {
            Self::Overload => "too many requests at once: send fewer, or try again later",
            Self::Transfers => "this client exceeds the registry's limit of concurrent transfers",
            Self::Rate(_) => "this client exceeds the registry's rate limit",
        }
    }

    pub fn headers(self) -> [(HeaderName, String); 2] {
        let retry_after = match self {
            Self::Rate(wait) => wait,
            Self::Overload | Self::Transfers => RETRY_AFTER,
        };
        let seconds = retry_after.as_millis().div_ceil(1000).max(1);
        [
            (REFUSED, self.reason().to_owned()),
            (header::RETRY_AFTER, seconds.to_string()),
        ]
    }

    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Overload => "overload",
            Self::Transfers | Self::Rate(_) => "limit",
        }
    }
}
