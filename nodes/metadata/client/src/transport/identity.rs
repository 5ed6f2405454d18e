//! The credentials of a process: a key derived from the cluster's secret, or the operator's certificates.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use roadstead_pem::{FileError, Pair, PairError, authorities};
use rustls::crypto::aws_lc_rs as provider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::connect_failure::PeerAuth;
use super::pinned_key::PinnedKey;
use super::secret_keys::{SecretKey, SecretKeys};

/// Bytes of a secret at least. Any client that reaches a port sees the derived public key, and can test guesses
/// offline.
pub const SHORTEST_SECRET: usize = 16;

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
#[derive(Clone, derive_more::Debug)]
#[debug("ClusterIdentity")]
pub struct ClusterIdentity {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    /// None with the operator's certificates.
    pub(super) keys: Option<Arc<SecretKeys>>,
    pub own_member: Option<OwnMember>,
}

/// The member on this machine. Behind NAT or without DNS, its listed address may not work from here.
#[derive(Debug, Clone)]
pub struct OwnMember {
    pub listed: String,
    pub local: SocketAddr,
}

impl ClusterIdentity {
    /// Accepts every process with one of these secrets, and no other.
    pub fn from_secrets(secret: &[u8], previous: Option<&[u8]>) -> Result<Self, IdentityError> {
        let crypto = Arc::new(provider::default_provider());
        let derive = |secret| SecretKey::derive(secret, &crypto);
        let keys = Arc::new(SecretKeys {
            current: derive(secret)?,
            previous: previous.map(derive).transpose()?,
        });
        let pinned = Arc::new(PinnedKey::new(Arc::clone(&keys), Arc::clone(&crypto)));
        let client_verifier: Arc<dyn ClientCertVerifier> = Arc::<PinnedKey>::clone(&pinned);
        let server = ServerConfig::builder_with_provider(Arc::clone(&crypto))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(client_verifier)
            .with_cert_resolver(Arc::<SecretKeys>::clone(&keys));
        let client = ClientConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(pinned)
            .with_client_cert_resolver(Arc::<SecretKeys>::clone(&keys));
        Ok(Self::of(server, client, Some(keys)))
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
        let server = ServerConfig::builder_with_provider(Arc::clone(&crypto))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())?;
        let client = ClientConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        Ok(Self::of(server, client, None))
    }

    fn of(
        mut server: ServerConfig,
        mut client: ClientConfig,
        keys: Option<Arc<SecretKeys>>,
    ) -> Self {
        server.alpn_protocols = vec![b"h2".to_vec()];
        client.alpn_protocols = vec![b"h2".to_vec()];
        Self {
            own_member: None,
            server: Arc::new(server),
            client: Arc::new(client),
            keys,
        }
    }

    /// The server side, for a node's port.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    /// The handshake with the node at `host`, for HTTP/1.1.
    pub async fn handshake(
        &self,
        stream: TcpStream,
        host: &str,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = self.name_of(host).ok_or(io::ErrorKind::InvalidInput)?;
        let connector = TlsConnector::from(Arc::clone(&self.client));
        connector.with_alpn(Vec::new()).connect(name, stream).await
    }

    pub(super) fn auth(&self) -> PeerAuth {
        match self.keys {
            Some(_) => PeerAuth::Secret,
            None => PeerAuth::Certificates,
        }
    }

    /// The server name of a connection. An operator's certificate must have it.
    pub(super) fn name_of(&self, host: &str) -> Option<ServerName<'static>> {
        let name = self.keys.as_deref().map(SecretKeys::server_name);
        ServerName::try_from(name.unwrap_or_else(|| host.to_owned())).ok()
    }
}
