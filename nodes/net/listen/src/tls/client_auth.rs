//! Client certificates: modes and verification.

use std::sync::Arc;

use roadstead_config::TlsSettings;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::files::TlsFiles;
use super::parsed_certificate::ParsedCertificate;
use super::{TlsError, TlsOptions};

/// The certificate of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The subject's common name, if it has exactly one.
    pub common_name: Option<String>,
    /// Whether a client CA signed the certificate, or lists it. If not, the client can have made it itself, with any
    /// name.
    pub verified: bool,
}

impl ClientCertificate {
    pub(super) fn new(der: &CertificateDer<'_>, settings: &TlsSettings) -> Self {
        Self {
            common_name: ParsedCertificate::parse(der).and_then(|parsed| parsed.common_name()),
            verified: settings
                .clients
                .as_ref()
                .is_some_and(|clients| clients.auth.verifies()),
        }
    }
}

/// The verifier for the configured client CAs. `None` without client CAs: no certificate is requested.
pub(super) fn verifier(
    files: &TlsFiles,
    options: &TlsOptions,
    provider: &Arc<CryptoProvider>,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
    let Some(clients) = &options.settings.clients else {
        return Ok(None);
    };
    let (roots, listed) = roots(files)?;
    let roots = Arc::new(roots);
    let mode = clients.auth;
    if !mode.verifies() {
        return Ok(Some(Arc::new(AnyCertificate {
            required: mode.requires(),
            hints: roots.subjects(),
            algorithms: provider.signature_verification_algorithms,
        })));
    }
    let builder = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider));
    let builder = if mode.requires() {
        builder
    } else {
        builder.allow_unauthenticated()
    };
    let chains = builder
        .build()
        .map_err(|error| TlsError::Refused(Error::General(error.to_string())))?;
    Ok(Some(Arc::new(ChainOrListed { chains, listed })))
}

/// The trust store of all client CA files, and their certificates.
fn roots(files: &TlsFiles) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), TlsError> {
    let mut roots = RootCertStore::empty();
    let mut all = Vec::new();
    for file in &files.client_cas {
        let listed = file.add_authorities(&mut roots);
        all.extend(listed.map_err(|error| TlsError::file("clientcas", error))?);
    }
    Ok((roots, all))
}

/// Accepts every certificate whose key the client has.
#[derive(Debug)]
struct AnyCertificate {
    required: bool,
    /// The names of the client CAs, which help a client with several certificates to choose. Go sends them too.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for AnyCertificate {
    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Accepts certificates that a client CA signed, and certificates that are listed among the client CAs, as Go does: a
/// self-signed client certificate is listed itself, and openssl marks it as a CA certificate.
#[derive(Debug)]
struct ChainOrListed {
    chains: Arc<dyn ClientCertVerifier>,
    listed: Vec<CertificateDer<'static>>,
}

impl ClientCertVerifier for ChainOrListed {
    fn client_auth_mandatory(&self) -> bool {
        self.chains.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let by_chain = self
            .chains
            .verify_client_cert(end_entity, intermediates, now);
        by_chain.or_else(|refused| {
            let is_listed = self.listed.iter().any(|listed| listed == end_entity);
            let may =
                |parsed: ParsedCertificate<'_>| parsed.is_valid_at(now) && parsed.is_for_clients();
            if is_listed && ParsedCertificate::parse(end_entity).is_some_and(may) {
                Ok(ClientCertVerified::assertion())
            } else {
                Err(refused)
            }
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
