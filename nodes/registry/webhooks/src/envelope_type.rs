//! The media type of envelopes.

use http::StatusCode;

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

    /// The type to retry with after this status: the endpoint may know only the other one.
    pub(crate) fn instead(self, answer: StatusCode) -> Option<Self> {
        let may_be_the_type = matches!(
            answer,
            StatusCode::BAD_REQUEST
                | StatusCode::NOT_ACCEPTABLE
                | StatusCode::UNSUPPORTED_MEDIA_TYPE
                | StatusCode::UNPROCESSABLE_ENTITY
        );
        may_be_the_type.then_some(match self {
            Self::V1 => Self::V2,
            Self::V2 => Self::V1,
        })
    }
}
