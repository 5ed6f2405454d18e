//! The media type of envelopes.

use std::sync::atomic::{AtomicBool, Ordering};

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};

/// The two releases of the CNCF registry send the same JSON with different media types. Endpoints made for one may refuse the
/// other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EnvelopeType {
    /// Of `registry:2`.
    V1,
    /// Of `registry:3`.
    #[default]
    V2,
}

impl EnvelopeType {
    /// The value of `Content-Type`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::V1 => "application/vnd.docker.distribution.events.v1+json",
            Self::V2 => "application/vnd.docker.distribution.events.v2+json",
        }
    }

    const fn other(self) -> Self {
        match self {
            Self::V1 => Self::V2,
            Self::V2 => Self::V1,
        }
    }
}

/// The `Content-Type` for one endpoint.
#[derive(Debug)]
pub(crate) enum ContentType {
    /// Set by a configured header.
    Configured,
    /// The type to begin with, and whether the endpoint accepts only the other one.
    Ours(EnvelopeType, AtomicBool),
}

impl ContentType {
    pub(crate) fn new(first: EnvelopeType, headers: &HeaderMap) -> Self {
        if headers.contains_key(CONTENT_TYPE) {
            Self::Configured
        } else {
            Self::Ours(first, AtomicBool::new(false))
        }
    }

    pub(crate) fn current(&self) -> Option<EnvelopeType> {
        match self {
            Self::Configured => None,
            Self::Ours(first, is_other) if is_other.load(Ordering::Relaxed) => Some(first.other()),
            Self::Ours(first, _) => Some(*first),
        }
    }

    /// The type to retry with after this status: the endpoint may know only the other one.
    pub(crate) fn instead(&self, answer: StatusCode) -> Option<EnvelopeType> {
        let may_be_the_type = matches!(
            answer,
            StatusCode::BAD_REQUEST
                | StatusCode::NOT_ACCEPTABLE
                | StatusCode::UNSUPPORTED_MEDIA_TYPE
                | StatusCode::UNPROCESSABLE_ENTITY
        );
        self.current()
            .filter(|_| may_be_the_type)
            .map(EnvelopeType::other)
    }

    /// Remembers the type that the endpoint accepted.
    pub(crate) fn keep(&self, taken: EnvelopeType) {
        if let Self::Ours(first, is_other) = self {
            is_other.store(taken != *first, Ordering::Relaxed);
        }
    }
}

impl From<EnvelopeType> for HeaderValue {
    fn from(envelope: EnvelopeType) -> Self {
        Self::from_static(envelope.as_str())
    }
}
