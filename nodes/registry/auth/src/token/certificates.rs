//! The trusted certificates (`rootcertbundle`), and chains that lead to them.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use data_encoding::BASE32;
use jsonwebtoken::jwk::{
    AlgorithmParameters, CommonParameters, EllipticCurve, EllipticCurveKeyParameters, Jwk,
    OctetKeyPairParameters, RSAKeyParameters,
};
use roadstead_pem::FileFault;
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use sha2::{Digest as _, Sha256};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521, OID_SIG_ED25519};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;

use super::key::{KeySet, UnusableKey, VerificationKey, thumbprint};

/// Why a bundle cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BundleMistake {
    #[error("it {0}")]
    Unreadable(#[from] FileFault),
    #[error("certificate {0} is malformed")]
    Malformed(usize),
    #[error("certificate {0}: its key cannot be used: {1}")]
    Key(usize, UnusableKey),
}

/// Trusted certificates. They may have issued others.
#[derive(Debug)]
pub(crate) struct Bundle {
    certificates: Vec<Trusted>,
    /// Their keys by thumbprint, and by the key ids of older token servers.
    pub(crate) keys: KeySet,
}

#[derive(Debug)]
struct Trusted {
    der: CertificateDer<'static>,
    anchor: TrustAnchor<'static>,
    /// Seconds since 1970.
    valid: RangeInclusive<i64>,
    key: VerificationKey,
}

impl Bundle {
    pub(crate) fn parse(content: &[u8]) -> Result<Self, BundleMistake> {
        let mut certificates = Vec::new();
        let mut keys = KeySet::default();
        for (number, der) in (1..).zip(roadstead_pem::certificates(content)?) {
            let (trusted, names) = Trusted::parse(&der, number)?;
            for name in names {
                keys.insert(name, trusted.key.clone());
            }
            certificates.push(trusted);
        }
        Ok(Self { certificates, keys })
    }

    /// The key of the chain's first certificate, if the chain leads to the bundle and is valid now.
    pub(crate) fn key_of(
        &self,
        chain: &[Vec<u8>],
        now: SystemTime,
    ) -> Result<VerificationKey, &'static str> {
        let since = now.duration_since(SystemTime::UNIX_EPOCH);
        let now = since.map_err(|_before| "the clock stands before 1970")?;
        let (leaf, others) = chain.split_first().ok_or("the chain is empty")?;
        let seconds = i64::try_from(now.as_secs());
        let is_valid = |it: &&Trusted| seconds.is_ok_and(|now| it.valid.contains(&now));
        let valid = || self.certificates.iter().filter(is_valid);
        // A certificate of the bundle itself. Most are self-signed and marked as authorities, which path validation refuses for a
        // leaf.
        if let Some(same) = valid().find(|trusted| trusted.der.as_ref() == leaf.as_slice()) {
            return Ok(same.key.clone());
        }
        let leaf = CertificateDer::from(leaf.as_slice());
        let others: Vec<_> = others
            .iter()
            .map(|der| CertificateDer::from(der.as_slice()))
            .collect();
        let anchors: Vec<_> = valid().map(|trusted| trusted.anchor.clone()).collect();
        let end = EndEntityCert::try_from(&leaf).map_err(|_other| "the leaf is malformed")?;
        end.verify_for_usage(
            webpki::ALL_VERIFICATION_ALGS,
            &anchors,
            &others,
            UnixTime::since_unix_epoch(now),
            AnyUsage,
            None,
            None,
        )
        .map_err(|_reason| "the chain does not lead to the bundle, or is not valid now")?;
        let (_, parsed) =
            X509Certificate::from_der(&leaf).map_err(|_other| "the leaf is malformed")?;
        key_of(&parsed)
            .map(|(key, _)| key)
            .map_err(|_unusable| "the leaf's key cannot be used")
    }
}

impl Trusted {
    fn parse(
        der: &CertificateDer<'static>,
        number: usize,
    ) -> Result<(Self, Vec<String>), BundleMistake> {
        let malformed = || BundleMistake::Malformed(number);
        let anchor = webpki::anchor_from_trusted_cert(der).map_err(|_other| malformed())?;
        let (_, parsed) = X509Certificate::from_der(der).map_err(|_other| malformed())?;
        let (key, jwk) = key_of(&parsed).map_err(|reason| BundleMistake::Key(number, reason))?;
        let mut names = vec![libtrust_id(parsed.public_key().raw)];
        names.extend(thumbprint(&jwk));
        let validity = parsed.validity();
        let trusted = Self {
            der: der.clone(),
            anchor: anchor.to_owned(),
            valid: validity.not_before.timestamp()..=validity.not_after.timestamp(),
            key,
        };
        Ok((trusted, names))
    }
}

/// There is no extended key usage for tokens. The CNCF registry accepts any, too.
struct AnyUsage;

impl ExtendedKeyUsageValidator for AnyUsage {
    fn validate(&self, mut usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        usages.try_for_each(|usage| usage.map(drop))
    }
}

/// The key of a certificate, also as a JWK.
fn key_of(certificate: &X509Certificate<'_>) -> Result<(VerificationKey, Jwk), UnusableKey> {
    let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let info = certificate.public_key();
    let algorithm = match info.parsed() {
        Ok(PublicKey::RSA(rsa)) => AlgorithmParameters::RSA(RSAKeyParameters {
            n: encode(without_zeros(rsa.modulus)),
            e: encode(without_zeros(rsa.exponent)),
            ..RSAKeyParameters::default()
        }),
        Ok(PublicKey::EC(point)) => {
            let curve = info
                .algorithm
                .parameters
                .as_ref()
                .and_then(|any| any.as_oid().ok());
            let (curve, size) = match curve {
                Some(oid) if oid == OID_EC_P256 => (EllipticCurve::P256, 32),
                Some(oid) if oid == OID_NIST_EC_P384 => (EllipticCurve::P384, 48),
                Some(oid) if oid == OID_NIST_EC_P521 => (EllipticCurve::P521, 66),
                _ => return Err(UnusableKey::Kind),
            };
            // 4 marks an uncompressed point (SEC 1 section 2.3.3).
            let [4, point @ ..] = point.data() else {
                return Err(UnusableKey::Malformed);
            };
            let (x, y) = point.split_at_checked(size).ok_or(UnusableKey::Malformed)?;
            AlgorithmParameters::EllipticCurve(EllipticCurveKeyParameters {
                curve,
                x: encode(x),
                y: encode(y),
                ..EllipticCurveKeyParameters::default()
            })
        }
        _ if info.algorithm.algorithm == OID_SIG_ED25519 => {
            AlgorithmParameters::OctetKeyPair(OctetKeyPairParameters {
                curve: EllipticCurve::Ed25519,
                x: encode(&info.subject_public_key.data),
                ..OctetKeyPairParameters::default()
            })
        }
        _ => return Err(UnusableKey::Kind),
    };
    let common = CommonParameters::default();
    let jwk = Jwk { common, algorithm };
    Ok((VerificationKey::from_jwk(&jwk, None)?, jwk))
}

fn without_zeros(bytes: &[u8]) -> &[u8] {
    let zeros = bytes.iter().take_while(|b| **b == 0).count();
    bytes.get(zeros..).unwrap_or_default()
}

/// The key id of `registry:2`, and of token servers made for it: the first 240 bits of the key's SHA-256 in base 32, in
/// groups of four.
fn libtrust_id(public_key_info: &[u8]) -> String {
    let digest = Sha256::digest(public_key_info);
    let letters = BASE32.encode(&digest[..30]);
    let groups: Vec<_> = letters
        .as_bytes()
        .chunks(4)
        .map(String::from_utf8_lossy)
        .collect();
    groups.join(":")
}

#[cfg(test)]
mod tests;
