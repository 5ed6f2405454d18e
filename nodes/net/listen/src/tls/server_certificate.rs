//! A certificate chain and its key.

use std::sync::Arc;
use std::time::SystemTime;

use roadstead_pem::{Contents, Pair};
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;

use super::TlsError;
use super::parsed_certificate::ParsedCertificate;

/// A certificate that the server presents.
#[derive(Debug)]
pub(super) struct ServerCertificate {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) not_after: SystemTime,
    /// The certificate's names in lower case; `*` may be the first label.
    pub(super) names: Vec<String>,
}

impl ServerCertificate {
    pub(super) fn of(
        settings: &str,
        (certificate, key): &(Contents, Contents),
        provider: &CryptoProvider,
    ) -> Result<Self, TlsError> {
        let Pair { chain, key } = Pair::of(certificate, key).map_err(|mistake| {
            TlsError::file(&format!("{settings}{}", mistake.setting), mistake.error)
        })?;
        let key = provider.key_provider.load_private_key(key);
        let key = key.map_err(TlsError::Refused)?;
        let leaf = chain.first().and_then(ParsedCertificate::parse);
        let (not_after, names) = leaf
            .map(|leaf| (leaf.not_after(), leaf.dns_names()))
            .ok_or(TlsError::Refused(rustls::Error::NoCertificatesPresented))?;
        Ok(Self {
            not_after,
            names,
            certified: Arc::new(CertifiedKey::new(chain, key)),
        })
    }
}
