//! TLS to nodes: the trusted authorities and the gateway's own certificate. Both are reloaded when their files change.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use roadstead_config::UpstreamTls;
use roadstead_pem::{Contents, FileError, Pair, PairError};
use roadstead_util::{Alarm, Problem};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, Error as Tls, InvalidMessage};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The TLS settings for connections to nodes. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("ClientTls({:?})", self.0.settings.name)]
pub struct ClientTls(Arc<ClientTlsState>);

struct ClientTlsState {
    settings: UpstreamTls,
    /// The ALPN protocol.
    alpn: &'static str,
    /// The digest of the files at the start.
    digest: FilesDigest,
    /// The configuration for new connections.
    current: RwLock<Arc<ClientConfig>>,
    refused_reload: Alarm,
}

/// A digest of the contents of all files.
type FilesDigest = [u8; 32];

/// Errors of the TLS files. All but the last begin with the setting below `gateway.upstreamtls`.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamTlsError {
    /// The file of certificate authorities is invalid.
    #[error("ca: {0}")]
    Authorities(FileError),
    /// The gateway's certificate or key is invalid.
    #[error(transparent)]
    Identity(#[from] PairError),
    /// The TLS library rejects the combination.
    #[error("these files do not match: {0}")]
    Refused(Tls),
}

impl ClientTls {
    /// Reads the files: the certificate authorities to trust, and the gateway's certificate chain and key. Blocks.
    pub fn load(settings: &UpstreamTls, alpn: &'static str) -> Result<Self, UpstreamTlsError> {
        Ok(Self(Arc::new(ClientTlsState {
            settings: settings.clone(),
            alpn,
            digest: digest(settings),
            current: RwLock::new(Arc::new(read(settings, alpn)?)),
            refused_reload: Alarm::default(),
        })))
    }

    /// Reloads the files when they change. An error is logged once, and the previous configuration stays.
    pub async fn watch(self, every: Duration) -> Infallible {
        let mut last = self.0.digest;
        loop {
            tokio::time::sleep(every).await;
            let shared = Arc::clone(&self.0);
            let checked = tokio::task::spawn_blocking(move || shared.reload_if_changed(last)).await;
            last = checked.unwrap_or(last);
        }
    }

    pub(super) async fn connect<S>(&self, stream: S, server: &str) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = self.0.settings.name.as_deref().unwrap_or(server);
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::clone(&self.0.current.read()));
        connector.connect(name, stream).await.map_err(explained)
    }
}

/// Names cause and remedy of a failed handshake, where the library's text does not.
fn explained(error: io::Error) -> io::Error {
    let text = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Tls::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the node does not speak TLS: give it http.tls, or remove gateway.upstreamtls"
                .to_owned()
        }
        Some(Tls::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => {
            format!("{error}: the node's certificate is not signed by gateway.upstreamtls.ca")
        }
        Some(Tls::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => format!("{error}; write a name of the certificate in gateway.upstreamtls.name"),
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

impl ClientTlsState {
    /// Reloads the files if their digest differs from `before`.
    fn reload_if_changed(&self, before: FilesDigest) -> FilesDigest {
        let digest = digest(&self.settings);
        if digest != before {
            match read(&self.settings, self.alpn) {
                Ok(config) => {
                    *self.current.write() = Arc::new(config);
                    self.refused_reload.clear();
                    tracing::info!("gateway.upstreamtls: reloaded the certificate files");
                }
                Err(error) => {
                    tracing::error!(%error, "gateway.upstreamtls: could not reload the certificate files; still using the previous ones");

                    let sentence = format!(
                        "The files of gateway.upstreamtls could not be reloaded, and the previous ones stay in use: {error}"
                    );
                    self.refused_reload
                        .raise(Problem::warning("certificate renewal", sentence));
                }
            }
        }
        digest
    }
}

fn digest(files: &UpstreamTls) -> FilesDigest {
    let identity = files.identity.iter().flat_map(|(chain, key)| [chain, key]);
    let mut hasher = Sha256::new();
    for path in std::iter::once(&files.ca).chain(identity) {
        // A file may be missing for a moment while it is replaced.
        let contents = Contents::read(path);
        hasher.update(Sha256::digest(
            contents.as_ref().map_or(&[][..], Contents::bytes),
        ));
    }
    hasher.finalize().into()
}

fn read(files: &UpstreamTls, alpn: &str) -> Result<ClientConfig, UpstreamTlsError> {
    let roots = roadstead_pem::authorities(&files.ca).map_err(UpstreamTlsError::Authorities)?;
    let builder = roadstead_http_client::trusting_roots(roots.into());
    let mut config = match &files.identity {
        None => builder.with_no_client_auth(),
        Some((chain, key)) => {
            let Pair { chain, key } = Pair::read(chain, key)?;
            builder
                .with_client_auth_cert(chain, key)
                .map_err(UpstreamTlsError::Refused)?
        }
    };
    config.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    Ok(config)
}
