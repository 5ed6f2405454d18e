//! The options of an [`Authenticator`](crate::Authenticator).

use std::sync::Arc;

use roadstead_config::{AccessSettings, AuthSettings, OidcSettings};
use zeroize::Zeroizing;

use crate::access_token::AccessTokenStore;
use crate::htpasswd::{GuessLimits, VerifyLimits};

/// The sections `auth` and `access`, with limits that are not configurable.
#[derive(Debug, Clone, Default)]
pub struct AuthOptions {
    pub auth: AuthSettings,
    /// Without rules, users of the htpasswd file may do everything, and anonymous requests nothing.
    pub access: Option<AccessSettings>,
    /// The provider at which users of the web UI may log in.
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

/// Without rules and with the default limits.
impl From<AuthSettings> for AuthOptions {
    fn from(auth: AuthSettings) -> Self {
        Self {
            auth,
            ..Self::default()
        }
    }
}

/// The valid keys: the first signs, all verify. Read again for each token.
#[derive(Clone, derive_more::Debug)]
#[debug("TokenKeys")]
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

/// A key that signs tokens of this registry.
#[derive(Clone, derive_more::Debug)]
#[debug("TokenKey")]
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
