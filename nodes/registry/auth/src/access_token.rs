//! Access tokens: secrets that people and machines use as a password. The registry stores only their hashes.
//!
//! ```text
//! roadstead_ | 43 random letters and digits (256 bits) | CRC-32 of all before, as 6 letters and digits
//! ```
//! Scanners for leaked secrets recognise the prefix, and the checksum rules out false alarms. A hash without salt and
//! repetition is enough for a secret that cannot be guessed.

use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::SystemTime;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use futures::future::BoxFuture;
use lru::LruCache;
use parking_lot::Mutex;
use roadstead_config::{AccessAction, ROBOT_PREFIX};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::htpasswd::{LoginRefusal, UserAccounts};
use crate::request::AuthUnavailable;
use crate::rules::RuleBook;

const PREFIX: &str = "roadstead_";
const RANDOM_LENGTH: usize = 43;
const CHECKSUM_LENGTH: usize = 6;

const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The text of an access token. Never printed by accident.
#[derive(derive_more::Debug)]
#[debug("AccessTokenSecret")]
pub struct AccessTokenSecret(Zeroizing<String>);

impl AccessTokenSecret {
    pub fn generate() -> Result<Self, getrandom::Error> {
        let mut text = Zeroizing::new(String::from(PREFIX));
        let mut random = Zeroizing::new([0; RANDOM_LENGTH]);
        while text.len() < PREFIX.len() + RANDOM_LENGTH {
            getrandom::fill(&mut *random)?;
            // The largest multiple of 62 in a byte: other bytes would make some letters more frequent.
            let fair = random.iter().filter(|byte| **byte < 248);
            let missing = PREFIX.len() + RANDOM_LENGTH - text.len();
            text.extend(fair.take(missing).map(|byte| letter(u32::from(*byte))));
        }
        let checksum = checksum(&text);
        text.push_str(&checksum);
        Ok(Self(text))
    }

    /// `None` if the text is a password.
    pub fn parse(text: &str) -> Option<Self> {
        let random = text.strip_prefix(PREFIX)?;
        let is_complete = random.len() == RANDOM_LENGTH + CHECKSUM_LENGTH
            && random.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let (signed, end) = text.split_at_checked(text.len().checked_sub(CHECKSUM_LENGTH)?)?;
        let is_token = is_complete && checksum(signed) == end;
        is_token.then(|| Self(Zeroizing::new(text.to_owned())))
    }

    /// The hash that the registry stores.
    pub fn hash(&self) -> [u8; 32] {
        Sha256::digest(self.0.as_bytes()).into()
    }

    /// The text itself, which its owner is shown once.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

/// The id of the token with this hash.
pub fn access_token_id(hash: &[u8; 32]) -> [u8; 16] {
    hash.first_chunk().copied().unwrap_or_default()
}

/// The *verifier* of a token: a hash of its hash. The storage holds only this, since the first hash helps to sign bearer
/// tokens. A `hash` that does not begin with the id is a verifier already, and is returned unchanged.
pub fn access_token_verifier(id: [u8; 16], hash: &[u8; 32]) -> [u8; 32] {
    if access_token_id(hash) != id {
        return *hash;
    }
    let labelled = Sha256::new().chain_update("access token verifier, 1");
    labelled.chain_update(hash).finalize().into()
}

fn letter(number: u32) -> char {
    let at = usize::try_from(number % 62).unwrap_or_default();
    char::from(ALPHABET.get(at).copied().unwrap_or(b'0'))
}

fn checksum(text: &str) -> String {
    let mut rest = crc32fast::hash(text.as_bytes());
    let mut letters = [0; CHECKSUM_LENGTH].map(|_: u8| {
        let digit = letter(rest);
        rest /= 62;
        digit
    });
    letters.reverse();
    letters.iter().collect()
}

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
            None => format!("{ROBOT_PREFIX}{}", self.name),
        }
    }
}

/// The tokens cannot be read now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the access tokens cannot be read now")]
pub struct TokensUnavailable;

impl From<TokensUnavailable> for LoginRefusal {
    fn from(_unavailable: TokensUnavailable) -> Self {
        Self::Unavailable(AuthUnavailable::NoAccessTokens)
    }
}

/// The access tokens in the memory of this process. `roadstead-tokens` reads them from the storage and the metadata service.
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

/// Compiled scopes that are kept: each takes some ten thousand bytes, and some ten microseconds to compile.
const KEPT: usize = 1000;

/// The scopes of recently used tokens. Each is one rule, compiled at the token's first use.
#[derive(Debug)]
pub(crate) struct TokenScopes(Mutex<LruCache<[u8; 16], Option<Arc<RuleBook>>>>);

impl TokenScopes {
    pub(crate) fn new() -> Self {
        let size = NonZeroUsize::new(KEPT).unwrap_or(NonZeroUsize::MIN);
        Self(Mutex::new(LruCache::new(size)))
    }

    /// The token's permissions. `None` allows nothing: a later release may have stored a scope unknown to this one.
    pub(crate) fn of(&self, token: &AccessToken) -> Option<Arc<RuleBook>> {
        let mut kept = self.0.lock();
        let compiled = kept.get_or_insert(token.id, || {
            // The rule applies to every user, since a token has only one.
            RuleBook::of_scopes([("*".to_owned(), &*token.repositories, &*token.actions)]).ok()
        });
        compiled.clone()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_generated_token_is_recognised_and_a_changed_one_is_not() {
        let secret = AccessTokenSecret::generate().unwrap();
        let text = secret.expose();
        assert_eq!(text.len(), 59, "{text}");
        let parsed = AccessTokenSecret::parse(text).unwrap();
        assert_eq!(parsed.hash(), secret.hash());
        assert_eq!(format!("{secret:?}"), "AccessTokenSecret");
        let other = AccessTokenSecret::generate().unwrap();
        assert_ne!(other.hash(), secret.hash());
        for at in 0..text.len() {
            let mut changed = text.as_bytes().to_vec();
            changed[at] = if changed[at] == b'x' { b'y' } else { b'x' };
            let changed = String::from_utf8(changed).unwrap();
            assert!(AccessTokenSecret::parse(&changed).is_none(), "{changed}");
        }
    }

    /// Tokens that were issued once stay valid in later releases.
    #[test]
    fn the_format_is_frozen() {
        let text = format!("roadstead_{}3XcptT", "A".repeat(43));
        let hash = AccessTokenSecret::parse(&text).unwrap().hash();
        assert_eq!(hash, <[u8; 32]>::from(Sha256::digest(&text)));
        let id = access_token_id(&hash);
        assert_eq!(id, hash[..16]);
        let verifier = access_token_verifier(id, &hash);
        let labelled = [b"access token verifier, 1".as_slice(), &hash].concat();
        assert_eq!(verifier, <[u8; 32]>::from(Sha256::digest(labelled)));
        assert_eq!(access_token_verifier(id, &verifier), verifier);
    }

    proptest! {
        #[test]
        fn no_password_panics(text in any::<String>(), rest in "[0-9A-Za-zé]{0,60}") {
            drop(AccessTokenSecret::parse(&text));
            drop(AccessTokenSecret::parse(&format!("roadstead_{rest}")));
        }
    }
}
