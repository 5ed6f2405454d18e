//! Verifies the user name and password of a request. The password may be an access token.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use roadstead_config::OIDC_PREFIX;
use roadstead_util::Clock;

use crate::access_token::{
    AccessToken, AccessTokenSecret, AccessTokenStore, TokenState, access_token_id,
};
use crate::basic::BasicCredentials;
use crate::htpasswd::{HtpasswdUsers, LoginRefusal, User, shown_user};
use crate::request::{AuthUnavailable, RefusedToken};
use crate::token::{ClaimsMistake, ExternalIdentity, IdentityRules, TokenRefusal};

/// The value of the field `audit`.
const LOGIN_REFUSED: &str = "login-refused";

/// The identity of a client that is logged in.
#[derive(Debug, Clone)]
pub(crate) enum Principal {
    User(User),
    /// With the hash of the secret that the client has shown.
    AccessToken(Arc<AccessToken>, [u8; 32]),
    /// A client with an identity token of another service.
    External(ExternalIdentity),
}

#[derive(Debug)]
pub(crate) struct CredentialVerifier {
    pub(crate) users: HtpasswdUsers,
    pub(crate) tokens: Option<Arc<dyn AccessTokenStore>>,
    pub(crate) has_oidc: bool,
    pub(crate) clock: Clock,
}

impl CredentialVerifier {
    /// A token identifies itself, so the user name beside it is ignored.
    pub(crate) async fn check(
        &self,
        credentials: BasicCredentials,
        client: IpAddr,
    ) -> Result<Principal, LoginRefusal> {
        let secret = AccessTokenSecret::parse(&credentials.password);
        let Some(secret) = secret.filter(|_| self.tokens.is_some()) else {
            let name = shown_user(&credentials.user);
            let checked = self.users.check(credentials, client).await;
            if let Err(LoginRefusal::Wrong | LoginRefusal::TooOften { .. }) = checked {
                tracing::warn!(
                    audit = LOGIN_REFUSED,
                    user = name,
                    "login refused: wrong user or password"
                );
            }
            return checked.map(Principal::User);
        };
        let hash = secret.hash();
        let found = self.access_token(access_token_id(&hash), client).await?;
        let refused = if let Some(token) = found.filter(|token| token.matches(&hash)) {
            match self.check_state(&token).await {
                Ok(()) => return Ok(Principal::AccessToken(token, hash)),
                Err(ended) => ended,
            }
        } else {
            let (user, unknown) = (shown_user(&credentials.user), RefusedToken::Unknown);
            tracing::warn!(audit = LOGIN_REFUSED, user, "login refused: {unknown}");
            LoginRefusal::Token(unknown)
        };
        self.users.delay().await;
        Err(refused)
    }

    /// Verifies an identity token of another service.
    pub(crate) async fn identify(
        &self,
        identities: &IdentityRules,
        token: &str,
        as_of: SystemTime,
    ) -> Result<Principal, LoginRefusal> {
        match identities.verify(token, as_of).await {
            Ok(identity) => Ok(Principal::External(identity)),
            Err(TokenRefusal::NoKeys) => Err(LoginRefusal::Unavailable(AuthUnavailable::NoKeys)),
            Err(refused) => {
                tracing::warn!(
                    audit = LOGIN_REFUSED,
                    "login refused: the identity token cannot be used: {refused}"
                );
                self.users.delay().await;
                Err(LoginRefusal::Token(match refused {
                    TokenRefusal::Claims(ClaimsMistake::Expired) => RefusedToken::IdentityExpired,
                    TokenRefusal::Claims(ClaimsMistake::NotYet) => RefusedToken::NotYet,
                    TokenRefusal::Audience(_) => RefusedToken::Audience,
                    TokenRefusal::NoRule { .. } => RefusedToken::NoRule,
                    _ => RefusedToken::Untrusted,
                }))
            }
        }
    }

    /// The token with this id, even if it is expired or revoked. An unknown id is looked up in the metadata service; these
    /// lookups have the rate limit of wrong passwords.
    pub(crate) async fn access_token(
        &self,
        id: [u8; 16],
        client: IpAddr,
    ) -> Result<Option<Arc<AccessToken>>, LoginRefusal> {
        let Some(tokens) = &self.tokens else {
            return Ok(None);
        };
        if let Some(known) = tokens.get(id)? {
            return Ok(Some(known));
        }
        let give_back = self.users.admit(client, &id)?;
        let refreshed = tokens.refresh().await;
        let found = refreshed.and_then(|()| tokens.get(id));
        // Only an unknown token counts as a wrong password.
        if !matches!(found, Ok(None)) {
            give_back();
        }
        Ok(found?)
    }

    /// Checks that the token is valid, and its owner still a user. Logs the reason if not.
    pub(crate) async fn check_state(&self, token: &AccessToken) -> Result<(), LoginRefusal> {
        let refused = match token.state((self.clock)()) {
            TokenState::Expired => RefusedToken::Expired,
            TokenState::Revoked => RefusedToken::Revoked,
            TokenState::Valid => match &token.owner {
                Some(owner) if owner.starts_with(OIDC_PREFIX) => {
                    if self.has_oidc {
                        return Ok(());
                    }
                    RefusedToken::NoProvider
                }
                Some(owner) if !self.is_of_owner(token, owner).await => RefusedToken::OwnerRemoved,
                _ => return Ok(()),
            },
        };
        tracing::warn!(
            audit = LOGIN_REFUSED,
            user = token.user(),
            token = token.name,
            auth.token.id = roadstead_util::hex(&token.id),
            "login refused: {refused}"
        );
        Err(LoginRefusal::Token(refused))
    }

    async fn is_of_owner(&self, token: &AccessToken, owner: &str) -> bool {
        let accounts = self.users.file.current().await;
        let tokens = self.tokens.as_ref();
        tokens.is_some_and(|tokens| tokens.is_of_owner(token, &accounts)) && accounts.lists(owner)
    }
}

#[cfg(test)]
mod tests;
