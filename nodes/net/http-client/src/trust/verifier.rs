//! The check of a server's certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};

/// The certificates that are accepted.
#[derive(Debug)]
pub(super) enum Trusted {
    Any,
    /// Those that a root has signed, and a root's own, as in Go: openssl marks a self-signed certificate as a CA
    /// certificate, which path validation refuses for a server.
    Roots(Arc<RootCertStore>),
}

/// Accepts a trusted certificate whose key the server has.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trusted: Trusted,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// Whether the certificate has the subject and key of a root, and is valid for a server now. A server with that key could
/// sign any certificate, unless the root is limited to some names.
fn is_root(certificate: &CertificateDer<'_>, roots: &RootCertStore, now: UnixTime) -> bool {
    let mut own = RootCertStore::empty();
    own.add_parsable_certificates([certificate.clone()]);
    let anchor = own.roots.first();
    if !anchor.is_some_and(|it| it.name_constraints.is_none() && roots.roots.contains(it)) {
        return false;
    }
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
        return false;
    };
    let validity = parsed.validity();
    let period = validity.not_before.timestamp()..=validity.not_after.timestamp();
    let usage = parsed.extended_key_usage();
    period.contains(&now.as_secs().cast_signed())
        && usage.is_ok_and(|it| it.is_none_or(|it| it.value.server_auth))
}

/// Checks that the roots vouch for a server's certificate, whatever its names are.
pub fn verify_chain(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let parsed = ParsedCertificate::try_from(leaf)?;
    let all = default_provider().signature_verification_algorithms.all;
    match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all) {
        Err(_) if is_root(leaf, roots, now) => Ok(()),
        // The library names the mark of a CA, but the remedy is to trust the certificate.
        Err(rustls::Error::InvalidCertificate(CertificateError::Other(why)))
            if why.to_string() == "CaUsedAsEndEntity" =>
        {
            Err(CertificateError::UnknownIssuer.into())
        }
        verified => verified,
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Trusted::Roots(roots) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        verify_chain(certificate, intermediates, roots, now)?;
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair};

    use super::*;

    fn self_signed(change: fn(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["us.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().der().clone()
    }

    fn accepts(root: &CertificateDer<'static>, shown: &CertificateDer<'_>, host: &str) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(root.clone()).unwrap();
        let provider = default_provider();
        let verifier = ServerVerifier {
            trusted: Trusted::Roots(Arc::new(roots)),
            algorithms: provider.signature_verification_algorithms,
        };
        let name = ServerName::try_from(host).unwrap();
        let verified = verifier.verify_server_cert(shown, &[], &name, &[], UnixTime::now());
        verified.is_ok()
    }

    #[test]
    fn a_roots_own_certificate_needs_its_key_name_period_and_purpose() {
        let root = self_signed(|_| {});
        assert!(accepts(&root, &root, "us.example"));
        assert!(!accepts(&root, &root, "eu.example"));
        assert!(!accepts(&root, &self_signed(|_| {}), "us.example"));
        let expired = self_signed(|it| it.not_after = rcgen::date_time_ymd(2001, 1, 1));
        let for_clients =
            self_signed(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
        for unusable in [expired, for_clients] {
            assert!(!accepts(&unusable, &unusable, "us.example"));
        }
    }
}
