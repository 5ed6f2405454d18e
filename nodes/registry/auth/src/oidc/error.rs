//! Failed logins.

use crate::token::TokenRefusal;

/// The error codes of RFC 6749 (sections 4.1.2.1 and 5.2) and OIDC Core 1.0 (section 3.1.2.6) that this flow can cause.
const CODES: [&str; 13] = [
    "access_denied",
    "consent_required",
    "interaction_required",
    "invalid_client",
    "invalid_grant",
    "invalid_request",
    "invalid_scope",
    "login_required",
    "server_error",
    "temporarily_unavailable",
    "unauthorized_client",
    "unsupported_grant_type",
    "unsupported_response_type",
];

/// Why a login at the provider failed. No text contains a secret, a code or a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    #[error(
        "this browser began no such login at this address within the last 15 minutes; allow cookies, and log in again"
    )]
    NotPending,
    #[error("the provider declined the login ({0}); log in again, or ask its operator")]
    Declined(&'static str),
    #[error("the answer is not from the provider in ui.oidc.issuer; log in again")]
    OtherIssuer,
    #[error("the provider's ID token is refused: {0}; check ui.oidc and the clocks")]
    IdToken(String),
    #[error(
        "the provider sent no usable claim {0:?}; check scopes, userclaim and groupsclaim in ui.oidc"
    )]
    Claim(String),
    #[error(
        "the provider has not verified the email address; verify it there, or set ui.oidc.userclaim"
    )]
    UnverifiedEmail,
    #[error(
        "no access rule names {user} or a group of theirs (the provider sent {groups}); ask the operator of the registry"
    )]
    NoRule { user: String, groups: usize },
    #[error("the groups of {0} do not fit in a cookie; name fewer of them in access.rules")]
    TooManyGroups(String),
    /// The provider is unreachable or misconfigured. The reason may name internal addresses.
    #[error("the provider's {endpoint} cannot be used: {reason}")]
    Provider {
        endpoint: &'static str,
        reason: String,
    },
    #[error("too many logins at once; try again later")]
    Busy,
    #[error("the system gives no random bytes")]
    NoRandomness,
}

impl OidcError {
    /// Whether the cause is in the provider or the registry, and not in this login.
    pub fn is_outage(&self) -> bool {
        matches!(
            self,
            Self::Provider { .. } | Self::Busy | Self::NoRandomness
        )
    }
}

impl From<TokenRefusal> for OidcError {
    fn from(refusal: TokenRefusal) -> Self {
        match refusal {
            TokenRefusal::NoKeys => Self::Provider {
                endpoint: "key set",
                reason: "it could not be fetched yet".to_owned(),
            },
            refusal => Self::IdToken(refusal.to_string()),
        }
    }
}

/// Other texts of the provider are not repeated: they may quote the request with its secrets.
pub(super) fn known_code(code: &str) -> &'static str {
    CODES
        .into_iter()
        .find(|known| *known == code)
        .unwrap_or("no known error code")
}
