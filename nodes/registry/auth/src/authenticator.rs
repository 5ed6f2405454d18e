//! Authorizes requests: from their credentials to a user, and from the user to permissions.

use roadstead_config::AuthSettings;
use roadstead_util::{Clock, Problems, system_clock};

use crate::access_rules::AccessRules;
use crate::challenge;
use crate::error::AuthBuildError;
use crate::granted::{Granted, Permissions};
use crate::htpasswd::AccountSource;
use crate::login::HtpasswdLogin;
use crate::oidc::OidcLogin;
use crate::options::AuthOptions;
use crate::request::{AuthRequest, ChallengeReason, Denied};
use crate::session::Sessions;
use crate::token::TokenVerifier;
use crate::token_service::TokenService;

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

impl Authenticator {
    /// Reads the configured files. Needs a tokio runtime.
    pub async fn build(options: AuthOptions) -> Result<Self, AuthBuildError> {
        Self::build_at(options, system_clock()).await
    }

    /// The same, with another clock for the validity of tokens and certificates.
    pub async fn build_at(options: AuthOptions, clock: Clock) -> Result<Self, AuthBuildError> {
        let problems = Problems::current();
        let build = || AuthScheme::build(options, clock);
        let built = tokio::task::spawn_blocking(|| problems.in_scope(build));
        match built.await {
            Ok(kind) => kind.map(Self),
            Err(_cancelled) => Err(AuthBuildError::Stopping),
        }
    }

    /// Reads the files and key sets that logins need, so that a failure is a problem before a client meets it.
    pub async fn check_sources(&self) {
        match &self.0 {
            AuthScheme::None | AuthScheme::Silly { .. } => {}
            AuthScheme::Token(token) => token.check_keys().await,
            AuthScheme::Htpasswd(htpasswd) => {
                htpasswd.verifier.users.file.current().await;
                htpasswd.rules.identities().check_keys().await;
                if let Some(oidc) = htpasswd.oidc_login() {
                    oidc.client.id_tokens.check_keys().await;
                }
            }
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
        let htpasswd = self.htpasswd()?;
        Some(TokenService {
            htpasswd,
            identities: htpasswd.identities()?,
        })
    }

    /// The htpasswd file, if the registry has one.
    pub fn accounts(&self) -> Option<AccountSource> {
        Some(self.htpasswd()?.verifier.users.file.clone())
    }

    /// `None` if the registry has no users with passwords.
    pub fn sessions(&self) -> Option<Sessions<'_>> {
        let htpasswd = self.htpasswd()?;
        Some(Sessions { htpasswd })
    }

    /// The permissions of a visitor without a login. `None` if everything needs one.
    pub fn anonymous(&self) -> Option<Granted> {
        if self.is_open() {
            return Some(Granted::new(None, Permissions::Everything));
        }
        let htpasswd = self.htpasswd()?;
        let rules = htpasswd.rules.now()?;
        rules.allows_anonymous().then(|| htpasswd.granted(None))?
    }

    /// `None` without `ui.oidc`.
    pub fn oidc(&self) -> Option<OidcLogin<'_>> {
        self.htpasswd()?.oidc_login()
    }

    /// The login of this registry's own users.
    fn htpasswd(&self) -> Option<&HtpasswdLogin> {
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
    if !request.authorization.unwrap_or_default().is_empty() {
        let user = Some("silly".to_owned());
        return Ok(Granted::new(user, Permissions::Everything));
    }
    let scope = challenge::silly_scope(request.wanted);
    let www_authenticate = challenge::bearer(realm, service, &scope, ChallengeReason::Missing);
    Err(request.challenge(www_authenticate, ChallengeReason::Missing))
}

#[cfg(test)]
mod tests;
