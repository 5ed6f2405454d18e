//! Reports files that the server would reload, but whose changes it can no longer see.
//!
//! A file that is mounted alone into a container stays there when the host replaces it, as editors and `mv` do. The server can
//! tell: the old file then has no link, or has the name of a backup copy in the list of mounts.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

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
    let at_start = Arc::new(names_on_host());
    workers.spawn("mounted files", async move {
        loop {
            let (mut replaced, at_start) = (files.clone(), Arc::clone(&at_start));
            let checking = tokio::task::spawn_blocking(move || {
                let now = names_on_host();
                replaced.retain(|path| is_unlinked(path) || is_renamed(path, &at_start, &now));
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

fn is_unlinked(path: &Path) -> bool {
    // A shell's here-document has no link either, but its `/dev/fd/N` resolves to no path.
    let lacks_link = || {
        let metadata = path.canonicalize().and_then(|target| target.metadata());
        metadata.is_ok_and(|file| file.is_file() && file.nlink() == 0)
    };

    // A single look may coincide with an ordinary replacement, and still find the old file.
    (0..2).all(|_look| lacks_link())
}

/// For each mount point, the file name of what is mounted there.
type HostNames = HashMap<PathBuf, String>;

/// Empty without `/proc`.
fn names_on_host() -> HostNames {
    let mounts = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let entry = |line: &str| {
        let mut fields = line.split(' ').skip(3);
        let (source, point) = (fields.next()?, fields.next()?);
        let name = source.rsplit('/').next()?;
        Some((point.replace("\\040", " ").into(), name.to_owned()))
    };

    let mounts = String::from_utf8_lossy(&mounts);
    mounts.lines().filter_map(entry).collect()
}

fn is_renamed(path: &Path, at_start: &HostNames, now: &HostNames) -> bool {
    path.canonicalize().is_ok_and(|point| {
        let names = at_start.get(&point).zip(now.get(&point));
        names.is_some_and(|(before, after)| before != after)
    })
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
