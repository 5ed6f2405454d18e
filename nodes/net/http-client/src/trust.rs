//! The certificate authorities that may sign a server's certificate, and the certificate that the client shows.

mod identity;
mod verifier;

use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use http::Uri;
use http::uri::Scheme;
use parking_lot::Mutex;
use roadstead_pem::FileError;
use rustls::client::WantsClientCert;
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use tokio::time::Instant;

use identity::Identity;
pub use identity::InvalidIdentity;
pub use verifier::verify_chain;
use verifier::{ServerVerifier, Trusted};

/// The machine's certificates are read again after this time, so that an update of them needs no restart.
const REREAD_AFTER: Duration = Duration::from_mins(1);

/// The machine's certificates. All clients share them: parsed, they take a few hundred kilobytes.
static SYSTEM: Mutex<Option<SystemCertificates>> = Mutex::new(None);

struct SystemCertificates {
    config: Arc<ClientConfig>,
    roots: Arc<RootCertStore>,
    read_at: Instant,
}

/// The certificate authorities that a client accepts.
#[derive(Clone, Debug, Default)]
pub struct TlsTrust {
    /// `None` for the machine's authorities.
    fixed: Option<Arc<ClientConfig>>,
    identity: Option<Arc<Identity>>,
    accepts_any: bool,
}

/// The machine has no CA certificates.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("no CA certificates found on this machine (install ca-certificates, or set SSL_CERT_FILE)")]
pub struct NoSystemCertificates;

impl TlsTrust {
    fn fixed(config: ClientConfig) -> Self {
        Self {
            fixed: Some(Arc::new(config)),
            ..Self::default()
        }
    }

    /// The CA certificates of this machine, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. They are read when a connection
    /// needs them.
    pub fn system() -> Self {
        Self::default()
    }

    /// Only the CA certificates of this file, PEM or DER. Blocks.
    pub fn bundle(path: &Path) -> Result<Self, FileError> {
        roadstead_pem::authorities(path).map(Self::roots)
    }

    /// The CA certificates of this file, PEM or DER, and those that this machine has now. Blocks.
    pub fn system_and(path: &Path) -> Result<Self, FileError> {
        let mut roots = roadstead_pem::authorities(path)?;
        add_system_certificates(&mut roots);
        Ok(Self::roots(roots))
    }

    /// Only these CA certificates.
    pub fn roots(roots: impl Into<Arc<RootCertStore>>) -> Self {
        Self::fixed(config(roots.into()))
    }

    /// Any certificate, also an expired one or one for another name. The server must still have its key.
    pub fn unverified() -> Self {
        Self {
            accepts_any: true,
            ..Self::fixed(trusting(Trusted::Any).with_no_client_auth())
        }
    }

    /// Whether a handshake proves that the server is the named host.
    pub(crate) fn identifies_servers(&self) -> bool {
        !self.accepts_any
    }

    /// Shows this certificate to servers that ask for one. Each new connection reads the files again. Blocks.
    pub fn with_identity(self, certificate: &Path, key: &Path) -> Result<Self, InvalidIdentity> {
        let identity = Some(Arc::new(Identity::read(certificate, key)?));
        Ok(Self { identity, ..self })
    }

    /// Reads the machine's certificates now if they are needed, so that their absence is found at the start. Blocks.
    pub fn load(&self) -> Result<(), NoSystemCertificates> {
        match self.fixed {
            None => read_system_certificates().map(drop),
            Some(_) => Ok(()),
        }
    }

    /// The TLS configuration for a connection to this URL.
    pub(crate) async fn config_for(
        &self,
        url: &Uri,
    ) -> Result<Arc<ClientConfig>, NoSystemCertificates> {
        /// The connector asks for a configuration for plain HTTP, too.
        static UNUSED: LazyLock<Arc<ClientConfig>> =
            LazyLock::new(|| Arc::new(config(Arc::new(RootCertStore::empty()))));
        if url.scheme() != Some(&Scheme::HTTPS) {
            return Ok(Arc::clone(&UNUSED));
        }
        let verifying = self.verifying().await?;
        let Some(identity) = &self.identity else {
            return Ok(verifying);
        };
        let mut config = ClientConfig::clone(&verifying);
        config.client_auth_cert_resolver = identity.current().await;
        Ok(Arc::new(config))
    }

    async fn verifying(&self) -> Result<Arc<ClientConfig>, NoSystemCertificates> {
        if let Some(config) = &self.fixed {
            return Ok(Arc::clone(config));
        }
        if let Some(known) = &*SYSTEM.lock()
            && known.read_at.elapsed() < REREAD_AFTER
        {
            return Ok(Arc::clone(&known.config));
        }
        let reading = tokio::task::spawn_blocking(read_system_certificates);
        reading.await.unwrap_or(Err(NoSystemCertificates))
    }
}

/// Adds the CA certificates that this machine has now. Blocks.
pub fn add_system_certificates(roots: &mut RootCertStore) {
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
}

/// Reads the machine's certificates. The configuration stays the same while they do: it remembers TLS sessions.
fn read_system_certificates() -> Result<Arc<ClientConfig>, NoSystemCertificates> {
    let mut roots = RootCertStore::empty();
    add_system_certificates(&mut roots);
    let read_at = Instant::now();
    let mut system = SYSTEM.lock();
    match &mut *system {
        // They may be missing for a moment while a package replaces them.
        Some(known) if roots.is_empty() || known.roots.roots == roots.roots => {
            known.read_at = read_at;
            Ok(Arc::clone(&known.config))
        }
        _ if roots.is_empty() => Err(NoSystemCertificates),
        _ => {
            let roots = Arc::new(roots);
            let config = Arc::new(config(Arc::clone(&roots)));
            *system = Some(SystemCertificates {
                config: Arc::clone(&config),
                roots,
                read_at,
            });
            Ok(config)
        }
    }
}

fn config(roots: Arc<RootCertStore>) -> ClientConfig {
    trusting_roots(roots).with_no_client_auth()
}

/// Begins a configuration that accepts what these roots have signed, and their own certificates.
pub fn trusting_roots(roots: Arc<RootCertStore>) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    trusting(Trusted::Roots(roots))
}

fn trusting(trusted: Trusted) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = ServerVerifier {
        trusted,
        algorithms: provider.signature_verification_algorithms,
    };
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider has cipher suites for TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
}
