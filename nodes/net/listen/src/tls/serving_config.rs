//! The TLS configuration for one state of the files.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;

use super::files::TlsFiles;
use super::server_certificate::ServerCertificate;
use super::sni::SniResolver;
use super::{TlsError, TlsOptions, client_auth, suites};

/// The configuration of new connections.
pub(super) struct ServingConfig {
    pub(super) config: Arc<ServerConfig>,
    /// When the first certificate expires; `None` without a certificate.
    pub(super) not_after: Option<SystemTime>,
}

impl ServingConfig {
    pub(super) fn new(files: &TlsFiles, options: &TlsOptions) -> Result<Self, TlsError> {
        let (provider, versions) = suites::provider(&options.settings);
        let provider = Arc::new(provider);
        let parse = |settings, pair| ServerCertificate::of(settings, pair, &provider);
        let more = files.more.iter().map(|pair| parse("more.", pair));
        let certificates = SniResolver {
            first: files.own.as_ref().map(|own| parse("", own)).transpose()?,
            others: more.collect::<Result<_, _>>()?,
        };
        let not_after = certificates.all().map(|it| it.not_after).min();
        let verifier = client_auth::verifier(files, options, &provider)?;
        let requests_certificates = verifier.is_some();
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(TlsError::Refused)?;
        let builder = match verifier {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(certificates));
        if requests_certificates {
            // A resumed session is not verified again, and the client's certificate may have expired since.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        config.enable_secret_extraction = options.settings.in_kernel;
        config.alpn_protocols = if options.http2 {
            vec![b"h2".to_vec(), b"http/1.1".to_vec()]
        } else {
            vec![b"http/1.1".to_vec()]
        };
        Ok(Self {
            config: Arc::new(config),
            not_after,
        })
    }
}
