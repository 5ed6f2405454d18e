//! Sessions of browsers: after a login with a password, a token that this registry signs takes the password's place.
//!
//! No session is stored, so every node with the same keys accepts it. Like the tokens for clients, it ends with a new
//! password or the removal of the user. `roadstead-tokens` records the sessions that were ended before they expire.

use std::net::IpAddr;
use std::time::{Duration, UNIX_EPOCH};

use sha2::{Digest as _, Sha256};

use crate::basic::BasicCredentials;
use crate::credentials::Principal;
use crate::granted::Granted;
use crate::identity::{self, IssuedToken, SESSION_LIFETIME};
use crate::login::{self, HtpasswdLogin};
use crate::request::{ChallengeReason, Denied};

/// Sessions for the users of this registry.
#[derive(Debug, Clone, Copy)]
pub struct Sessions<'a> {
    pub(crate) htpasswd: &'a HtpasswdLogin,
}

/// Identifies a session without revealing its cookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionStamp {
    pub id: u128,
    /// In seconds since 1970.
    pub expires: u64,
}

impl SessionStamp {
    /// Verifies nothing: [`Sessions::resume`] does.
    pub fn of(session: &str) -> Option<Self> {
        let token = identity::read(session.as_bytes())?;
        Some(Self {
            id: u128::from_be_bytes(*Sha256::digest(&token.bytes).first_chunk()?),
            expires: token.expires(),
        })
    }
}

impl Sessions<'_> {
    /// Begins a session. The limits on wrong passwords apply.
    pub async fn open(
        &self,
        user: &str,
        password: &str,
        client: IpAddr,
    ) -> Result<IssuedToken, Denied> {
        let credentials = BasicCredentials::new(user, password);
        let checked = self.htpasswd.verifier.check(credentials, client).await;
        let wrong = |reason| self.htpasswd.ask_for_password(reason);
        let principal = checked.map_err(|refused| login::denied(refused, wrong))?;
        let issuer = &self.htpasswd.sessions;
        match &principal {
            Principal::User(user) => Ok(issuer.issue(Some((&user.name, &user.hash)))),
            Principal::AccessToken(token, hash) => Ok(issuer.issue_for_access_token(token, hash)),
            Principal::External(_) => Err(wrong(ChallengeReason::WrongCredentials)),
        }
    }

    /// The user of a session with their permissions, unless it has ended.
    pub async fn resume(&self, session: &str, client: IpAddr) -> Option<Granted> {
        let (login, issuer) = (self.htpasswd, &self.htpasswd.sessions);
        if let Some(granted) = login.oidc_login().and_then(|oidc| oidc.resume(session)) {
            return Some(granted);
        }
        let (token, now) = (session.as_bytes(), issuer.now());
        let verified = login.verify(issuer, token, client, now).await;
        let principal = verified.ok().flatten()?;
        // The user may have come back with the same password hash.
        if let Principal::User(user) = &principal {
            let accounts = self.htpasswd.verifier.users.file.current().await;
            let expires = Duration::from_secs(SessionStamp::of(session)?.expires);
            // The session knows only the second in which it began.
            let began_by =
                UNIX_EPOCH + (expires + Duration::from_secs(1)).saturating_sub(SESSION_LIFETIME);
            if accounts.removed_at(&user.name) >= Some(began_by) {
                return None;
            }
        }
        self.htpasswd.granted(Some(principal))
    }
}

#[cfg(test)]
mod tests;
