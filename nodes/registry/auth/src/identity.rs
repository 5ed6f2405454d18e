//! Tokens that this registry issues. They identify a user and contain no permissions.
//!
//! ```text
//! kind   | issued | expires | name | HMAC-SHA256 over all of it and the stored hash
//! 1 byte   8 bytes  8 bytes    0..    32 bytes
//!
//! kind 1: anonymous. 2: a user, by name. 3: an access token, by its id. 4: a document in JSON.
//! 5: an access token, by its hash, where the registry has only the verifier of that.
//! ```
//! in base64url. Since the signature covers the hash of the password or access token, a token becomes invalid with a new
//! password, and the signing key alone is not enough to forge one: that also needs the stored hashes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use roadstead_util::{Clock, from_unix_seconds, unix_seconds};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::Sha256;

use crate::access_token::AccessToken;
use crate::htpasswd::StoredHash;
use crate::options::{TokenKey, TokenKeys};

/// Clients renew expired tokens by themselves. docker treats less than a minute as a minute.
pub const BEARER_TOKEN_LIFETIME: Duration = Duration::from_mins(5);

/// A working day: people log in once a day, and a forgotten browser is logged out by the next morning.
pub const SESSION_LIFETIME: Duration = Duration::from_hours(12);

/// Largest difference between the clocks of two nodes.
const LEEWAY: Duration = Duration::from_mins(1);

const ANONYMOUS: u8 = 1;
const USER: u8 = 2;
const ACCESS_TOKEN: u8 = 3;
const DOCUMENT: u8 = 4;
const ACCESS_TOKEN_HASH: u8 = 5;

const TIMES_AT: usize = 1;
const NAME_AT: usize = 17;
const MAC_LEN: usize = 32;

/// A token for a client.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("IssuedToken")]
pub struct IssuedToken {
    /// For `Authorization: Bearer`.
    pub token: String,
    /// Until it expires.
    pub expires_in: Duration,
    /// Time of issue, in whole seconds.
    pub issued_at: SystemTime,
}

/// Issues and verifies these tokens.
#[derive(derive_more::Debug)]
#[debug("TokenIssuer")]
pub(crate) struct TokenIssuer {
    keys: TokenKeys,
    realm: String,
    lifetime: Duration,
    /// Whether tokens for the same subject differ also within one second.
    is_unique: bool,
    clock: Clock,
}

/// A parsed token before its verification.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UnverifiedToken {
    pub(crate) bytes: Vec<u8>,
    pub(crate) subject: TokenSubject,
}

/// The identity in a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TokenSubject {
    Anonymous,
    User(String),
    /// An access token, by its id.
    AccessToken([u8; 16]),
    /// An access token, by the hash of its secret.
    AccessTokenHash([u8; 32]),
    /// JSON, whose meaning depends on the issuer.
    Document(Vec<u8>),
}

impl UnverifiedToken {
    /// In seconds since 1970.
    pub(crate) fn expires(&self) -> u64 {
        times(&self.bytes).map_or(0, |[_, expires]| expires)
    }
}

impl TokenIssuer {
    /// `realm` separates registries with the same key.
    pub(crate) fn new(keys: TokenKeys, realm: &str, clock: Clock) -> Self {
        Self {
            keys,
            realm: realm.to_owned(),
            lifetime: BEARER_TOKEN_LIFETIME,
            is_unique: false,
            clock,
        }
    }

    pub(crate) fn lasting(self, lifetime: Duration) -> Self {
        Self { lifetime, ..self }
    }

    /// A logout ends one session, so two sessions of a user must differ even if they begin in the same second. They get a
    /// random past time as their time of issue, since nodes of 1.2.0 would refuse a token with an additional field.
    pub(crate) fn for_sessions(self) -> Self {
        Self {
            is_unique: true,
            ..self.lasting(SESSION_LIFETIME)
        }
    }

    pub(crate) fn now(&self) -> SystemTime {
        (self.clock)()
    }

    /// A token for a user, with the password hash that verified them, or an anonymous one.
    pub(crate) fn issue(&self, user: Option<(&str, &StoredHash)>) -> IssuedToken {
        match user {
            None => self.sign(ANONYMOUS, b"", None),
            Some((name, hash)) => self.sign(USER, name.as_bytes(), Some(hash.as_str().as_bytes())),
        }
    }

    /// A token for the client that has this access token.
    pub(crate) fn issue_for_access_token(
        &self,
        token: &AccessToken,
        hash: &[u8; 32],
    ) -> IssuedToken {
        match token.secret_hash() {
            Some(_) => self.sign(ACCESS_TOKEN, &token.id, Some(hash)),
            None => self.sign(ACCESS_TOKEN_HASH, hash, Some(hash)),
        }
    }

    /// A token that carries a document, readable by its holder. `secret` takes the place of the stored hash.
    pub(crate) fn issue_document(&self, document: &impl Serialize, secret: &[u8]) -> IssuedToken {
        let json = serde_json::to_vec(document).unwrap_or_default();
        self.sign(DOCUMENT, &json, Some(secret))
    }

    /// The document in a valid token.
    pub(crate) fn document<T: DeserializeOwned>(&self, token: &str, secret: &[u8]) -> Option<T> {
        let claimed = read(token.as_bytes())?;
        match &claimed.subject {
            TokenSubject::Document(json) if self.is_valid(&claimed, Some(secret), self.now()) => {
                serde_json::from_slice(json).ok()
            }
            _ => None,
        }
    }

    fn sign(&self, kind: u8, name: &[u8], stored: Option<&[u8]>) -> IssuedToken {
        let issued = unix_seconds((self.clock)());
        let expires = issued.saturating_add(self.lifetime.as_secs());
        let mut bytes = vec![kind];
        let random = self.is_unique.then(getrandom::u64).and_then(Result::ok);
        let written = random.and_then(|random| random.checked_rem(issued));
        bytes.extend_from_slice(&written.unwrap_or(issued).to_be_bytes());
        bytes.extend_from_slice(&expires.to_be_bytes());
        bytes.extend_from_slice(name);
        if let Some(key) = self.keys.now().first() {
            let mac = self.mac(key, &bytes, stored);
            bytes.extend_from_slice(&mac.finalize().into_bytes());
        }
        IssuedToken {
            token: URL_SAFE_NO_PAD.encode(&bytes),
            expires_in: self.lifetime,
            issued_at: from_unix_seconds(issued).unwrap_or(UNIX_EPOCH),
        }
    }

    /// Whether a node with one of the keys issued the token for the subject with this stored hash, and it had not expired at
    /// that time.
    pub(crate) fn is_valid(
        &self,
        claimed: &UnverifiedToken,
        stored: Option<&[u8]>,
        as_of: SystemTime,
    ) -> bool {
        let at = claimed.bytes.len().saturating_sub(MAC_LEN);
        let Some((signed, mac)) = claimed.bytes.split_at_checked(at) else {
            return false;
        };
        // The same work for an unknown user.
        let keys = self.keys.now();
        let fits = |key| self.mac(key, signed, stored).verify_slice(mac).is_ok();
        let signature_fits = keys.iter().any(fits);
        let subject_exists = claimed.subject == TokenSubject::Anonymous || stored.is_some();
        let now = unix_seconds(as_of);
        let [issued, expires] = times(signed).unwrap_or_default();
        let is_in_time = now < expires && issued <= now.saturating_add(LEEWAY.as_secs());
        signature_fits && subject_exists && is_in_time
    }

    fn mac(&self, key: &TokenKey, signed: &[u8], stored: Option<&[u8]>) -> Hmac<Sha256> {
        let keyed = |key: &[u8]| {
            Hmac::<Sha256>::new_from_slice(key).expect("an HMAC takes a key of any length")
        };
        let own = keyed(key.bytes()).chain_update(self.realm.as_bytes());
        let length = u64::try_from(signed.len()).unwrap_or(u64::MAX);
        // The length comes first, so that no byte of the name can count as one of the hash.
        keyed(&own.finalize().into_bytes())
            .chain_update(length.to_be_bytes())
            .chain_update(signed)
            .chain_update(stored.unwrap_or_default())
    }
}

/// Parses a token. Nothing in it is trusted yet.
pub(crate) fn read(token: &[u8]) -> Option<UnverifiedToken> {
    let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
    let signed = bytes.get(..bytes.len().checked_sub(MAC_LEN)?)?;
    times(signed)?;
    let name = signed.get(NAME_AT..)?;
    let subject = match (signed.first()?, name) {
        (&ANONYMOUS, []) => TokenSubject::Anonymous,
        (&USER, name) => TokenSubject::User(str::from_utf8(name).ok()?.to_owned()),
        (&ACCESS_TOKEN, id) => TokenSubject::AccessToken(id.try_into().ok()?),
        (&ACCESS_TOKEN_HASH, hash) => TokenSubject::AccessTokenHash(hash.try_into().ok()?),
        (&DOCUMENT, json) => TokenSubject::Document(json.to_vec()),
        _ => return None,
    };
    Some(UnverifiedToken { bytes, subject })
}

/// The times of issue and expiry.
fn times(signed: &[u8]) -> Option<[u64; 2]> {
    let (issued, expires) = signed.get(TIMES_AT..NAME_AT)?.split_first_chunk()?;
    Some([
        u64::from_be_bytes(*issued),
        u64::from_be_bytes(*expires.first_chunk()?),
    ])
}

#[cfg(test)]
mod tests;
