//! Authorizes requests: from their credentials to a user, and from the user to permissions.

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use roadstead_config::AuthSettings;
use roadstead_util::{Clock, system_clock};

use crate::access::RequiredAccess;
use crate::challenge;
use crate::granted::{Granted, Permissions};
use crate::login::HtpasswdLogin;
use crate::options::AuthOptions;
use crate::rules::{AccessRules, RuleMistake};
use crate::token::{TokenMistake, TokenVerifier};
use crate::token_service::TokenService;
use crate::watched::WatchedFileError;

/// Authenticates and authorizes requests.
#[derive(Debug)]
pub struct Authenticator(AuthScheme);

#[derive(Debug)]
enum AuthScheme {
    None,
    Silly { realm: String, service: String },
    Htpasswd(Box<HtpasswdLogin>),
    Token(Box<TokenVerifier>),
}

/// The part of a request that authorization needs.
#[derive(Clone, Copy)]
pub struct AuthRequest<'a> {
    /// The value of its `Authorization` header.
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
    /// The URL of this registry's [`TokenService`], if it is known.
    pub token_service: Option<&'a str>,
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

/// Why the authenticator cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum AuthBuildError {
    /// The text cannot be sent in a header.
    #[error("realm and service must not contain control characters")]
    NotPrintable,
    /// The system gives no random bytes.
    #[error("the system gives no random bytes")]
    NoRandomness,
    /// The runtime ends.
    #[error("the process is stopping")]
    Stopping,
    /// A file cannot be used.
    #[error(transparent)]
    File(#[from] WatchedFileError),
    /// Rules are invalid.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Rules(Vec<RuleMistake>),
    /// The URL of the OIDC provider is invalid.
    #[error("ui.oidc.issuer: {0}")]
    Issuer(&'static str),
    /// The settings cannot verify any token.
    #[error(transparent)]
    Token(#[from] TokenMistake),
}

impl Authenticator {
    /// Reads the configured files. Needs a tokio runtime.
    pub async fn build(options: AuthOptions) -> Result<Self, AuthBuildError> {
        Self::build_at(options, system_clock()).await
    }

    /// The same, with another clock for the validity of tokens and certificates.
    pub async fn build_at(options: AuthOptions, clock: Clock) -> Result<Self, AuthBuildError> {
        let built = tokio::task::spawn_blocking(|| AuthScheme::build(options, clock));
        match built.await {
            Ok(kind) => kind.map(Self),
            Err(_cancelled) => Err(AuthBuildError::Stopping),
        }
    }

    /// Checks whether a request may have all the access that it needs.
    pub async fn authorize(&self, request: AuthRequest<'_>) -> Result<Granted, Denied> {
        match &self.0 {
            AuthScheme::None => Ok(Granted::new(None, Permissions::Everything)),
            AuthScheme::Silly { realm, service } => silly(realm, service, request),
            AuthScheme::Htpasswd(htpasswd) => htpasswd.authorize(request).await,
            AuthScheme::Token(token) => token.authorize(request).await,
        }
    }

    /// The challenge for a request that an anonymous client may not make, although the rules allow it. `None` without
    /// authentication.
    pub fn challenge(&self, request: AuthRequest<'_>) -> Option<Denied> {
        let reason = match request.authorization {
            None => ChallengeReason::Missing,
            Some(_) => ChallengeReason::InsufficientScope,
        };
        match &self.0 {
            AuthScheme::None | AuthScheme::Silly { .. } => None,
            AuthScheme::Htpasswd(htpasswd) => Some(htpasswd.challenge(request, reason)),
            AuthScheme::Token(token) => Some(token.challenge(request, reason)),
        }
    }

    /// The token service of this registry, if rules allow anonymous access.
    pub fn token_service(&self) -> Option<TokenService<'_>> {
        self.htpasswd()?.token_service()
    }

    /// The login of this registry's own users.
    pub(crate) fn htpasswd(&self) -> Option<&HtpasswdLogin> {
        match &self.0 {
            AuthScheme::Htpasswd(htpasswd) => Some(htpasswd),
            AuthScheme::None | AuthScheme::Silly { .. } | AuthScheme::Token(_) => None,
        }
    }

    /// The access rules, to replace them. `None` where `access` has no effect.
    pub fn access_rules(&self) -> Option<AccessRules> {
        Some(self.htpasswd()?.rules.clone())
    }

    /// Whether the registry has no authentication, which is logged at the start.
    pub fn is_open(&self) -> bool {
        matches!(self.0, AuthScheme::None)
    }
}

impl AuthScheme {
    fn build(mut options: AuthOptions, clock: Clock) -> Result<Self, AuthBuildError> {
        let printable = |text: &str| {
            let printable = challenge::is_printable(text);
            printable.then_some(()).ok_or(AuthBuildError::NotPrintable)
        };
        match std::mem::take(&mut options.auth) {
            AuthSettings::None => Ok(Self::None),
            AuthSettings::Silly { realm, service } => {
                printable(&realm)?;
                printable(&service)?;
                Ok(Self::Silly { realm, service })
            }
            AuthSettings::Htpasswd { realm, path } => {
                printable(&realm)?;
                let built = HtpasswdLogin::build(realm, path, options, clock);
                built.map(|built| Self::Htpasswd(Box::new(built)))
            }
            AuthSettings::Token(settings) => {
                TokenVerifier::build(*settings, clock).map(|built| Self::Token(Box::new(built)))
            }
        }
    }
}

/// The CNCF registry's test double for a token server: it accepts any non-empty header.
fn silly(realm: &str, service: &str, request: AuthRequest<'_>) -> Result<Granted, Denied> {
    if request
        .authorization
        .is_some_and(|header| !header.is_empty())
    {
        return Ok(Granted::new(
            Some("silly".to_owned()),
            Permissions::Everything,
        ));
    }
    let scope = challenge::silly_scope(request.wanted);
    let www_authenticate = challenge::bearer(realm, service, &scope, ChallengeReason::Missing);
    Err(request.challenge(www_authenticate, ChallengeReason::Missing))
}

/// Without credentials.
impl fmt::Debug for AuthRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthRequest")
            .field("wanted", self.wanted)
            .field("received_at", &self.received_at)
            .field("client", &self.client)
            .field("scheme", &self.scheme)
            .field("host", &self.host)
            .field("token_service", &self.token_service)
            .finish_non_exhaustive()
    }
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

#[cfg(test)]
mod tests;
