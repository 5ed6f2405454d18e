//! Trusted keys and their ids.

use std::collections::HashMap;

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, ParsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::{
    AlgorithmParameters, EllipticCurve, EllipticCurveKeyParameters, Jwk, KeyOperations,
    PublicKeyUse, ThumbprintHash,
};

use super::algorithm::SignatureAlgorithm;
use super::header::Compact;

/// Bytes of an RSA modulus: the library verifies no smaller ones, and larger ones cost too much.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// A trusted key with its permitted algorithms. The token alone never chooses the algorithm: otherwise a public key could serve
/// as an HMAC secret.
#[derive(Clone, derive_more::Debug)]
#[debug("VerificationKey({:?})", self.kind)]
pub(crate) struct VerificationKey {
    kind: KeyKind,
    /// The key's own restriction, if it has one.
    only: Option<SignatureAlgorithm>,
    verifying: Verifying,
}

#[derive(Clone)]
enum Verifying {
    Library(DecodingKey),
    /// The JWT library has no P-521.
    P521(ParsedPublicKey),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyKind {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
    Symmetric { bytes: usize },
}

/// Why a key cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnusableKey {
    #[error("its type or curve is not supported")]
    Kind,
    #[error("it is not for verifying signatures")]
    Purpose,
    #[error("its algorithm is not supported")]
    Algorithm,
    #[error("it is malformed")]
    Malformed,
    #[error("an RSA key must have 2048 to 8192 bits")]
    RsaSize,
    #[error("a symmetric key must have 256 bits at least")]
    SymmetricSize,
}

impl VerificationKey {
    /// `only` is the key's `alg`: the library drops unknown values of it.
    pub(crate) fn from_jwk(jwk: &Jwk, only: Option<&str>) -> Result<Self, UnusableKey> {
        let operations = jwk.common.key_operations.as_ref();
        let verifies = operations.is_none_or(|all| all.contains(&KeyOperations::Verify));
        let purpose = jwk.common.public_key_use.as_ref();
        let signs = purpose.is_none_or(|purpose| *purpose == PublicKeyUse::Signature);
        if !verifies || !signs {
            return Err(UnusableKey::Purpose);
        }
        let only = only.map(str::parse).transpose();
        let key = Self {
            kind: kind_of(&jwk.algorithm)?,
            only: only.map_err(|_unknown| UnusableKey::Algorithm)?,
            verifying: Verifying::of(jwk)?,
        };
        match key.only {
            Some(only) if !key.kind.is_for(only) => Err(UnusableKey::Algorithm),
            _ => Ok(key),
        }
    }

    pub(crate) fn is_for(&self, algorithm: SignatureAlgorithm) -> bool {
        self.only.is_none_or(|only| only == algorithm) && self.kind.is_for(algorithm)
    }

    /// Whether this key signed the token with this algorithm.
    pub(crate) fn verify(&self, token: &Compact<'_>, algorithm: SignatureAlgorithm) -> bool {
        self.is_for(algorithm) && self.verifying.verify(token, algorithm)
    }
}

impl Verifying {
    fn of(jwk: &Jwk) -> Result<Self, UnusableKey> {
        match &jwk.algorithm {
            AlgorithmParameters::EllipticCurve(point) if point.curve == EllipticCurve::P521 => {
                p521(point).map(Self::P521)
            }
            _ => DecodingKey::from_jwk(jwk)
                .map(Self::Library)
                .map_err(|_broken| UnusableKey::Malformed),
        }
    }

    fn verify(&self, token: &Compact<'_>, algorithm: SignatureAlgorithm) -> bool {
        let message = token.signed.as_bytes();
        match (self, algorithm.of_library()) {
            (Self::Library(key), Some(algorithm)) => {
                jsonwebtoken::crypto::verify(token.signature, message, key, algorithm)
                    .unwrap_or(false)
            }
            // Two numbers of 66 bytes, as RFC 7518 section 3.4 requires: the crypto library accepts no other length.
            (Self::P521(key), None) => URL_SAFE_NO_PAD
                .decode(token.signature)
                .is_ok_and(|signature| key.verify_sig(message, &signature).is_ok()),
            (Self::Library(_), None) | (Self::P521(_), Some(_)) => false,
        }
    }
}

/// An uncompressed point (SEC 1 section 2.3.3), verified to be on the curve.
fn p521(point: &EllipticCurveKeyParameters) -> Result<ParsedPublicKey, UnusableKey> {
    let bytes = [vec![4], decoded(&point.x)?, decoded(&point.y)?].concat();
    ParsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, bytes).map_err(|_broken| UnusableKey::Malformed)
}

impl KeyKind {
    /// RFC 7518 section 3. An HMAC key must be at least as long as the hash (section 3.2).
    fn is_for(self, algorithm: SignatureAlgorithm) -> bool {
        match algorithm {
            SignatureAlgorithm::RS256
            | SignatureAlgorithm::RS384
            | SignatureAlgorithm::RS512
            | SignatureAlgorithm::PS256
            | SignatureAlgorithm::PS384
            | SignatureAlgorithm::PS512 => self == Self::Rsa,
            SignatureAlgorithm::ES256 => self == Self::P256,
            SignatureAlgorithm::ES384 => self == Self::P384,
            SignatureAlgorithm::ES512 => self == Self::P521,
            SignatureAlgorithm::EdDSA => self == Self::Ed25519,
            SignatureAlgorithm::HS256 => self.is_secret_of(32),
            SignatureAlgorithm::HS384 => self.is_secret_of(48),
            SignatureAlgorithm::HS512 => self.is_secret_of(64),
        }
    }

    fn is_secret_of(self, least: usize) -> bool {
        matches!(self, Self::Symmetric { bytes } if bytes >= least)
    }
}

fn kind_of(parameters: &AlgorithmParameters) -> Result<KeyKind, UnusableKey> {
    match parameters {
        AlgorithmParameters::RSA(rsa) => {
            let modulus = decoded(&rsa.n)?;
            let size = modulus.iter().skip_while(|b| **b == 0).count();
            if RSA_BYTES.contains(&size) {
                Ok(KeyKind::Rsa)
            } else {
                Err(UnusableKey::RsaSize)
            }
        }
        AlgorithmParameters::EllipticCurve(point) => {
            let size = (decoded(&point.x)?.len(), decoded(&point.y)?.len());
            match (&point.curve, size) {
                (EllipticCurve::P256, (32, 32)) => Ok(KeyKind::P256),
                (EllipticCurve::P384, (48, 48)) => Ok(KeyKind::P384),
                (EllipticCurve::P521, (66, 66)) => Ok(KeyKind::P521),
                (EllipticCurve::P256 | EllipticCurve::P384 | EllipticCurve::P521, _) => {
                    Err(UnusableKey::Malformed)
                }
                _ => Err(UnusableKey::Kind),
            }
        }
        AlgorithmParameters::OctetKeyPair(pair) => match &pair.curve {
            EllipticCurve::Ed25519 if decoded(&pair.x)?.len() == 32 => Ok(KeyKind::Ed25519),
            EllipticCurve::Ed25519 => Err(UnusableKey::Malformed),
            _ => Err(UnusableKey::Kind),
        },
        AlgorithmParameters::OctetKey(secret) => match decoded(&secret.value)?.len() {
            bytes if bytes >= 32 => Ok(KeyKind::Symmetric { bytes }),
            _ => Err(UnusableKey::SymmetricSize),
        },
        _ => Err(UnusableKey::Kind),
    }
}

fn decoded(text: &str) -> Result<Vec<u8>, UnusableKey> {
    URL_SAFE_NO_PAD
        .decode(text)
        .map_err(|_other| UnusableKey::Malformed)
}

/// The id of a key without one of its own: its SHA-256 thumbprint (RFC 7638).
pub(crate) fn thumbprint(jwk: &Jwk) -> Option<String> {
    jwk.thumbprint(ThumbprintHash::SHA256).ok()
}

/// Keys by id. Keys of different types may share one (RFC 7517 section 4.5).
#[derive(Debug, Default)]
pub(crate) struct KeySet(HashMap<String, Vec<VerificationKey>>);

impl KeySet {
    pub(crate) fn insert(&mut self, id: String, key: VerificationKey) {
        self.0.entry(id).or_default().push(key);
    }

    pub(crate) fn get(&self, id: &str) -> Vec<VerificationKey> {
        self.0.get(id).cloned().unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// RFC 7515 appendix A.4.
    #[test]
    fn the_rfc_s_es512_signature_is_verified() {
        let jwk = json!({"kty": "EC", "crv": "P-521",
            "x": "AekpBQ8ST8a8VcfVOTNl353vSrDCLLJXmPk06wTjxrrjcBpXp5EOnYG_NjFZ6OvLFV1jSfS9tsz4qUxcWceqwQGk",
            "y": "ADSmRA43Z1DSNx_RvcLI87cdL07l6jQyyBXMoxVg_l2Th-x3S1WDhjDly79ajL4Kkd0AZMaZmh9ubmf63e3kyMj2"});
        let key = VerificationKey::from_jwk(&serde_json::from_value(jwk).unwrap(), Some("ES512"))
            .unwrap();
        let token = "eyJhbGciOiJFUzUxMiJ9.UGF5bG9hZA.AdwMgeerwtHoh-l192l60hp9wAHZFVJbLfD_UxMi70cwnZOYaRI1bKPWROc-mZZqwqT2SI-KGDKB34XO0aw_7XdtAG8GaSwFKdCAPZgoXD2YBJZCPEX3xKpRwcdOO8KpEHwJjyqOgzDO7iKvU8vcnwNrmxYbSW9ERBXukOXolLzeO_Jn";
        let verified = |token: &str| {
            key.verify(
                &Compact::parse(token.as_bytes()).unwrap(),
                SignatureAlgorithm::ES512,
            )
        };
        assert!(verified(token));
        assert!(!verified(&token.replacen("UGF5", "UGF6", 1)));
    }
}
