//! Errors of pulls, typed by what the mirror does about them.

use std::time::Duration;

use roadstead_http_client::{InvalidIdentity, RequestError};

/// Why the settings name no usable registry.
#[derive(Debug, thiserror::Error)]
pub enum InvalidUpstream {
    /// The URL cannot be used.
    #[error("remoteurl: {0}")]
    Url(&'static str),
    /// The file of CA certificates cannot be used.
    #[error("cacert: {0}")]
    Authorities(String),
    /// The client certificate cannot be used.
    #[error(transparent)]
    Identity(#[from] InvalidIdentity),
}

/// Why a pull from the other registry failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// The registry does not have it.
    #[error("the upstream registry does not have it")]
    NotFound,
    /// The registry does not give it to this identity, or does not have it: many registries do not say which.
    #[error("the upstream registry denies access: {0}")]
    Denied(String),
    /// The registry refuses this request for a reason of its own, such as a policy or a malformed name. Clients may see the
    /// text.
    #[error("the upstream registry refuses the request: {0}")]
    Refused(String),
    /// The configured login does not work, and without one the registry does not give it. Only the operator can change
    /// that.
    #[error("the login for the upstream registry does not work: {0}")]
    LoginRefused(String),
    /// The registry allows no further pull for some time.
    #[error("the upstream registry limits the rate of pulls")]
    RateLimited {
        /// The header `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// The registry or its token server cannot be reached, or sends no response in time.
    #[error("the upstream registry is unavailable: {0}")]
    Unavailable(String),
    /// The registry has failed this request. It may serve others.
    #[error("the upstream registry failed: {0}")]
    Failed(String),
    /// A host that the registry names, such as its CDN, fails or is blocked. The text begins with the host.
    #[error("the upstream registry needs another host, which fails or is blocked: {0}")]
    OtherHost(String),
    /// The response is not what was asked for.
    #[error("the upstream registry sent an invalid response: {0}")]
    Invalid(String),
}

impl PullError {
    /// Whether this is the answer of a registry that works: it lacks, denies or refuses the content.
    pub fn is_answer(&self) -> bool {
        matches!(self, Self::NotFound | Self::Denied(_) | Self::Refused(_))
    }
}

impl From<RequestError> for PullError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::TooManyRedirects | RequestError::RedirectTarget => {
                Self::Invalid(error.to_string())
            }
            _ => Self::Unavailable(format!("{error}{}", error.authority_hint("cacert"))),
        }
    }
}
