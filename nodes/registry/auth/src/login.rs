//! Users of an htpasswd file, who authenticate with their password, with an access token, or with a token that this
//! registry issued for one of them.
//!
//! Clients get tokens where rules allow anonymous access. After a challenge for a password a client needs one (docker's
//! classic image store gives up); after a challenge for a token, it can get an anonymous one.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use roadstead_config::OidcSettings;
use roadstead_util::Clock;

use crate::access::RequiredAccess;
use crate::access_rules::AccessRules;
use crate::access_token::{AccessToken, TokenScopes, access_token_id};
use crate::basic::{self, BasicCredentials, BasicHeader, after_scheme};
use crate::challenge;
use crate::credentials::{CredentialVerifier, Principal};
use crate::error::AuthBuildError;
use crate::granted::{Granted, LimitedPermissions, Permissions, UsedToken};
use crate::htpasswd::{HtpasswdUsers, LoginRefusal, StoredHash, User};
use crate::identity::{self, TokenIssuer, TokenSubject};
use crate::oidc::{OidcClient, OidcLogin};
use crate::options::{AuthOptions, TokenKey};
use crate::request::{AuthRequest, ChallengeReason, Denied};
use crate::rules::RuleBook;

/// The user name with which an access token's scope is asked. Any would do: the scope is one rule for all users.
const BEARER: &str = "bearer";

/// Separates the keys of sessions from those of clients' tokens. No realm has a control character, so none is equal.
const SESSION_PURPOSE: &str = "\nsession";

#[derive(Debug)]
pub(crate) struct HtpasswdLogin {
    realm: String,
    pub(crate) verifier: CredentialVerifier,
    pub(crate) rules: AccessRules,
    scopes: TokenScopes,
    /// Signs the sessions of browsers.
    pub(crate) sessions: TokenIssuer,
    oidc: Option<OidcClient>,
    /// Signs the bearer tokens of clients, while rules allow anonymous access.
    identities: TokenIssuer,
}

impl HtpasswdLogin {
    pub(crate) fn build(
        realm: String,
        path: PathBuf,
        options: AuthOptions,
        clock: Clock,
    ) -> Result<Self, AuthBuildError> {
        let provider = options.oidc.as_ref();
        let has_addresses = provider.is_some_and(OidcSettings::names_are_addresses);
        let rules = AccessRules::build(options.access.as_ref(), has_addresses);
        let rules = rules.map_err(AuthBuildError::Rules)?;
        let check = Arc::new(|password: &str, hash: &StoredHash| hash.fits(password));
        let users = HtpasswdUsers::open(path, options.verify, options.guesses, check)?;
        let keys = match options.token_keys {
            Some(keys) => keys,
            None => TokenKey::random()
                .map_err(|_none| AuthBuildError::NoRandomness)?
                .into(),
        };
        let sessions = format!("{realm}{SESSION_PURPOSE}");
        let sessions = TokenIssuer::new(keys.clone(), &sessions, Arc::clone(&clock));
        // Without rules, every user of the provider could do everything.
        let oidc = options.oidc.filter(|_| options.access.is_some());
        let oidc = oidc
            .map(|settings| OidcClient::build(settings, &keys, &realm, &clock))
            .transpose()?;
        Ok(Self {
            identities: TokenIssuer::new(keys, &realm, Arc::clone(&clock)),
            realm,
            verifier: CredentialVerifier {
                users,
                tokens: options.access_tokens,
                has_oidc: oidc.is_some(),
                clock,
            },
            oidc,
            rules,
            scopes: TokenScopes::new(),
            sessions: sessions.for_sessions(),
        })
    }

    pub(crate) async fn authorize(&self, request: AuthRequest<'_>) -> Result<Granted, Denied> {
        let bearer = self
            .identities()
            .zip(after_scheme(request.authorization, "bearer"));
        let (principal, has_token) = match bearer {
            Some((identities, token)) => (self.bearer(identities, token, request).await?, true),
            None => (self.basic(request).await?, false),
        };
        let Some(granted) = self.granted(principal) else {
            return Err(self.challenge(request, ChallengeReason::Missing));
        };
        let may = granted.may(request.wanted);
        match granted.user() {
            Some(_) if may => Ok(granted),
            Some(user) => Err(Denied::Forbidden {
                user: user.to_owned(),
                token: granted.used_token().cloned().map(Box::new),
                wanted: request.wanted.clone(),
            }),
            None if has_token && may => Ok(granted),
            None if has_token => Err(self.challenge(request, ChallengeReason::InsufficientScope)),
            // A request for no resource asks whether a login is needed.
            None if may && !request.wanted.is_nothing() => Ok(granted),
            None => Err(self.challenge(request, ChallengeReason::Missing)),
        }
    }

    pub(crate) fn oidc_login(&self) -> Option<OidcLogin<'_>> {
        Some(OidcLogin {
            client: self.oidc.as_ref()?,
            rules: &self.rules,
        })
    }

    /// The issuer of bearer tokens. `None` unless rules allow anonymous access: only then do clients get such tokens.
    pub(crate) fn identities(&self) -> Option<&TokenIssuer> {
        let rules = self.rules.now()?;
        rules.allows_anonymous().then_some(&self.identities)
    }

    /// The permissions of a client. `None` if anonymous clients have none.
    pub(crate) fn granted(&self, principal: Option<Principal>) -> Option<Granted> {
        let rules = self.rules.now();
        match principal {
            Some(Principal::AccessToken(token, _)) => Some(self.granted_to_token(&token, rules)),
            Some(Principal::External(identity)) => {
                let permissions = Permissions::Limited(LimitedPermissions {
                    rules,
                    scope: identity.rights,
                    bearers: identity.rules,
                    owner: None,
                    robot: None,
                    groups: Vec::new(),
                });
                Some(Granted::new(Some(identity.user), permissions))
            }
            Some(Principal::User(user)) => {
                let permissions = rules.map_or(Permissions::Everything, Permissions::Rules);
                Some(Granted::new(Some(user.name), permissions))
            }
            None => rules.map(|rules| Granted::new(None, Permissions::Rules(rules))),
        }
    }

    fn granted_to_token(&self, token: &AccessToken, rules: Option<Arc<RuleBook>>) -> Granted {
        if let Some(tokens) = &self.verifier.tokens {
            tokens.record_use(token);
        }

        let mut books = rules.iter();
        let has_lost_team = books.any(|book| book.namespaces.missing_for(&token.name).is_some());
        let permissions = Permissions::Limited(LimitedPermissions {
            rules,
            scope: self.scopes.of(token).filter(|_| !has_lost_team),
            bearers: vec![BEARER.to_owned()],
            owner: token.owner.clone(),
            robot: token.owner.is_none().then(|| token.user()),
            groups: token.groups.clone(),
        });
        Granted::new(Some(token.user()), permissions).by_token(UsedToken {
            name: token.name.clone(),
            id: token.id,
        })
    }

    /// The principal of Basic credentials, `None` for a request without them.
    async fn basic(&self, request: AuthRequest<'_>) -> Result<Option<Principal>, Denied> {
        match basic::parse(request.authorization) {
            BasicHeader::Nothing => Ok(None),
            BasicHeader::Malformed => Err(self.challenge(request, ChallengeReason::Malformed)),
            BasicHeader::Credentials(credentials) => {
                let as_of = request.as_of(self.identities.now());
                let checked = self.check(credentials, request.client, as_of).await;
                let wrong = |reason| self.challenge(request, reason);
                checked.map(Some).map_err(|refused| denied(refused, wrong))
            }
        }
    }

    /// Verifies a user name and a password, which may be a token.
    pub(crate) async fn check(
        &self,
        credentials: BasicCredentials,
        client: IpAddr,
        as_of: SystemTime,
    ) -> Result<Principal, LoginRefusal> {
        let identities = self.rules.identities();
        // A token that was read from a file often ends with a line break.
        let token = credentials.password.trim();
        if identities.accept(token) {
            let verified = self.verifier.identify(&identities, token, as_of);
            return verified.await;
        }
        self.verifier.check(credentials, client).await
    }

    /// The principal of a bearer token, `None` for an anonymous one.
    async fn bearer(
        &self,
        identities: &TokenIssuer,
        token: &[u8],
        request: AuthRequest<'_>,
    ) -> Result<Option<Principal>, Denied> {
        let invalid = |reason| match reason {
            ChallengeReason::Token(_) => self.challenge(request, reason),
            _ => self.challenge(request, ChallengeReason::InvalidToken),
        };
        let as_of = request.as_of(identities.now());
        let external = self.rules.identities();
        let verified = match str::from_utf8(token) {
            Ok(token) if external.accept(token) => {
                let verified = self.verifier.identify(&external, token, as_of).await;
                verified.map(Some)
            }
            _ => self.verify(identities, token, request.client, as_of).await,
        };
        verified.map_err(|refused| denied(refused, invalid))
    }

    /// The principal of a token that this registry issued, `None` for an anonymous one.
    pub(crate) async fn verify(
        &self,
        issuer: &TokenIssuer,
        token: &[u8],
        client: IpAddr,
        as_of: SystemTime,
    ) -> Result<Option<Principal>, LoginRefusal> {
        let claimed = identity::read(token).ok_or(LoginRefusal::Wrong)?;
        let is_valid = |stored: &[u8]| issuer.is_valid(&claimed, Some(stored), as_of);
        let principal = match &claimed.subject {
            TokenSubject::Anonymous => {
                let is_valid = issuer.is_valid(&claimed, None, as_of);
                return is_valid.then_some(None).ok_or(LoginRefusal::Wrong);
            }
            TokenSubject::User(name) => {
                let stored = self.verifier.users.stored(name).await;
                // The same work for an unknown user.
                let hash = stored.as_ref().map(|it| it.as_str().as_bytes());
                let is_valid = issuer.is_valid(&claimed, hash, as_of);
                let user = |hash| User {
                    name: name.clone(),
                    hash,
                };
                stored.filter(|_| is_valid).map(user).map(Principal::User)
            }
            TokenSubject::AccessToken(id) => {
                let found = self.verifier.access_token(*id, client).await?;
                let hash = found
                    .as_ref()
                    .and_then(|token| token.secret_hash().copied());
                self.of_token(found, hash.filter(|hash| is_valid(hash)))
                    .await?
            }
            TokenSubject::AccessTokenHash(hash) if is_valid(hash) => {
                let found = self
                    .verifier
                    .access_token(access_token_id(hash), client)
                    .await?;
                self.of_token(found, Some(*hash)).await?
            }
            TokenSubject::AccessTokenHash(_) | TokenSubject::Document(_) => None,
        };
        principal.map(Some).ok_or(LoginRefusal::Wrong)
    }

    async fn of_token(
        &self,
        token: Option<Arc<AccessToken>>,
        hash: Option<[u8; 32]>,
    ) -> Result<Option<Principal>, LoginRefusal> {
        let Some((token, hash)) = token.zip(hash).filter(|(token, hash)| token.matches(hash))
        else {
            return Ok(None);
        };
        self.verifier.check_state(&token).await?;
        Ok(Some(Principal::AccessToken(token, hash)))
    }

    /// Asks for a token if the client can get one here, otherwise for a password. Never for both: docker answers each challenge,
    /// and has no password for the second.
    pub(crate) fn challenge(&self, request: AuthRequest<'_>, reason: ChallengeReason) -> Denied {
        let header = match (self.identities(), request.token_service) {
            (Some(_), Some(url)) => {
                challenge::bearer(url, &self.realm, &request.wanted.scope(), reason)
            }
            _ => challenge::basic(&self.realm),
        };
        request.challenge(header, reason)
    }

    pub(crate) fn ask_for_password(&self, reason: ChallengeReason) -> Denied {
        Denied::Challenge {
            www_authenticate: challenge::basic(&self.realm),
            wanted: RequiredAccess::nothing(),
            reason,
        }
    }
}

pub(crate) fn denied(
    refused: LoginRefusal,
    challenge: impl FnOnce(ChallengeReason) -> Denied,
) -> Denied {
    match refused {
        LoginRefusal::Wrong => challenge(ChallengeReason::WrongCredentials),
        LoginRefusal::Token(refused) => challenge(ChallengeReason::Token(refused)),
        LoginRefusal::TooOften { retry_after } => Denied::Throttled { retry_after },
        LoginRefusal::Unavailable(reason) => Denied::Unavailable(reason),
    }
}

#[cfg(test)]
mod tests;
