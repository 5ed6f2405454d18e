//! The stored state: all that another process needs to continue an order. It contains private keys and has no `Debug`.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// Stored as JSON. A later version may add fields with defaults; this one ignores them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AcmeDocument {
    /// The authority of the account and the order: the URL of its directory.
    pub(crate) directory: String,
    /// Credentials, as the ACME library serializes them.
    pub(crate) account: Option<serde_json::Value>,
    pub(crate) order: Option<PendingOrder>,
    pub(crate) challenges: Vec<ChallengeResponse>,
    pub(crate) certificate: Option<IssuedCertificate>,
    /// Attempts since the last success.
    pub(crate) tries: u32,
    /// Earliest time of the next order, in seconds since 1970.
    pub(crate) not_before: u64,
    /// A process works on an order, or died doing so.
    pub(crate) under_way: bool,
    /// The error of the last attempt.
    pub(crate) failure: Option<String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PendingOrder {
    pub(crate) url: String,
    pub(crate) hosts: Vec<String>,
    /// Private key of the future certificate, in PEM. Stored with the order, so that another process finalizes the same request.
    pub(crate) key: String,
}

/// The response that the authority expects (RFC 8555, section 8.1). Public.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ChallengeResponse {
    pub(crate) host: String,
    pub(crate) token: String,
    pub(crate) authorization: String,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct IssuedCertificate {
    /// In PEM, leaf first.
    pub(crate) chain: String,
    pub(crate) key: String,
    /// In seconds since 1970.
    pub(crate) not_before: u64,
    pub(crate) not_after: u64,
    /// 0 after a change of the authority.
    pub(crate) renew_at: u64,
}

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidCertificate {
    #[error("not a PEM certificate with its private key")]
    Malformed,
    #[error("private key does not match certificate")]
    Mismatch,
}

impl IssuedCertificate {
    /// Parses chain and key. `renew_at` is the expiry until it is set.
    pub(crate) fn of(chain: String, key: String) -> Result<Self, InvalidCertificate> {
        let ders: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
        let ders = ders.map_err(|_pem| InvalidCertificate::Malformed)?;
        let leaf = ders.first().ok_or(InvalidCertificate::Malformed)?;
        let (_, parsed) =
            X509Certificate::from_der(leaf).map_err(|_x509| InvalidCertificate::Malformed)?;
        let seconds = |time: i64| u64::try_from(time).unwrap_or_default();
        let not_before = seconds(parsed.validity().not_before.timestamp());
        let not_after = seconds(parsed.validity().not_after.timestamp());
        let der = PrivateKeyDer::from_pem_slice(key.as_bytes());
        let der = der.map_err(|_pem| InvalidCertificate::Malformed)?;
        CertifiedKey::from_der(ders, der, &aws_lc_rs::default_provider())
            .map_err(|_other_key| InvalidCertificate::Mismatch)?;
        Ok(Self {
            chain,
            key,
            not_before,
            not_after,
            renew_at: not_after,
        })
    }

    /// Whether it covers all of these names.
    pub(crate) fn is_for(&self, hosts: &[String]) -> bool {
        let names = self.names().unwrap_or_default();
        hosts.iter().all(|host| names.contains(host))
    }

    fn names(&self) -> Option<BTreeSet<String>> {
        let leaf = CertificateDer::from_pem_slice(self.chain.as_bytes()).ok()?;
        let (_, parsed) = X509Certificate::from_der(&leaf).ok()?;
        let names = parsed.subject_alternative_name().ok()??;
        let names = names.value.general_names.iter();
        let dns = names.filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        });
        Some(dns.collect())
    }

    pub(crate) fn not_after(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.not_after)
    }
}

impl AcmeDocument {
    /// Drops account and order of another authority, and an order for other names. Another authority's certificate is due
    /// at once, and stays in use until there is a new one.
    pub(crate) fn fit(&mut self, directory: &str, hosts: &[String]) {
        if self.directory != directory {
            directory.clone_into(&mut self.directory);
            self.account = None;
            self.order = None;
            self.challenges.clear();
            self.tries = 0;
            self.not_before = 0;
            if let Some(certificate) = &mut self.certificate {
                certificate.renew_at = 0;
            }
        }
        if self
            .order
            .as_ref()
            .is_some_and(|order| order.hosts != hosts)
        {
            self.order = None;
            self.challenges.clear();
        }
    }
}
