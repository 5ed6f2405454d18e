//! Access tokens: secrets that people and machines use as a password. The registry stores only their hashes.
//!
//! ```text
//! roadstead_ | 43 random letters and digits (256 bits) | CRC-32 of all before, as 6 letters and digits
//! ```
//! Scanners for leaked secrets recognise the prefix, and the checksum rules out false alarms. A hash without salt and
//! repetition is enough for a secret that cannot be guessed.

mod scope;
mod store;

use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

pub(crate) use scope::TokenScopes;
pub use store::{AccessToken, AccessTokenStore, TokenState, TokensUnavailable};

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

    /// For its owner, once.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

/// The id of the token with this hash.
pub fn access_token_id(hash: &[u8; 32]) -> [u8; 16] {
    hash.first_chunk().copied().unwrap_or_default()
}

/// The value by which the storage recognises the token with this id, from its hash or from that value itself. Unlike the
/// hash, it does not help to sign bearer tokens.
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
