//! The certificate files at one moment, and the TLS configuration that is built from them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use roadstead_config::{CertificateFiles, CertificateSource};
use roadstead_pem::Contents;
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;

use super::sni::{ServerCertificate, SniResolver};
use super::{TlsError, TlsOptions, client_auth, suites};

/// The configuration of new connections.
pub(super) struct ServingConfig {
    pub(super) config: Arc<ServerConfig>,
    /// When the first certificate expires; `None` without a certificate.
    pub(super) not_after: Option<SystemTime>,
    /// The files of the certificates that name no host.
    pub(super) nameless: Vec<PathBuf>,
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
        let nameless = nameless_files(&certificates, options);
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)
            .map_err(TlsError::Refused)?;
        let builder = match &options.settings.clients {
            Some(clients) => {
                let verifier = client_auth::verifier(&files.client_cas, clients.auth, &provider)?;
                builder.with_client_cert_verifier(verifier)
            }
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(certificates));
        if options.settings.clients.is_some() {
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
            nameless,
        })
    }
}

fn nameless_files(certificates: &SniResolver, options: &TlsOptions) -> Vec<PathBuf> {
    let first = certificates.first.iter().zip([options.certificate()]);
    let other_files = options.more.iter().map(|files| files.certificate.as_path());

    first
        .chain(certificates.others.iter().zip(other_files))
        .filter(|(certificate, _file)| !certificate.names_a_host)
        .map(|(_certificate, file)| file.to_owned())
        .collect()
}

/// The contents of all files. Changes are detected by comparing contents: the files are small, and times, sizes and
/// inodes can stay the same when a file is rewritten, or change when it is not. Symlinks are resolved each time.
#[derive(PartialEq, Eq)]
pub(super) struct TlsFiles {
    /// Certificate chain and key; `None` before a certificate was supplied.
    own: Option<(Contents, Contents)>,
    more: Vec<(Contents, Contents)>,
    client_cas: Vec<Contents>,
}

impl TlsFiles {
    pub(super) fn read(options: &TlsOptions) -> Result<Self, TlsError> {
        let supplied = || {
            let (chain, key) = options.supplied.as_ref()?.pair()?;
            let contents = |bytes| Contents::of(options.certificate(), bytes);
            Some((contents(chain), contents(key)))
        };
        let pair = |settings: &str, files: &CertificateFiles| {
            let chain = read(&format!("{settings}certificate"), &files.certificate)?;
            read(&format!("{settings}key"), &files.key).map(|key| (chain, key))
        };
        let more = options.more.iter().map(|files| pair("more.", files));
        let clients = options.settings.clients.iter();
        let authorities = clients.flat_map(|it| &it.authorities);
        let client_cas = authorities.map(|path| read("clientcas", path));
        Ok(Self {
            own: match &options.settings.identity {
                CertificateSource::LetsEncrypt(_) => supplied(),
                CertificateSource::Files(files) => Some(pair("", files)?),
            },
            more: more.collect::<Result<_, _>>()?,
            client_cas: client_cas.collect::<Result<_, _>>()?,
        })
    }
}

fn read(setting: &str, path: &Path) -> Result<Contents, TlsError> {
    Contents::read(path).map_err(|error| TlsError::file(setting, error))
}
