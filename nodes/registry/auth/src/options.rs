//! The options of an [`Authenticator`](crate::Authenticator).

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use roadstead_config::{AccessSettings, AuthSettings, OidcSettings};
use zeroize::Zeroizing;

use crate::access_token::AccessTokenStore;

/// The sections `auth` and `access`, with limits that are not configurable.
#[derive(Debug, Clone)]
pub struct AuthOptions {
    pub auth: AuthSettings,
    /// Without rules, users of the htpasswd file may do everything, and anonymous requests nothing.
    pub access: Option<AccessSettings>,
    /// The provider at which users of the page may log in.
    pub oidc: Option<OidcSettings>,
    /// Limits on the work of password verification.
    pub verify: VerifyLimits,
    /// Limits on guessing passwords.
    pub guesses: GuessLimits,
    /// Sign the tokens that this registry issues where rules allow anonymous access. Nodes with the same keys accept each
    /// other's tokens. By default each process creates its own key.
    pub token_keys: Option<TokenKeys>,
    /// Access tokens, which are accepted as passwords. By default there are none.
    pub access_tokens: Option<Arc<dyn AccessTokenStore>>,
}

impl AuthOptions {
    /// The users of this file, without rules and with the default limits.
    pub fn htpasswd(realm: &str, path: &Path) -> Self {
        Self::from(AuthSettings::Htpasswd {
            realm: realm.to_owned(),
            path: path.to_owned(),
        })
    }
}

/// Without rules and with the default limits.
impl From<AuthSettings> for AuthOptions {
    fn from(auth: AuthSettings) -> Self {
        Self {
            auth,
            access: None,
            oidc: None,
            verify: VerifyLimits::default(),
            guesses: GuessLimits::default(),
            token_keys: None,
            access_tokens: None,
        }
    }
}

/// The valid keys: the first signs, all verify. Read again for each token.
#[derive(Clone)]
pub struct TokenKeys(Arc<dyn Fn() -> Vec<TokenKey> + Send + Sync>);

impl TokenKeys {
    pub fn new(now: impl Fn() -> Vec<TokenKey> + Send + Sync + 'static) -> Self {
        Self(Arc::new(now))
    }

    pub(crate) fn now(&self) -> Vec<TokenKey> {
        (self.0)()
    }
}

impl From<TokenKey> for TokenKeys {
    fn from(key: TokenKey) -> Self {
        Self::new(move || vec![key.clone()])
    }
}

impl fmt::Debug for TokenKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKeys")
    }
}

/// A key that signs tokens of this registry.
#[derive(Clone)]
pub struct TokenKey(Zeroizing<[u8; 32]>);

impl TokenKey {
    pub(crate) fn random() -> Result<Self, getrandom::Error> {
        let mut key = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *key)?;
        Ok(Self(key))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &*self.0
    }
}

impl From<[u8; 32]> for TokenKey {
    fn from(key: [u8; 32]) -> Self {
        Self(Zeroizing::new(key))
    }
}

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey")
    }
}

/// Limits on the work of password verification.
#[derive(Debug, Clone, Copy)]
pub struct VerifyLimits {
    /// Passwords hashed in parallel.
    pub at_once: usize,
    /// Passwords that are being hashed or wait for it. Further requests are refused.
    pub waiting: usize,
    /// Remembered credentials.
    pub remembered: usize,
    /// How long credentials are remembered after their verification.
    pub remembered_for: Duration,
}

impl Default for VerifyLimits {
    fn default() -> Self {
        // Half the processors, so that the other half serves clients with known credentials.
        let processors = std::thread::available_parallelism().map_or(2, usize::from);
        Self {
            at_once: (processors / 2).max(1),
            // At a few milliseconds each with Apache's cost, the last one waits for less than a second.
            waiting: 256,
            remembered: 10_000,
            remembered_for: Duration::from_mins(10),
        }
    }
}

/// Limits on guessing. Only wrong credentials count.
#[derive(Debug, Clone, Copy)]
pub struct GuessLimits {
    /// Delay of the answer to a wrong password.
    pub delay: Duration,
    /// Wrong passwords from one client for one user before it is refused.
    pub per_user: u32,
    /// After this time one more is allowed.
    pub per_user_every: Duration,
    /// Wrong passwords from one client for all users.
    pub per_client: u32,
    /// After this time one more is allowed.
    pub per_client_every: Duration,
    /// Clients, and pairs of client and user, with a counter.
    pub table: usize,
}

impl Default for GuessLimits {
    fn default() -> Self {
        Self {
            delay: Duration::from_secs(1),
            per_user: 10,
            // 2880 guesses a day.
            per_user_every: Duration::from_secs(30),
            // Several people behind the address of an office may mistype at the same time.
            per_client: 100,
            per_client_every: Duration::from_secs(3),
            table: 65_536,
        }
    }
}
