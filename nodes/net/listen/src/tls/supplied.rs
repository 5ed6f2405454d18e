//! Certificates that do not come from files, and the challenge certificates with which a certificate authority
//! validates a name (TLS-ALPN-01, RFC 8737).

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ClientHello;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

/// The ALPN protocol of a validation, which ends after the handshake.
pub(super) const ACME: &[u8] = b"acme-tls/1";

/// The source for [`TlsOptions::supplied`](super::TlsOptions::supplied). Clones share it.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("SuppliedCertificate")]
pub struct SuppliedCertificate(Arc<Mutex<SuppliedState>>);

#[derive(Default)]
struct SuppliedState {
    /// Certificate chain and key in PEM.
    pair: Option<(Vec<u8>, Vec<u8>)>,
    challenges: HashMap<String, Arc<ServerConfig>>,
}

/// A certificate that proves control over a host name.
#[derive(derive_more::Debug)]
#[debug("ChallengeCertificate({host:?})")]
pub struct ChallengeCertificate {
    /// The host name in lower case.
    pub host: String,
    /// Self-signed, with the proof in an extension.
    pub certificate: CertificateDer<'static>,
    pub key: PrivateKeyDer<'static>,
}

impl SuppliedCertificate {
    /// Sets certificate chain and key, in PEM. New connections use them after
    /// [`ServerTls::reload_now`](super::ServerTls::reload_now).
    pub fn set_certificate(&self, chain: &[u8], key: &[u8]) {
        self.0.lock().pair = Some((chain.to_vec(), key.to_vec()));
    }

    /// Replaces all challenge certificates.
    pub fn set_challenges(
        &self,
        challenges: Vec<ChallengeCertificate>,
    ) -> Result<(), rustls::Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let configs = challenges.into_iter().map(|challenge| {
            let host = challenge.host.clone();
            Ok((host, Arc::new(config(challenge, &provider)?)))
        });
        let configs = configs.collect::<Result<_, rustls::Error>>()?;
        self.0.lock().challenges = configs;
        Ok(())
    }

    pub(super) fn pair(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        self.0.lock().pair.clone()
    }

    /// The configuration for a certificate authority that validates a known host. Such a client offers only this ALPN
    /// protocol.
    pub(super) fn challenge(&self, hello: &ClientHello<'_>) -> Option<Arc<ServerConfig>> {
        let mut offered = hello.alpn()?;
        if offered.next() != Some(ACME) || offered.next().is_some() {
            return None;
        }
        let host = hello.server_name()?.to_ascii_lowercase();
        self.0.lock().challenges.get(&host).map(Arc::clone)
    }
}

/// Requests no client certificate: a certificate authority has none.
fn config(
    challenge: ChallengeCertificate,
    provider: &Arc<CryptoProvider>,
) -> Result<ServerConfig, rustls::Error> {
    // The certificate is not parsed: it has a critical extension that only certificate authorities know.
    let key = provider.key_provider.load_private_key(challenge.key)?;
    let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![challenge.certificate], key));
    let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![ACME.to_vec()];
    Ok(config)
}
