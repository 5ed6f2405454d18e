//! Reports files that the server would reload, but whose changes it can no longer see.
//!
//! A file that is mounted alone into a container stays there when the host replaces it, as editors and `mv` do. The old file then
//! has no link, which the server can see.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use roadstead_config::{
    AuthSettings, CertificateFiles, CertificateSource, Config, GatewaySettings, Jwks, TlsSettings,
};
use roadstead_util::{Alarm, Problem, Supervisor};

use crate::serve::certificates::RELOAD_EVERY;

/// Watches the files that a single registry or a node reloads.
pub(crate) fn watch_registry(config: &Config, workers: &Supervisor) {
    let mut files = Vec::from_iter(config.file.clone());
    files.extend(config.http.tls.iter().flat_map(files_of_tls));

    match &config.auth {
        AuthSettings::Htpasswd { path, .. } => files.push(path.clone()),
        AuthSettings::Token(token) => {
            files.extend(token.root_cert_bundle.clone());
            files.extend(token.jwks.as_ref().and_then(file_of_keys));
        }
        AuthSettings::None | AuthSettings::Silly { .. } => {}
    }
    for rule in config.access.iter().flat_map(|access| &access.identities) {
        files.extend(rule.jwks.as_ref().and_then(file_of_keys));
        files.extend(rule.connection.token_file.clone());
    }

    watch(files, workers);
}

/// Watches the files that a gateway reloads.
pub(crate) fn watch_gateway(gateway: &GatewaySettings, workers: &Supervisor) {
    let mut files: Vec<_> = gateway.tls.iter().flat_map(files_of_tls).collect();
    files.extend(gateway.certificates.iter().flat_map(files_of_pair));

    if let Some(upstream) = &gateway.upstream_tls {
        files.push(upstream.ca.clone());
        if let Some((certificate, key)) = &upstream.identity {
            files.extend([certificate.clone(), key.clone()]);
        }
    }

    watch(files, workers);
}

fn files_of_tls(tls: &TlsSettings) -> Vec<PathBuf> {
    let clients = tls.clients.iter();
    let mut files: Vec<_> = clients.flat_map(|it| it.authorities.clone()).collect();
    if let CertificateSource::Files(pair) = &tls.identity {
        files.extend(files_of_pair(pair));
    }
    files
}

fn files_of_pair(pair: &CertificateFiles) -> [PathBuf; 2] {
    [pair.certificate.clone(), pair.key.clone()]
}

fn file_of_keys(keys: &Jwks) -> Option<PathBuf> {
    match keys {
        Jwks::File(path) => Some(path.clone()),
        Jwks::Url(_) => None,
    }
}

fn watch(mut files: Vec<PathBuf>, workers: &Supervisor) {
    // One file may hold both a certificate and its key.
    files.sort();
    files.dedup();

    let alarm = Alarm::default();
    workers.spawn("mounted files", async move {
        loop {
            let mut replaced = files.clone();
            let checking = tokio::task::spawn_blocking(move || {
                replaced.retain(|path| is_replaced(path));
                replaced
            });
            let Ok(replaced) = checking.await else { return };

            if replaced.is_empty() {
                alarm.clear();
            } else {
                alarm.raise(problem(&replaced));
            }
            tokio::time::sleep(RELOAD_EVERY).await;
        }
    });
}

fn is_replaced(path: &Path) -> bool {
    // A shell's here-document has no link either, but its `/dev/fd/N` resolves to no path.
    let lacks_link = || {
        let metadata = path.canonicalize().and_then(|target| target.metadata());
        metadata.is_ok_and(|file| file.is_file() && file.nlink() == 0)
    };

    // A single look may coincide with an ordinary replacement, and still find the old file.
    (0..2).all(|_look| lacks_link())
}

fn problem(replaced: &[PathBuf]) -> Problem {
    let paths: Vec<_> = replaced.iter().map(|it| it.to_string_lossy()).collect();
    let sentence = format!(
        "A file that is mounted alone was replaced or removed on the host, so this server still has its old content, and sees no \
         further change: {}. Restart the container, and mount the file's directory instead",
        paths.join(", ")
    );

    Problem {
        count: replaced.len(),
        ..Problem::warning("replaced file", sentence)
    }
}
