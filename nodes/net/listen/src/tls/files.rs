//! The certificate files at one moment.

use std::path::Path;

use roadstead_config::{CertificateFiles, CertificateSource};
use roadstead_pem::Contents;

use super::{TlsError, TlsOptions};

/// The contents of all files. Changes are detected by comparing contents: the files are small, and times, sizes and
/// inodes can stay the same when a file is rewritten, or change when it is not. Symlinks are resolved each time.
#[derive(PartialEq, Eq)]
pub(super) struct TlsFiles {
    /// Certificate chain and key; `None` before a certificate was supplied.
    pub(super) own: Option<(Contents, Contents)>,
    pub(super) more: Vec<(Contents, Contents)>,
    pub(super) client_cas: Vec<Contents>,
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
        let clients = options.settings.clients.as_ref();
        Ok(Self {
            own: match &options.settings.identity {
                CertificateSource::LetsEncrypt(_) => supplied(),
                CertificateSource::Files(files) => Some(pair("", files)?),
            },
            more: more.collect::<Result<_, _>>()?,
            client_cas: clients
                .into_iter()
                .flat_map(|clients| &clients.authorities)
                .map(|path| read("clientcas", path))
                .collect::<Result<_, _>>()?,
        })
    }
}

fn read(setting: &str, path: &Path) -> Result<Contents, TlsError> {
    Contents::read(path).map_err(|error| TlsError::file(setting, error))
}
