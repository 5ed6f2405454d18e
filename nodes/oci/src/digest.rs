//! Content digests, `algorithm:hex` (OCI image specification, "Digests").

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Hasher;

/// The registered hash algorithms of the OCI image specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Algorithm {
    Sha256,
    Sha512,
}

impl Algorithm {
    /// The default algorithm.
    pub const CANONICAL: Self = Self::Sha256;
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The name before the colon.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sha256 => "sha256",
            Self::Sha512 => "sha512",
        }
    }

    /// Hex digits of a digest.
    pub const fn hex_len(self) -> usize {
        match self {
            Self::Sha256 => 64,
            Self::Sha512 => 128,
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Algorithm {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        Self::ALL
            .into_iter()
            .find(|a| a.as_str() == text)
            .ok_or(DigestError::UnsupportedAlgorithm)
    }
}

/// A digest of a supported algorithm with the right number of lower-case hex digits.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display, derive_more::Debug)]
#[display("{text}")]
#[debug("{text}")]
pub struct Digest {
    algorithm: Algorithm,
    /// `algorithm:hex`. Shared, since a request names a digest in many places.
    text: Arc<str>,
}

/// Why a text is not a supported digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DigestError {
    #[error("a digest has the form algorithm:hex")]
    Malformed,
    #[error("unsupported digest algorithm (supported are sha256 and sha512)")]
    UnsupportedAlgorithm,
    #[error("the digest has the wrong number of hex digits for its algorithm")]
    WrongLength,
    #[error("the digest's encoded part must be lower-case hex")]
    NotHex,
}

impl Digest {
    pub fn of(algorithm: Algorithm, content: &[u8]) -> Self {
        let mut hasher = Hasher::new(algorithm);
        hasher.update(content);
        hasher.finish()
    }

    pub(crate) fn from_hash(algorithm: Algorithm, hash: &[u8]) -> Self {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let nibbles = hash.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let digit = |nibble: u8| char::from(DIGITS[usize::from(nibble)]);
        let hex: String = nibbles.map(digit).collect();
        debug_assert_eq!(hex.len(), algorithm.hex_len());
        Self {
            algorithm,
            text: [algorithm.as_str(), ":", &hex].concat().into(),
        }
    }

    /// A digest from its parts, as in a path of the storage layout.
    pub fn from_parts(algorithm: Algorithm, hex: &str) -> Result<Self, DigestError> {
        [algorithm.as_str(), ":", hex].concat().parse()
    }

    /// The digest as text: `algorithm:hex`.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    pub fn hex(&self) -> &str {
        self.text.split_at(self.algorithm.as_str().len() + 1).1
    }
}

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let (algorithm, hex) = text.split_once([':']).ok_or(DigestError::Malformed)?;
        let algorithm: Algorithm = algorithm.parse()?;
        if hex.len() != algorithm.hex_len() {
            return Err(DigestError::WrongLength);
        }
        // Without a branch: digits and letters alternate at random, and the compiler checks 16 at a time.
        let is_digit = |b: u8| (b.wrapping_sub(b'0') < 10) | (b.wrapping_sub(b'a') < 6);
        if !hex.bytes().fold(true, |all, b| all & is_digit(b)) {
            return Err(DigestError::NotHex);
        }
        let text = text.into();
        Ok(Self { algorithm, text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: &str = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    #[test]
    fn the_empty_blob_has_its_well_known_digest() {
        assert_eq!(Digest::of(Algorithm::Sha256, b"").to_string(), EMPTY);
        assert_eq!(
            EMPTY.parse::<Digest>().unwrap(),
            Digest::of(Algorithm::Sha256, b"")
        );
        assert_eq!(Digest::of(Algorithm::Sha512, b"").hex().len(), 128);
    }

    #[test]
    fn malformed_digests_are_refused_with_the_reason() {
        let cases = [
            ("", DigestError::Malformed),
            ("sha256", DigestError::Malformed),
            ("sha256:abc", DigestError::WrongLength),
            (
                "md5:d41d8cd98f00b204e9800998ecf8427e",
                DigestError::UnsupportedAlgorithm,
            ),
            (
                "sha256:E3B0C44298FC1C149AFBF4C8996FB92427AE41E4649B934CA495991B7852B855",
                DigestError::NotHex,
            ),
            (
                "sha256:../../../../../../../../../../../../../../../../../../../../../etc",
                DigestError::WrongLength,
            ),
        ];
        for (text, error) in cases {
            assert_eq!(text.parse::<Digest>(), Err(error), "{text}");
        }
    }
}
