//! The credentials of all requests: renewed long before their end, since a signed URL ends with them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{
    ProvideCredentials, Result, SharedCredentialsProvider, future,
};
use parking_lot::Mutex;
use roadstead_config::{S3Credentials, SecretSource};
use roadstead_http_client::read_secret;
use roadstead_util::system_clock;
use tokio::time::Instant;

/// Longer than a redirect is valid.
const RENEWED_BEFORE: Duration = Duration::from_mins(25);
/// A source may give the same credentials until shortly before their end, and those without an end may change in their file.
const ASKED_EVERY: Duration = Duration::from_mins(1);
/// The longest pause, and that after a refusal by the store.
const READ_EVERY: Duration = Duration::from_mins(15);
const AFTER_REFUSAL: Duration = Duration::from_secs(2);
/// The time that a request may take to reach the store.
const MARGIN: Duration = Duration::from_secs(5);
/// Less than the timeout of the request that waits.
const TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(crate) struct RenewedCredentials {
    source: SharedCredentialsProvider,
    /// Whether the store has refused a request since they were loaded.
    are_refused: Arc<AtomicBool>,
    /// With the time of their loading, and the pause until the next.
    known: Mutex<Option<(Credentials, Instant, Duration)>>,
    loading: tokio::sync::Mutex<()>,
}

impl RenewedCredentials {
    pub(crate) fn new(source: SharedCredentialsProvider, are_refused: Arc<AtomicBool>) -> Self {
        Self {
            source,
            are_refused,
            known: Mutex::default(),
            loading: tokio::sync::Mutex::default(),
        }
    }

    /// One request renews them, while the others go on. If that fails, they serve until their end.
    pub(crate) async fn current(&self) -> Result {
        let usable = || {
            self.known
                .lock()
                .clone()
                .filter(|it| time_left(&it.0) > MARGIN)
        };
        let _one_at_a_time = match (usable(), self.loading.try_lock()) {
            (Some((known, ..)), Err(_busy)) => return Ok(known),
            (None, Err(_busy)) => self.loading.lock().await,
            (_, Ok(turn)) => turn,
        };
        let known = usable();
        if let Some((known, loaded, pause)) = known.clone()
            && loaded.elapsed() < pause
            && (loaded.elapsed() < AFTER_REFUSAL || !self.are_refused.load(Ordering::Relaxed))
        {
            return Ok(known);
        }
        self.are_refused.store(false, Ordering::Relaxed);
        let loaded = tokio::time::timeout(TIMEOUT, self.source.provide_credentials()).await;
        let loaded =
            loaded.unwrap_or_else(|_late| Err(CredentialsError::provider_timed_out(TIMEOUT)));
        let current = loaded.and_then(|it| trimmed(&it));
        let current = current.or_else(|error| known.map(|it| it.0).ok_or(error))?;
        let left = time_left(&current);
        let spare = current
            .expiry()
            .map(|_| left.saturating_sub(RENEWED_BEFORE));
        let pause = spare.unwrap_or_default().max(ASKED_EVERY.min(left / 2));
        *self.known.lock() = Some((current.clone(), Instant::now(), pause.min(READ_EVERY)));
        Ok(current)
    }
}

impl ProvideCredentials for RenewedCredentials {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(self.current())
    }
}

/// The keys of the configuration, or those that its files have now.
pub(crate) async fn configured(keys: S3Credentials) -> Result {
    let read = async |source: SecretSource| match source {
        SecretSource::Written(key) => Ok(key.expose().to_owned()),
        SecretSource::File(path) => {
            let read = read_secret(&path).await;
            read.map_err(CredentialsError::invalid_configuration)
        }
    };

    Ok(Credentials::new(
        read(keys.access_key).await?,
        read(keys.secret_key).await?,
        keys.session_token.map(|token| token.expose().to_owned()),
        None,
        "configuration",
    ))
}

pub(crate) fn time_left(credentials: &Credentials) -> Duration {
    let left = |end: SystemTime| end.duration_since(system_clock()()).unwrap_or_default();
    credentials.expiry().map_or(Duration::MAX, left)
}

/// Files often have white space around credentials, and the SDK panics on characters that are invalid in a header.
fn trimmed(given: &Credentials) -> Result {
    let token = given.session_token().map(str::trim);
    let (key, secret) = (
        given.access_key_id().trim(),
        given.secret_access_key().trim(),
    );
    let is_fit = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_fit(key) || !token.is_none_or(is_fit) {
        return Err(CredentialsError::invalid_configuration(
            "the access key or the session token has characters that are not allowed in one",
        ));
    }
    let token = token.filter(|token| !token.is_empty()).map(str::to_owned);
    Ok(Credentials::new(
        key,
        secret,
        token,
        given.expiry(),
        "trimmed",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn white_space_around_credentials_does_not_count() {
        let given = |key: &str, token: &str| {
            Credentials::new(key, "secret\r\n", Some(token.to_owned()), None, "test")
        };
        let read = trimmed(&given(" key\n", "token\n")).unwrap();
        let read = (
            read.access_key_id(),
            read.secret_access_key(),
            read.session_token(),
        );
        assert_eq!(read, ("key", "secret", Some("token")));
        assert_eq!(trimmed(&given("key", "\n")).unwrap().session_token(), None);
        for (key, token) in [("xyz\nzy", "token"), ("key", "xyz\nzy"), ("xyzé", "token")] {
            let refused = trimmed(&given(key, token)).unwrap_err();
            let message = format!("{refused:?}");
            assert!(!message.contains("xyz"), "{message} shows a credential");
        }
    }
}
