//! The login for the registry: a password, an identity token, or what a credential helper says.

pub(crate) mod docker;
mod helper;

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::HeaderValue;
use parking_lot::Mutex;
use roadstead_config::{MirrorCredentials, Secret, SecretSource};
use roadstead_http_client::read_secret;
use tokio::time::Instant;

/// A helper is asked again after a refusal only if its credentials are older: a registry also refuses what the login may
/// not read.
const RENEW_AFTER: Duration = Duration::from_mins(1);

/// The header `Authorization` for a user and a password.
pub fn basic_login(username: &str, password: &str) -> HeaderValue {
    let encoded = BASE64_STANDARD.encode(format!("{username}:{password}"));
    let mut value = HeaderValue::try_from(format!("Basic {encoded}"))
        .unwrap_or(HeaderValue::from_static("Basic Og=="));
    value.set_sensitive(true);
    value
}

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
pub(crate) struct Login {
    settings: Mutex<MirrorCredentials>,
    last: Mutex<Option<HelperResponse>>,
    /// Held while a helper runs, so that it runs once for all requests that wait.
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
        Self {
            settings: Mutex::new(settings.clone()),
            last: Mutex::default(),
            running: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn replace(&self, settings: &MirrorCredentials) {
        *self.settings.lock() = settings.clone();
        *self.last.lock() = None;
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        *self.settings.lock() == MirrorCredentials::Anonymous
    }

    /// The credentials for this server, `host` or `host:port`. `None`: there are none. An error is that of a helper or of a file.
    pub(crate) async fn credentials(&self, server: &str) -> Result<Option<Credentials>, String> {
        let settings = self.settings.lock().clone();
        Ok(match &settings {
            MirrorCredentials::Anonymous => None,
            MirrorCredentials::Password { username, password } => Some(Credentials::Password {
                username: username.clone(),
                password: match password {
                    SecretSource::Written(password) => password.clone(),
                    SecretSource::File(path) => read_secret(path).await?.into(),
                },
            }),
            MirrorCredentials::IdentityToken(it) => Some(Credentials::IdentityToken(it.clone())),
            MirrorCredentials::Exec { command, .. } => self.ask(command, server).await?,
        })
    }

    /// Asks a program with the protocol of Docker's credential helpers, unless its last response is still valid.
    async fn ask(&self, command: &Path, server: &str) -> Result<Option<Credentials>, String> {
        if self.lifetime() == Some(Duration::ZERO) {
            return helper::run(command, server).await;
        }
        let _running = self.running.lock().await;
        let lifetime = self.lifetime().unwrap_or(Duration::MAX);
        let last = self.last.lock().clone();
        if let Some(known) = last.filter(|it| it.received_at.elapsed() < lifetime) {
            return Ok(known.credentials);
        }
        let credentials = helper::run(command, server).await?;
        *self.last.lock() = Some(HelperResponse {
            credentials: credentials.clone(),
            received_at: Instant::now(),
        });
        Ok(credentials)
    }

    /// How long a helper's response is used. `None`: until it is refused; zero: for one request.
    fn lifetime(&self) -> Option<Duration> {
        match *self.settings.lock() {
            MirrorCredentials::Exec { lifetime, .. } => lifetime,
            _ => None,
        }
    }

    /// Forgets refused credentials that may have expired, so that a helper is asked again.
    pub(crate) fn forget_if_old(&self) {
        let is_old = |response: &mut HelperResponse| response.received_at.elapsed() >= RENEW_AFTER;
        self.last.lock().take_if(is_old);
    }

    /// The end of the credentials' lifetime. `None`: they are used until they are refused.
    pub(crate) fn expires_at(&self) -> Option<Instant> {
        let lifetime = self.lifetime()?;
        let received_at = self.last.lock().as_ref().map(|it| it.received_at);
        Some(received_at.unwrap_or_else(Instant::now) + lifetime)
    }
}
