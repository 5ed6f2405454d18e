//! A request as authorization sees it, and the ways to deny it.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use crate::access::RequiredAccess;
use crate::granted::UsedToken;

/// The part of a request that authorization needs.
#[derive(Clone, Copy, derive_more::Debug)]
pub struct AuthRequest<'a> {
    /// The value of its `Authorization` header. Never printed.
    #[debug(skip)]
    pub authorization: Option<&'a [u8]>,
    /// The access that it needs.
    pub wanted: &'a RequiredAccess,
    /// When it arrived, if that was earlier: its token must have been valid then.
    pub received_at: Option<SystemTime>,
    /// The last hop that is not a trusted proxy. Limits on wrong passwords apply to it.
    pub client: IpAddr,
    /// How the client reached the registry: `http` or `https`.
    pub scheme: &'a str,
    /// The `Host` header, with the port if there is one.
    pub host: Option<&'a str>,
    /// The URL of this registry's [`TokenService`](crate::TokenService), if it is known.
    pub token_service: Option<&'a str>,
}

impl AuthRequest<'_> {
    /// The time at which a token must be valid: never later than now.
    pub(crate) fn as_of(&self, now: SystemTime) -> SystemTime {
        self.received_at
            .map_or(now, |received_at| received_at.min(now))
    }

    pub(crate) fn challenge(&self, www_authenticate: String, reason: ChallengeReason) -> Denied {
        Denied::Challenge {
            www_authenticate,
            wanted: self.wanted.clone(),
            reason,
        }
    }
}

/// Why access is denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// 401 `UNAUTHORIZED`.
    #[error("{reason}")]
    Challenge {
        /// The header of the response.
        www_authenticate: String,
        /// For the error's detail.
        wanted: RequiredAccess,
        /// For the error's message.
        reason: ChallengeReason,
    },
    /// 403 `DENIED`: no rule allows it to the authenticated user.
    #[error("the user {user} may not do this")]
    Forbidden {
        /// The authenticated user.
        user: String,
        token: Option<Box<UsedToken>>,
        /// For the error's detail.
        wanted: RequiredAccess,
    },
    /// 429 `TOOMANYREQUESTS`: too many wrong passwords from the client.
    #[error("too many wrong passwords; try again later")]
    Throttled {
        /// Until it may try again.
        retry_after: Duration,
    },
    /// 503 `UNAVAILABLE`: credentials cannot be verified now.
    #[error("{0}")]
    Unavailable(AuthUnavailable),
}

/// Why a challenge is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChallengeReason {
    /// There are no credentials of the expected scheme.
    #[error("authentication required")]
    Missing,
    /// The header cannot be parsed.
    #[error("the Authorization header is malformed")]
    Malformed,
    /// Unknown user or wrong password.
    #[error("wrong user or password")]
    WrongCredentials,
    /// The token is not valid for this registry, or has expired.
    #[error("invalid token")]
    InvalidToken,
    /// The token does not allow this access.
    #[error("insufficient scope")]
    InsufficientScope,
    /// An access token or an identity token cannot be used.
    #[error(transparent)]
    Token(RefusedToken),
}

/// Why an access token or an identity token is refused, as its holder may learn it. Only a genuine token gets more
/// than `Unknown` and `Untrusted`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RefusedToken {
    #[error("unknown access token")]
    Unknown,
    #[error("the access token has expired")]
    Expired,
    #[error("the access token was revoked")]
    Revoked,
    #[error(
        "the owner of the access token is not in the htpasswd file, or was removed and added again"
    )]
    OwnerRemoved,
    #[error("the owner of the access token is a user of an OIDC provider, and ui.oidc is not set")]
    NoProvider,
    #[error(
        "the identity token is not from a trusted issuer; the log of the registry has the reason"
    )]
    Untrusted,
    #[error("the identity token has expired")]
    IdentityExpired,
    #[error("the identity token is not valid yet; compare the clocks")]
    NotYet,
    #[error("the identity token is for another audience")]
    Audience,
    #[error(
        "no rule applies to the claims of the identity token; the log of the registry names the claim"
    )]
    NoRule,
}

/// Why credentials cannot be verified now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AuthUnavailable {
    /// Too many passwords wait for verification.
    #[error("too many logins at once; try again later")]
    Busy,
    /// The keys of the token server, or of an identity token's issuer, could not be fetched yet.
    #[error("the keys of the token server are not known yet")]
    NoKeys,
    /// The metadata service did not answer, and the access token is not known.
    #[error("the access tokens of the registry cannot be read now")]
    NoAccessTokens,
}

impl AuthUnavailable {
    /// When trying again makes sense.
    pub fn retry_after(self) -> Duration {
        match self {
            Self::Busy => Duration::from_secs(1),
            Self::NoKeys | Self::NoAccessTokens => Duration::from_secs(10),
        }
    }
}
