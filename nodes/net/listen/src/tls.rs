//! TLS over any stream, with a certificate that can be replaced at runtime.

mod accept;
mod client_auth;
mod expiry;
mod kernel;
mod node_tls;
mod parsed_certificate;
mod reload;
mod serving_config;
mod sni;
mod suites;
mod supplied;

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::RwLock;
use roadstead_config::{CertificateFiles, CertificateSource, TlsSettings};
use roadstead_pem::FileError;
use tokio::sync::Mutex;

pub use accept::{AcceptError, PLAIN_HTTP_ANSWER, PlainHttp, TlsStream};
pub use kernel::{KernelTlsStream, RecordReader};
pub use node_tls::{NODE_TLS_MARK, NodeTls};
pub use supplied::{ChallengeCertificate, SuppliedCertificate};

use reload::ReloadState;
use serving_config::ServingConfig;

/// The options of a TLS server.
#[derive(Debug, Clone)]
pub struct TlsOptions {
    /// The section `tls`.
    pub settings: TlsSettings,
    /// Certificates for clients that request one of their names. The certificate of the settings is for all other
    /// clients.
    pub more: Vec<CertificateFiles>,
    /// Offers HTTP/2 by ALPN, in addition to HTTP/1.1.
    pub http2: bool,
    /// Supplies certificate and key, if the settings name no files.
    pub supplied: Option<SuppliedCertificate>,
}

impl TlsOptions {
    /// A server with one certificate and HTTP/2.
    pub fn new(settings: TlsSettings) -> Self {
        let supplied = match settings.identity {
            CertificateSource::Files(_) => None,
            CertificateSource::LetsEncrypt(_) => Some(SuppliedCertificate::default()),
        };
        Self {
            settings,
            more: Vec::new(),
            http2: true,
            supplied,
        }
    }

    /// The certificate in log lines: its path, or the section that orders it.
    fn certificate(&self) -> &Path {
        match &self.settings.identity {
            CertificateSource::Files(files) => &files.certificate,
            CertificateSource::LetsEncrypt(_) => Path::new("letsencrypt"),
        }
    }
}

/// A TLS server and its current certificate. Clones share it.
#[derive(Clone, derive_more::Debug)]
#[debug("ServerTls({:?})", self.0.options)]
pub struct ServerTls(Arc<ServerTlsState>);

struct ServerTlsState {
    options: TlsOptions,
    /// The configuration for new connections.
    served: RwLock<Arc<ServingConfig>>,
    /// Locked while the files are read and the result is applied: an older pair never replaces a newer one.
    state: Mutex<ReloadState>,
}

impl ServerTls {
    /// Reads the files and checks that they match. Blocks.
    pub fn load(mut options: TlsOptions) -> Result<Self, TlsError> {
        options.settings.in_kernel = options.settings.in_kernel && kernel::is_available();
        let (state, serving_config) = ReloadState::first(&options)?;
        Ok(Self(Arc::new(ServerTlsState {
            options,
            served: RwLock::new(Arc::new(serving_config)),
            state: Mutex::new(state),
        })))
    }

    /// When the first of the served certificates expires. `None` while there is no certificate.
    pub fn not_after(&self) -> Option<SystemTime> {
        self.served().not_after
    }

    /// The source of the certificate, if it does not come from files.
    pub fn supplied(&self) -> Option<&SuppliedCertificate> {
        self.0.options.supplied.as_ref()
    }

    fn served(&self) -> Arc<ServingConfig> {
        Arc::clone(&self.0.served.read())
    }
}

/// Why TLS cannot be served. The message begins with the setting below `http.tls` that has to change.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read, or lacks a certificate or key.
    #[error("{setting}: {error}")]
    File {
        /// The setting that names the file.
        setting: String,
        /// The problem of the file.
        error: FileError,
    },
    /// The TLS library rejects the combination.
    #[error("these settings cannot be combined")]
    Refused(#[source] rustls::Error),
    /// The process is shutting down.
    #[error("the process is shutting down")]
    Ending,
}

impl TlsError {
    fn file(setting: &str, error: FileError) -> Self {
        let setting = setting.to_owned();
        Self::File { setting, error }
    }
}
