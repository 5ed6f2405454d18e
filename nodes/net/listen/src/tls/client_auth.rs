//! Client certificates: modes and verification.

use std::sync::Arc;

use roadstead_config::ClientAuth;
use roadstead_pem::Contents;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::TlsError;
use super::parsed_certificate::ParsedCertificate;

/// The verifier for these files of client CAs.
pub(super) fn verifier(
    client_cas: &[Contents],
    mode: ClientAuth,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let (mut roots, mut listed) = (RootCertStore::empty(), Vec::new());
    for file in client_cas {
        let added = file.add_authorities(&mut roots);
        listed.extend(added.map_err(|error| TlsError::file("clientcas", error))?);
    }
    let roots = Arc::new(roots);
    let hints = roots.subjects();
    let trusted = if mode.verifies() {
        let chains = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider))
            .build()
            .map_err(|error| TlsError::Refused(Error::General(error.to_string())))?;
        Trusted::ChainOrListed { chains, listed }
    } else {
        Trusted::Any
    };
    Ok(Arc::new(ClientVerifier {
        required: mode.requires(),
        hints,
        algorithms: provider.signature_verification_algorithms,
        trusted,
    }))
}

/// The certificates that are accepted.
#[derive(Debug)]
enum Trusted {
    Any,
    /// Those that a client CA signed, and those that are listed among the client CAs, as in Go: a self-signed client
    /// certificate is listed itself, and openssl marks it as a CA certificate.
    ChainOrListed {
        chains: Arc<dyn ClientCertVerifier>,
        listed: Vec<CertificateDer<'static>>,
    },
}

/// Accepts a trusted certificate whose key the client has.
#[derive(Debug)]
struct ClientVerifier {
    required: bool,
    /// The names of the client CAs, which help a client with several certificates to choose. Go sends them too.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    trusted: Trusted,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let (chains, listed) = match &self.trusted {
            Trusted::Any => return Ok(ClientCertVerified::assertion()),
            Trusted::ChainOrListed { chains, listed } => (chains, listed),
        };
        let by_chain = chains.verify_client_cert(end_entity, intermediates, now);
        by_chain.or_else(|refused| {
            let is_listed = listed.iter().any(|listed| listed == end_entity);
            let is_usable =
                |parsed: ParsedCertificate<'_>| parsed.is_valid_at(now) && parsed.is_for_clients();
            if is_listed && ParsedCertificate::parse(end_entity).is_some_and(is_usable) {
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
