//! The access tokens that a registry knows. `roadstead-tokens` has them from the storage and the metadata service.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use futures::future::BoxFuture;
use roadstead_config::AccessAction;

use super::{access_token_id, access_token_verifier};
use crate::htpasswd::{LoginRefusal, UserAccounts};

/// An access token without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessToken {
    pub id: [u8; 16],
    pub name: String,
    /// The user whose rights limit those of the token; absent for a robot.
    pub owner: Option<String>,
    /// The owner's groups at the OIDC provider when the token was created.
    pub groups: Vec<String>,
    /// SHA-256 of the secret, or its [verifier](access_token_verifier) if the token was read from the storage.
    pub hash: [u8; 32],
    /// Patterns, as in access rules.
    pub repositories: Vec<String>,
    pub actions: Vec<AccessAction>,
    pub expires: Option<SystemTime>,
    pub is_revoked: bool,
}

/// Whether a token can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenState {
    Valid,
    Expired,
    Revoked,
}

impl AccessToken {
    pub fn state(&self, now: SystemTime) -> TokenState {
        if self.is_revoked {
            TokenState::Revoked
        } else if self.expires.is_some_and(|expires| expires <= now) {
            TokenState::Expired
        } else {
            TokenState::Valid
        }
    }

    /// Whether this is the token whose secret has that hash.
    pub(crate) fn matches(&self, hash: &[u8; 32]) -> bool {
        let [own, other] = [&self.hash, hash].map(|hash| access_token_verifier(self.id, hash));
        access_token_id(hash) == self.id && verify_slices_are_equal(&own, &other).is_ok()
    }

    /// The hash of the secret, unless only its verifier is known.
    pub(crate) fn secret_hash(&self) -> Option<&[u8; 32]> {
        (access_token_id(&self.hash) == self.id).then_some(&self.hash)
    }

    /// The user in logs and events. No htpasswd user has a colon in the name.
    pub(crate) fn user(&self) -> String {
        match &self.owner {
            Some(owner) => owner.clone(),
            None => format!("robot:{}", self.name),
        }
    }
}

/// The tokens cannot be read now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the access tokens cannot be read now")]
pub struct TokensUnavailable;

impl From<TokensUnavailable> for LoginRefusal {
    fn from(_unavailable: TokensUnavailable) -> Self {
        Self::NoAccessTokens
    }
}

/// The access tokens of a registry, in the memory of this process.
pub trait AccessTokenStore: Send + Sync + fmt::Debug {
    /// The token with this id. Fails if this process has not heard of changes for too long.
    fn get(&self, id: [u8; 16]) -> Result<Option<Arc<AccessToken>>, TokensUnavailable>;

    /// Reads the tokens as they are now: one may have been created a moment ago at another node.
    fn refresh(&self) -> BoxFuture<'_, Result<(), TokensUnavailable>>;

    /// Whether the owner of the token is in the htpasswd file, and is not another user with the same name.
    fn is_of_owner(&self, token: &AccessToken, accounts: &UserAccounts) -> bool;

    /// Records that a token was used today.
    fn record_use(&self, token: &AccessToken);
}
