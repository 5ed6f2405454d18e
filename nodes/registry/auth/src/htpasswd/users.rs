//! Verifies users and their passwords.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::accounts::AccountSource;
use super::create;
use super::limiter::{ClientNetwork, CredentialFingerprint, Limiter};
use super::limits::{GuessLimits, VerifyLimits};
use super::password::Hash;
use super::verifier::{FingerprintKey, PasswordCheck, Verification, VerificationOutcome, Verifier};
use crate::basic::BasicCredentials;
use crate::error::AuthBuildError;
use crate::request::{AuthUnavailable, RefusedToken};

/// The users of an htpasswd file.
#[derive(Debug)]
pub(crate) struct HtpasswdUsers {
    pub(crate) file: AccountSource,
    secret: FingerprintKey,
    verifier: Verifier,
    limiter: Arc<Limiter>,
    guesses: GuessLimits,
}

/// An authenticated user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: String,
    /// The hash that the password matched. The file may have another one by now.
    pub(crate) hash: Hash,
}

/// Why credentials are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginRefusal {
    Wrong,
    Token(RefusedToken),
    /// Too many wrong attempts. The password was not verified.
    TooOften {
        retry_after: Duration,
    },
    Unavailable(AuthUnavailable),
}

/// Too many passwords wait for verification.
pub(super) const BUSY: LoginRefusal = LoginRefusal::Unavailable(AuthUnavailable::Busy);

impl HtpasswdUsers {
    pub(crate) fn open(
        path: PathBuf,
        verify: VerifyLimits,
        guesses: GuessLimits,
        check: PasswordCheck,
    ) -> Result<Self, AuthBuildError> {
        create::if_missing(&path)?;
        Ok(Self {
            file: AccountSource::watch(path)?,
            secret: FingerprintKey::new().map_err(|_none| AuthBuildError::NoRandomness)?,
            verifier: Verifier::new(verify, check),
            limiter: Arc::new(Limiter::new(guesses)),
            guesses,
        })
    }

    /// Verifies a user's credentials. Unknown users take as long as known ones.
    pub(crate) async fn check(
        &self,
        credentials: BasicCredentials,
        client: IpAddr,
    ) -> Result<User, LoginRefusal> {
        let client = ClientNetwork::from(client);
        let name = credentials.user.clone();
        let user = self.secret.fingerprint(&[&name]);
        let task = self.task(credentials, client, user).await;
        let (fingerprint, hash) = (task.fingerprint, task.hash.clone());
        let admit = || self.limiter.take(client, user).map_err(too_often);
        let right = match self.verifier.ask(task, admit)? {
            VerificationOutcome::Right => true,
            VerificationOutcome::Wrong => {
                let repeat = self.limiter.repeat(client, fingerprint);
                repeat.map_err(too_often)?;
                false
            }
            VerificationOutcome::Pending(pending) => pending.wait().await.flatten().ok_or(BUSY)?,
        };
        if right {
            return Ok(User { name, hash });
        }
        self.delay().await;
        Err(LoginRefusal::Wrong)
    }

    /// Counts an attempt with another credential than a password, identified by `id`. Call the result if the credential
    /// was right: then the attempt does not count.
    pub(crate) fn admit(&self, client: IpAddr, id: &[u8]) -> Result<impl FnOnce(), LoginRefusal> {
        let client = ClientNetwork::from(client);
        let credential = Sha256::digest(id).into();
        let admitted = self.limiter.take(client, credential);
        admitted.map_err(too_often)?;
        Ok(move || self.limiter.give_back(client, credential))
    }

    /// Delays the answer to wrong credentials.
    pub(crate) async fn delay(&self) {
        tokio::time::sleep(self.guesses.delay).await;
    }

    /// The current hash of a user's password.
    pub(crate) async fn stored(&self, user: &str) -> Option<Hash> {
        self.file.0.current().await.get(user).cloned()
    }

    async fn task(
        &self,
        credentials: BasicCredentials,
        client: ClientNetwork,
        user: CredentialFingerprint,
    ) -> Verification {
        let file = self.file.0.current().await;
        let [a, b, c, d, ..] = user;
        let dummy = || file.dummy(u32::from_le_bytes([a, b, c, d]) as usize);
        let found = file.get(&credentials.user).cloned();
        let is_user = found.is_some();
        let hash: Hash = found.unwrap_or_else(dummy);
        let limiter = Arc::clone(&self.limiter);
        Verification {
            // The fingerprint includes the stored hash, so that remembered credentials become invalid with a new password.
            fingerprint: self.secret.fingerprint(&[
                &credentials.user,
                &credentials.password,
                hash.as_str(),
            ]),
            credentials,
            hash,
            is_user,
            on_right: Box::new(move || limiter.give_back(client, user)),
        }
    }
}

fn too_often(retry_after: Duration) -> LoginRefusal {
    LoginRefusal::TooOften { retry_after }
}

#[cfg(test)]
mod tests;
