//! A private key with its certificate chain.

use std::collections::VecDeque;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use crate::{Contents, FileError, FileFault};

/// A private key and its chain. `Debug` prints neither.
#[derive(derive_more::Debug)]
#[debug("Pair")]
pub struct Pair {
    /// The certificate of the key, then its issuers as far as the file has them, then the others.
    pub chain: Vec<CertificateDer<'static>>,
    /// The key of the first certificate.
    pub key: PrivateKeyDer<'static>,
}

/// Why certificate and key cannot be used together.
#[derive(Debug, thiserror::Error)]
#[error("{setting}: {error}")]
pub struct PairError {
    /// `certificate` or `key`: the name of the setting.
    pub setting: &'static str,
    /// The error of that file.
    pub error: FileError,
}

impl PairError {
    fn certificate(error: FileError) -> Self {
        let setting = "certificate";
        Self { setting, error }
    }

    fn key(error: FileError) -> Self {
        let setting = "key";
        Self { setting, error }
    }
}

impl Pair {
    /// Combines the certificates of one file with the key of another, or of the same. The certificates may be in any order, since
    /// bundles are made by hand.
    pub fn of(certificates: &Contents, key: &Contents) -> Result<Self, PairError> {
        let all = certificates
            .certificates()
            .map_err(PairError::certificate)?;
        let private = key.private_key().map_err(PairError::key)?;
        let signing = any_supported_type(&private)
            .map_err(|_unusable| PairError::key(key.error(FileFault::UnusableKey)))?;
        let own = signing.public_key();
        // Version 1 is accepted: `openssl x509 -req` makes it without extensions, and some clients accept it.
        let belongs = |der: &CertificateDer<'_>| {
            X509Certificate::from_der(der)
                .is_ok_and(|(_, parsed)| own.as_deref() == Some(parsed.public_key().raw))
        };
        let Some(leaf) = all.iter().position(belongs) else {
            let begins_well = all
                .first()
                .is_some_and(|der| X509Certificate::from_der(der).is_ok());
            return Err(if begins_well {
                let fault = FileFault::OtherKey(certificates.path().to_owned());
                PairError::key(key.error(fault))
            } else {
                PairError::certificate(certificates.error(FileFault::NotX509))
            });
        };
        Ok(Self {
            chain: ordered(all, leaf),
            key: private,
        })
    }

    /// Reads both files. Blocks.
    pub fn read(certificates: &Path, key: &Path) -> Result<Self, PairError> {
        let certificates = Contents::read(certificates).map_err(PairError::certificate)?;
        let key = Contents::read(key).map_err(PairError::key)?;
        Self::of(&certificates, &key)
    }

    /// Chain and key as PEM, for libraries that need text.
    pub fn to_pem(&self) -> (String, String) {
        (to_pem(&self.chain), key_to_pem(&self.key))
    }
}

/// A private key as PEM, for libraries that need text.
pub fn key_to_pem(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    block(label, key.secret_der())
}

/// Certificates as PEM, for libraries that need text.
pub fn to_pem(certificates: &[CertificateDer<'_>]) -> String {
    certificates
        .iter()
        .map(|der| block("CERTIFICATE", der))
        .collect()
}

fn block(label: &str, der: &[u8]) -> String {
    let base64 = STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n")
}

/// The certificate at `leaf`, then its issuers, then the others in their order.
fn ordered(all: Vec<CertificateDer<'static>>, leaf: usize) -> Vec<CertificateDer<'static>> {
    let mut left: VecDeque<_> = all.into();
    let mut chain = Vec::with_capacity(left.len());
    let mut next = Some(leaf);
    while let Some(certificate) = next.and_then(|at| left.remove(at)) {
        next = left.iter().position(|other| issued(other, &certificate));
        chain.push(certificate);
    }
    chain.extend(left);
    chain
}

/// Whether the subject of `issuer` is the issuer of `certificate`.
fn issued(issuer: &CertificateDer<'_>, certificate: &CertificateDer<'_>) -> bool {
    let issuer = X509Certificate::from_der(issuer);
    let certificate = X509Certificate::from_der(certificate);
    match (issuer, certificate) {
        (Ok((_, issuer)), Ok((_, certificate))) => {
            issuer.subject().as_raw() == certificate.issuer().as_raw()
        }
        _ => false,
    }
}
