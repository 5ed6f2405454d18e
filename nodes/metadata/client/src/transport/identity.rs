//! The credentials of a process: a key derived from the cluster's secret, or the operator's certificates.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Salt};
use aws_lc_rs::signature::Ed25519KeyPair;
use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};
use roadstead_pem::{FileError, Pair, PairError, authorities};
use rustls::crypto::{CryptoProvider, aws_lc_rs as provider};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};

use super::connect_failure::PeerAuth;
use super::pinned_key::PinnedKey;

/// Bytes of a secret at least. Any client that reaches a port sees the derived public key, and can test guesses
/// offline.
pub const SHORTEST_SECRET: usize = 16;

/// Versioned, so that another use of the secret derives another key.
const SALT: &[u8] = b"roadstead cluster";
const PURPOSE: &[u8] = b"transport key, version 1";

/// The name in certificates that are made from the secret. Only their key is checked.
const NAME: &str = "cluster.roadstead.invalid";

/// The operator's certificate, its key, and the authority of all processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub ca: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("the cluster's secret has fewer than {SHORTEST_SECRET} bytes")]
    ShortSecret,
    #[error("a key cannot be made from the cluster's secret")]
    Derivation,
    #[error("a certificate cannot be made from the cluster's secret: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Pair(#[from] PairError),
    #[error("ca: {0}")]
    Authorities(FileError),
    #[error("ca: {}: {reason}", path.display())]
    Authority { path: PathBuf, reason: String },
}

/// Server and client side of mutual TLS.
#[derive(Clone)]
pub struct ClusterIdentity {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// Whether the name in a certificate is checked, as for an operator's.
    checks_names: bool,
}

impl ClusterIdentity {
    /// Accepts every process with the same secret, and no other.
    pub fn from_secret(secret: &[u8]) -> Result<Self, IdentityError> {
        if secret.len() < SHORTEST_SECRET {
            return Err(IdentityError::ShortSecret);
        }
        let pair = key_pair(secret)?;
        let chain = vec![certificate(&pair)?];
        let key = || PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pair.serialize_der()));
        let crypto = Arc::new(provider::default_provider());
        let pinned = PinnedKey::new(pair.subject_public_key_info(), Arc::clone(&crypto));
        let pinned = Arc::new(pinned);
        let client_verifier: Arc<dyn ClientCertVerifier> = Arc::<PinnedKey>::clone(&pinned);
        let server = server(&crypto)?
            .with_client_cert_verifier(client_verifier)
            .with_single_cert(chain.clone(), key())?;
        let client = ClientConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(pinned)
            .with_client_auth_cert(chain, key())?;
        Ok(Self::of(server, client, false))
    }

    /// Accepts processes with a certificate of the same authority, for the name at which they are reached.
    pub fn from_files(files: &IdentityFiles) -> Result<Self, IdentityError> {
        let Pair { chain, key } = Pair::read(&files.certificate, &files.key)?;
        let roots = authorities(&files.ca).map_err(IdentityError::Authorities)?;
        let roots = Arc::new(roots);
        let crypto = Arc::new(provider::default_provider());
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&crypto))
                .build()
                .map_err(|error| IdentityError::Authority {
                    path: files.ca.clone(),
                    reason: error.to_string(),
                })?;
        let server = server(&crypto)?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())?;
        let client = ClientConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        Ok(Self::of(server, client, true))
    }

    fn of(mut server: ServerConfig, mut client: ClientConfig, checks_names: bool) -> Self {
        server.alpn_protocols = vec![b"h2".to_vec()];
        client.alpn_protocols = vec![b"h2".to_vec()];
        Self {
            server: Arc::new(server),
            client: Arc::new(client),
            checks_names,
        }
    }

    pub(super) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    pub(super) fn auth(&self) -> PeerAuth {
        if self.checks_names {
            PeerAuth::Certificates
        } else {
            PeerAuth::Secret
        }
    }

    pub(super) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.client)
    }

    /// The name that the other process's certificate must have.
    pub(super) fn name_of(&self, host: &str) -> Option<ServerName<'static>> {
        let name = if self.checks_names { host } else { NAME };
        ServerName::try_from(name.to_owned()).ok()
    }
}

impl fmt::Debug for ClusterIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterIdentity")
    }
}

fn certificate(pair: &KeyPair) -> Result<CertificateDer<'static>, IdentityError> {
    let params = CertificateParams::new(vec![NAME.to_owned()])?;
    Ok(params.self_signed(pair)?.der().clone())
}

fn server(
    crypto: &Arc<CryptoProvider>,
) -> Result<rustls::ConfigBuilder<ServerConfig, rustls::WantsVerifier>, rustls::Error> {
    ServerConfig::builder_with_provider(Arc::clone(crypto)).with_protocol_versions(&[&TLS13])
}

/// An Ed25519 key whose seed is derived from the secret with HKDF-SHA256.
fn key_pair(secret: &[u8]) -> Result<KeyPair, IdentityError> {
    let unspecified = |_unspecified| IdentityError::Derivation;
    let mut seed = [0; 32];
    Salt::new(HKDF_SHA256, SALT)
        .extract(secret)
        .expand(&[PURPOSE], Seed)
        .and_then(|derived| derived.fill(&mut seed))
        .map_err(unspecified)?;
    let pair = Ed25519KeyPair::from_seed_unchecked(&seed)
        .map_err(|_rejected| IdentityError::Derivation)?;
    let document = pair.to_pkcs8v1().map_err(unspecified)?;
    let der = PrivatePkcs8KeyDer::from(document.as_ref().to_vec());
    Ok(KeyPair::try_from(&der)?)
}

/// Length of an Ed25519 seed.
struct Seed;

impl KeyType for Seed {
    fn len(&self) -> usize {
        32
    }
}

#[cfg(test)]
impl ClusterIdentity {
    /// Presents no certificate.
    pub(super) fn without_client_certificate(mut self) -> Self {
        let mut client = ClientConfig::clone(&self.client);
        client.client_auth_cert_resolver = Arc::new(Nothing);
        self.client = Arc::new(client);
        self
    }

    /// Presents the certificate of one secret, and signs with the key of another.
    pub(super) fn with_stolen_certificate(of: &[u8], mine: &[u8]) -> Self {
        let (owner, thief) = (key_pair(of).unwrap(), key_pair(mine).unwrap());
        let mut identity = Self::from_secret(of).unwrap();
        let mut client = ClientConfig::clone(&identity.client);
        let der = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(thief.serialize_der()));
        let key =
            provider::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(der.secret_der().to_vec()));
        let certified =
            rustls::sign::CertifiedKey::new(vec![certificate(&owner).unwrap()], key.unwrap());
        client.client_auth_cert_resolver =
            Arc::new(rustls::sign::SingleCertAndKey::from(certified));
        identity.client = Arc::new(client);
        identity
    }
}

/// Resolves no certificate.
#[cfg(test)]
#[derive(Debug)]
struct Nothing;

#[cfg(test)]
impl rustls::client::ResolvesClientCert for Nothing {
    fn resolve(
        &self,
        _hints: &[&[u8]],
        _schemes: &[rustls::SignatureScheme],
    ) -> Option<Arc<rustls::sign::CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}
