//! Responses to the challenges of the certificate authority.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use parking_lot::Mutex;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use roadstead_listen::ChallengeCertificate;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::document::{AcmeDocument, ChallengeResponse};

/// Responses to HTTP-01 challenges. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("ChallengeResponses")]
pub struct ChallengeResponses(pub(crate) Arc<Mutex<AcmeDocument>>);

impl ChallengeResponses {
    /// The content of `/.well-known/acme-challenge/TOKEN`.
    pub fn get(&self, token: &str) -> Option<String> {
        let adopted = self.0.lock();
        let challenge = adopted.challenges.iter().find(|it| it.token == token)?;
        Some(challenge.authorization.clone())
    }
}

/// The response to a TLS-ALPN-01 challenge: a self-signed certificate for the name, with the digest of the key authorization
/// (RFC 8737, section 3).
pub(crate) fn validation(answer: &ChallengeResponse) -> Result<ChallengeCertificate, rcgen::Error> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(vec![answer.host.clone()])?;
    let proof = digest(&SHA256, answer.authorization.as_bytes());
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(proof.as_ref())];
    let certificate = params.self_signed(&key)?;
    let der = PrivatePkcs8KeyDer::from(key.serialize_der());
    Ok(ChallengeCertificate {
        host: answer.host.clone(),
        certificate: certificate.der().clone(),
        key: PrivateKeyDer::Pkcs8(der),
    })
}
