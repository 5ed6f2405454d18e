//! The login of browsers at an OIDC provider: the authorization code flow (OIDC Core 1.0, section 3.1) with PKCE
//! (RFC 7636).
//!
//! The browser keeps the pending login and the session in signed cookies, so every node can take every step.

mod error;
mod provider;
mod user;

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use roadstead_config::OidcSettings;
use roadstead_util::{Clock, random_bytes};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::access_rules::AccessRules;
use crate::error::AuthBuildError;
use crate::granted::{Granted, Permissions};
use crate::identity::{IssuedToken, SESSION_LIFETIME, TokenIssuer};
use crate::options::TokenKeys;
use crate::token::{IdTokenVerifier, find_claim, quoted_list};
pub use error::OidcError;
use provider::{Provider, Tokens};
pub use user::OidcUser;
use user::UserClaims;

/// The time that a user has at the provider: enough to find a password and a second factor.
const LOGIN_WITHIN: Duration = Duration::from_mins(15);

/// Browsers drop cookies above 4096 bytes, and nginx refuses response headers above that in all.
const SESSION_BYTES: usize = 3000;

/// This registry as a client of the provider.
#[derive(Debug)]
pub(crate) struct OidcClient {
    provider: Provider,
    pub(crate) id_tokens: IdTokenVerifier,
    pending: TokenIssuer,
    sessions: TokenIssuer,
}

/// The steps of a login at the provider.
#[derive(Debug, Clone, Copy)]
pub struct OidcLogin<'a> {
    pub(crate) client: &'a OidcClient,
    pub(crate) rules: &'a AccessRules,
}

/// The beginning of a login.
#[derive(Debug)]
pub struct OidcRedirect {
    /// The provider's page.
    pub url: String,
    /// The cookie that binds the login to this browser.
    pub pending: IssuedToken,
    /// Comes back with the browser, and tells this login from others that it has begun.
    pub state: String,
}

/// A login that the provider has confirmed.
#[derive(Debug)]
pub struct FinishedLogin {
    /// With all groups that the provider sent.
    pub user: OidcUser,
    /// The page to show next, as it was passed to [`OidcLogin::begin`].
    pub then: String,
    groups: GroupsAnswer,
}

#[derive(Debug)]
enum GroupsAnswer {
    /// With a description for the log.
    Known(String),
    /// No rule names a group, and the ID token has none.
    NotNeeded,
    Unknown(OidcError),
}

impl FinishedLogin {
    /// Whether the list of groups is complete, so that a missing group proves that the user has left it.
    pub fn has_all_groups(&self) -> bool {
        matches!(self.groups, GroupsAnswer::Known(_))
    }

    /// Why the login lacks groups that rules may name.
    pub fn groups_failure(&self) -> Option<&OidcError> {
        match &self.groups {
            GroupsAnswer::Unknown(error) => Some(error),
            GroupsAnswer::Known(_) | GroupsAnswer::NotNeeded => None,
        }
    }
}

/// The request with which the browser returns. Missing values are empty.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "holds secrets")]
pub struct OidcCallback<'a> {
    /// The cookies of each [`OidcRedirect`] that the browser has.
    pub pending: &'a [&'a str],
    pub state: &'a str,
    pub code: &'a str,
    pub issuer: &'a str,
    pub error: &'a str,
}

#[derive(Serialize, Deserialize)]
struct PendingLogin {
    state: String,
    nonce: String,
    verifier: String,
    redirect_uri: String,
    then: String,
}

impl OidcClient {
    pub(crate) fn build(
        settings: OidcSettings,
        keys: &TokenKeys,
        realm: &str,
        clock: &Clock,
    ) -> Result<Self, AuthBuildError> {
        let provider = Provider::new(settings)?;
        let (issuer, client_id) = (
            provider.settings.issuer.as_str(),
            &provider.settings.client_id,
        );
        let signer = |purpose: &str, lifetime| {
            let realm = format!("{realm}\n{purpose}\n{issuer}\n{client_id}");
            TokenIssuer::new(keys.clone(), &realm, Arc::clone(clock)).lasting(lifetime)
        };
        Ok(Self {
            id_tokens: IdTokenVerifier::new(
                issuer,
                client_id,
                provider.discovery.clone(),
                provider.client.clone(),
            ),
            pending: signer("oidc login", LOGIN_WITHIN),
            sessions: signer("oidc session", SESSION_LIFETIME).for_sessions(),
            provider,
        })
    }
}

impl OidcLogin<'_> {
    /// Begins a login, from which the browser returns to `redirect_uri`. [`Self::finish`] returns `then`.
    pub async fn begin(
        &self,
        redirect_uri: String,
        then: String,
    ) -> Result<OidcRedirect, OidcError> {
        let login = PendingLogin {
            state: random()?,
            nonce: random()?,
            verifier: random()?,
            redirect_uri,
            then,
        };
        Ok(OidcRedirect {
            url: self.client.provider.authorization_url(&login).await?,
            // Every visitor gets this cookie, so its signature must not allow guesses at the client secret.
            pending: self.client.pending.issue_document(&login, b""),
            state: login.state,
        })
    }

    /// Asks the provider for the user who has returned.
    pub async fn finish(&self, callback: OidcCallback<'_>) -> Result<FinishedLogin, OidcError> {
        let OidcClient {
            provider,
            id_tokens,
            pending,
            ..
        } = self.client;
        let is_same = |login: &PendingLogin| {
            verify_slices_are_equal(login.state.as_bytes(), callback.state.as_bytes()).is_ok()
        };
        let mut logins = callback
            .pending
            .iter()
            .filter_map(|cookie| pending.document(cookie, b""));
        let login = logins.find(is_same).ok_or(OidcError::NotPending)?;
        if !callback.error.is_empty() {
            return Err(OidcError::Declined(error::known_code(callback.error)));
        }
        let tokens = provider.redeem(callback, &login).await?;
        let claims = id_tokens.verify(&tokens.id_token, &login.nonce, pending.now());
        let (user, groups) = self.identify(claims.await?, &tokens).await?;
        Ok(FinishedLogin {
            user,
            then: login.then,
            groups,
        })
    }

    /// Providers may leave claims to their userinfo endpoint (OIDC Core 1.0, section 5.4). Only the name is required.
    async fn identify(
        &self,
        mut claims: UserClaims,
        tokens: &Tokens,
    ) -> Result<(OidcUser, GroupsAnswer), OidcError> {
        let provider = &self.client.provider;
        let (settings, claim) = (&provider.settings, &provider.settings.groups_claim);
        let needs_groups = self.rules.now().is_some_and(|rules| rules.names_groups());
        let no_name = OidcUser::named(&claims, settings).err();
        let lacks_groups = needs_groups && find_claim(&claims, claim).is_none();
        let asks = settings.asks_user_info && (no_name.is_some() || lacks_groups);
        let mut failure = None;
        if asks {
            let info = provider.user_info(tokens).await;
            let merged =
                info.and_then(|info| info.map_or(Ok(()), |info| user::merge(&mut claims, info)));
            failure = match (merged, no_name) {
                (Err(OidcError::Provider { endpoint, reason }), Some(no_name)) => {
                    let reason = format!("{reason}. The ID token is not enough: {no_name}");
                    return Err(OidcError::Provider { endpoint, reason });
                }
                (Err(error), Some(_)) => return Err(error),
                (merged, _) => merged.err(),
            };
        }
        let mut user = OidcUser::named(&claims, settings)?;
        let groups = match (user::groups(&claims, claim), failure) {
            (Ok(Some(groups)), _) => {
                user.groups = groups;
                GroupsAnswer::Known(format!(
                    "the provider sent the groups: {}",
                    quoted_list(user.groups.iter())
                ))
            }
            _ if !needs_groups => GroupsAnswer::NotNeeded,
            (Err(error), _) | (Ok(None), Some(error)) => GroupsAnswer::Unknown(error),
            (Ok(None), None) => GroupsAnswer::Known(format!(
                "the provider sent no claim {claim:?}, only {}",
                quoted_list(claims.keys())
            )),
        };
        Ok((user, groups))
    }

    /// Begins a session, if a rule names the user or a group of theirs.
    pub fn open_session(&self, login: &FinishedLogin) -> Result<IssuedToken, OidcError> {
        let (mut user, rules) = (login.user.clone(), self.rules.now());
        let Some(rules) = rules.as_ref().filter(|rules| rules.names(user.subject())) else {
            let sent = match &login.groups {
                GroupsAnswer::Known(sent) => sent.clone(),
                GroupsAnswer::NotNeeded => "no rule names any group".to_owned(),
                GroupsAnswer::Unknown(error) => return Err(error.clone()),
            };
            return Err(OidcError::NoRule {
                sent,
                similar: rules.and_then(|rules| rules.similar_to(user.subject()).cloned()),
                user: user.name,
            });
        };
        user.groups.retain(|group| rules.names_group(group));
        let session = self.client.sessions.issue_document(&user, self.secret());
        if session.token.len() > SESSION_BYTES {
            return Err(OidcError::TooManyGroups(user.name));
        }
        Ok(session)
    }

    /// The user of a session with their permissions, while a rule names them.
    pub(crate) fn resume(&self, session: &str) -> Option<Granted> {
        let user: OidcUser = self.client.sessions.document(session, self.secret())?;
        let rules = self
            .rules
            .now()
            .filter(|rules| rules.names(user.subject()))?;
        Some(
            Granted::new(Some(user.name), Permissions::Rules(rules))
                .of_provider(user.groups, user.label),
        )
    }

    /// The signature of a session covers it, so that `http.secret` alone forges none.
    fn secret(&self) -> &[u8] {
        self.client
            .provider
            .settings
            .client_secret
            .expose()
            .as_bytes()
    }
}

impl PendingLogin {
    /// The method `S256` (RFC 7636, section 4.2).
    fn challenge(&self) -> String {
        URL_SAFE_NO_PAD.encode(Sha256::digest(&self.verifier))
    }
}

/// 256 bits, as RFC 7636 recommends for a verifier.
fn random() -> Result<String, OidcError> {
    let bytes = random_bytes::<32>().map_err(|_none| OidcError::NoRandomness)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

#[cfg(test)]
mod tests;
