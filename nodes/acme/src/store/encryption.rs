//! Encryption of the state in the metadata service: people with access to its disks and backups must not get private keys.

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Salt};

/// Separates these keys from others that are derived from the same secret.
const SALT: &[u8] = b"roadstead certificates";
const SEALING: &[u8] = b"sealing, 1";
const KEY_ID: &[u8] = b"telling keys apart, 1";

/// The first byte of the ciphertext: the version of the format. The nonce follows.
const FORM: u8 = 1;

const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 8;

/// The ciphertext was made with another key, or was changed.
#[derive(Debug, thiserror::Error)]
#[error("decryption failed")]
pub struct DecryptionError;

/// AES-256-GCM with random nonces. States are written a few times in weeks: after a hundred million writes, the chance of a
/// repeated nonce is one in ten million million.
#[derive(derive_more::Debug)]
#[debug("Seal")]
pub struct Seal {
    key: RandomizedNonceKey,
    bytes: [u8; KEY_BYTES],
    id: u64,
}

impl Seal {
    pub fn new(secret: &[u8]) -> Result<Self, Unspecified> {
        let prk = Salt::new(HKDF_SHA256, SALT).extract(secret);
        let mut key = [0; KEY_BYTES];
        prk.expand(&[SEALING], Bytes(KEY_BYTES))?.fill(&mut key)?;
        let mut id = [0; ID_BYTES];
        prk.expand(&[KEY_ID], Bytes(ID_BYTES))?.fill(&mut id)?;
        Self::of(key, id)
    }

    fn of(bytes: [u8; KEY_BYTES], id: [u8; ID_BYTES]) -> Result<Self, Unspecified> {
        Ok(Self {
            key: RandomizedNonceKey::new(&AES_256_GCM, &bytes)?,
            bytes,
            id: u64::from_be_bytes(id),
        })
    }

    /// Encrypts another key, and its id.
    pub(crate) fn wrap(&self, about: &[u8], other: &Self) -> Result<Vec<u8>, Unspecified> {
        self.close(about, [&other.bytes[..], &other.id.to_be_bytes()].concat())
    }

    /// The key that [`wrap`](Self::wrap) has encrypted.
    pub(crate) fn open_wrapped(&self, about: &[u8], wrapped: &[u8]) -> Option<Self> {
        let opened = self.open(about, wrapped).ok()?;
        let (bytes, id) = opened.split_first_chunk()?;
        Self::of(*bytes, id.try_into().ok()?).ok()
    }

    /// Identifies the key without revealing it: equal for processes with the same secret.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// `about` is authenticated but not included: [`open`](Self::open) needs the same.
    pub fn close(&self, about: &[u8], mut content: Vec<u8>) -> Result<Vec<u8>, Unspecified> {
        let aad = Aad::from(about);
        let nonce = self.key.seal_in_place_append_tag(aad, &mut content)?;
        let mut sealed = vec![FORM];
        sealed.extend_from_slice(nonce.as_ref());
        sealed.append(&mut content);
        Ok(sealed)
    }

    pub fn open(&self, about: &[u8], sealed: &[u8]) -> Result<Vec<u8>, DecryptionError> {
        let [FORM, rest @ ..] = sealed else {
            return Err(DecryptionError);
        };
        let (nonce, content) = rest.split_at_checked(NONCE_LEN).ok_or(DecryptionError)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_length| DecryptionError)?;
        let mut content = content.to_vec();
        let opened = self
            .key
            .open_in_place(nonce, Aad::from(about), &mut content);
        let length = opened.map_err(|_other_key| DecryptionError)?.len();
        content.truncate(length);
        Ok(content)
    }
}

struct Bytes(usize);

impl KeyType for Bytes {
    fn len(&self) -> usize {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unchanged_ciphertext_opens_and_only_with_the_same_secret() {
        let seal = Seal::new(b"a secret of the cluster").unwrap();
        let sealed = seal.close(b"a", b"private".to_vec()).unwrap();
        assert!(!sealed.windows(7).any(|bytes| bytes == b"private"));
        let again = Seal::new(b"a secret of the cluster").unwrap();
        assert_eq!(again.open(b"a", &sealed).unwrap(), b"private");
        assert_eq!(again.id(), seal.id());
        assert_ne!(seal.close(b"a", b"private".to_vec()).unwrap(), sealed);

        let other = Seal::new(b"another secret").unwrap();
        assert_ne!(other.id(), seal.id());
        other.open(b"a", &sealed).unwrap_err();
        seal.open(b"b", &sealed).unwrap_err();
        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            seal.open(b"a", &damaged).unwrap_err();
            seal.open(b"a", &sealed[..at]).unwrap_err();
        }
    }
}
