//! Fields of certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;
use x509_parser::time::ASN1Time;

/// A parsed certificate. Version 1 is accepted too, as some clients do.
pub(super) struct ParsedCertificate<'a>(X509Certificate<'a>);

impl<'a> ParsedCertificate<'a> {
    /// `None` unless the bytes are exactly one certificate.
    pub(super) fn parse(der: &'a CertificateDer<'_>) -> Option<Self> {
        match X509Certificate::from_der(der) {
            Ok(([], parsed)) => Some(Self(parsed)),
            _other => None,
        }
    }

    pub(super) fn not_after(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds(self.0.validity().not_after))
    }

    pub(super) fn is_valid_at(&self, now: UnixTime) -> bool {
        let validity = self.0.validity();
        (seconds(validity.not_before)..=seconds(validity.not_after)).contains(&now.as_secs())
    }

    /// Whether the key usage is unrestricted, or includes client authentication (RFC 5280, section 4.2.1.12).
    pub(super) fn is_for_clients(&self) -> bool {
        match self.0.extended_key_usage() {
            Ok(None) => true,
            Ok(Some(usage)) => usage.value.client_auth || usage.value.any,
            Err(_malformed_or_twice) => false,
        }
    }

    /// Whether `subjectAltName` has a DNS name or an IP address. Go and rustls ignore the common name.
    pub(super) fn names_a_host(&self) -> bool {
        let Ok(Some(names)) = self.0.subject_alternative_name() else {
            return false;
        };
        let mut names = names.value.general_names.iter();
        names.any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_)))
    }

    /// The certificate's DNS names, in lower case.
    pub(super) fn dns_names(&self) -> Vec<String> {
        let Ok(Some(names)) = self.0.subject_alternative_name() else {
            return Vec::new();
        };
        let names = names.value.general_names.iter();
        names
            .filter_map(|name| match name {
                GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
                _other => None,
            })
            .collect()
    }
}

/// Seconds since 1970; earlier times count as 1970.
fn seconds(time: ASN1Time) -> u64 {
    u64::try_from(time.timestamp()).unwrap_or(0)
}
