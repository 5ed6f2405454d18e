//! The login for the registry: a password, an identity token, or what a credential helper says.

mod helper;

use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_config::{MirrorCredentials, Secret};
use tokio::time::Instant;

/// A helper is asked again after a refusal only if its credentials are older: a registry also refuses what the login may
/// not read.
const RENEW_AFTER: Duration = Duration::from_mins(1);

/// Credentials for a token server or a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Credentials {
    Password {
        username: String,
        password: Secret,
    },
    /// Exchanged for tokens by `OAuth2`.
    IdentityToken(Secret),
}

/// The source of the credentials.
#[derive(Debug)]
pub(crate) enum Login {
    /// The registry is asked without credentials.
    None,
    Fixed(Credentials),
    Helper(CredentialHelper),
}

/// A program with the protocol of Docker's credential helpers.
#[derive(Debug)]
pub(crate) struct CredentialHelper {
    command: PathBuf,
    /// How long a response is used. `None`: until it is refused; zero: for one request.
    lifetime: Option<Duration>,
    last: Mutex<Option<HelperResponse>>,
    /// Held while the program runs, so that it runs once for all requests that wait.
    running: tokio::sync::Mutex<()>,
}

#[derive(Clone, Debug)]
struct HelperResponse {
    /// `None`: the helper has none, and the registry is asked without.
    credentials: Option<Credentials>,
    received_at: Instant,
}

impl Login {
    pub(crate) fn new(settings: &MirrorCredentials) -> Self {
        match settings {
            MirrorCredentials::Anonymous => Self::None,
            MirrorCredentials::Password { username, password } => {
                Self::Fixed(Credentials::Password {
                    username: username.clone(),
                    password: password.clone(),
                })
            }
            MirrorCredentials::IdentityToken(token) => {
                Self::Fixed(Credentials::IdentityToken(token.clone()))
            }
            MirrorCredentials::Exec { command, lifetime } => Self::Helper(CredentialHelper {
                command: command.clone(),
                lifetime: *lifetime,
                last: Mutex::new(None),
                running: tokio::sync::Mutex::new(()),
            }),
        }
    }

    /// The credentials for this server, `host` or `host:port`. `None`: there are none. An error is a helper's.
    pub(crate) async fn credentials(&self, server: &str) -> Result<Option<Credentials>, String> {
        match self {
            Self::None => Ok(None),
            Self::Fixed(credentials) => Ok(Some(credentials.clone())),
            Self::Helper(helper) => helper.credentials(server).await,
        }
    }

    /// Forgets refused credentials that may have expired, so that a helper is asked again.
    pub(crate) fn forget_if_old(&self) {
        if let Self::Helper(helper) = self {
            helper.forget_if_old();
        }
    }

    /// The end of the credentials' lifetime. `None`: they are used until they are refused.
    pub(crate) fn expires_at(&self) -> Option<Instant> {
        match self {
            Self::None | Self::Fixed(_) => None,
            Self::Helper(helper) => helper.expires_at(),
        }
    }
}

impl CredentialHelper {
    async fn credentials(&self, server: &str) -> Result<Option<Credentials>, String> {
        if self.lifetime.is_some_and(|lifetime| lifetime.is_zero()) {
            return helper::run(&self.command, server).await;
        }
        let _running = self.running.lock().await;
        if let Some(known) = self.known() {
            return Ok(known.credentials);
        }
        let credentials = helper::run(&self.command, server).await?;
        let mut last = self.last.lock();
        *last = Some(HelperResponse {
            credentials: credentials.clone(),
            received_at: Instant::now(),
        });
        Ok(credentials)
    }

    fn known(&self) -> Option<HelperResponse> {
        let last = self.last.lock();
        let is_valid = |response: &&HelperResponse| {
            self.lifetime
                .is_none_or(|lifetime| response.received_at.elapsed() < lifetime)
        };
        last.as_ref().filter(is_valid).cloned()
    }

    fn expires_at(&self) -> Option<Instant> {
        let lifetime = self.lifetime?;
        let last = self.last.lock();
        let received_at = last.as_ref().map(|response| response.received_at);
        Some(received_at.unwrap_or_else(Instant::now) + lifetime)
    }

    fn forget_if_old(&self) {
        let mut last = self.last.lock();
        let is_old = |response: &mut HelperResponse| response.received_at.elapsed() >= RENEW_AFTER;
        last.take_if(is_old);
    }
}
