//! `letsencrypt`: orders a certificate, and serves it as soon as it is issued.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use roadstead_acme::{Acme, AcmeOptions, AcmeStorage, CopySource};
use roadstead_config::{
    CertificateSource, ClusterCredentials, ClusterSettings, HostPort, LetsEncryptSettings, Secret,
    TlsSettings,
};
use roadstead_http_server::{self as http_server, Router};
use roadstead_listen::ServerTls;
use roadstead_metadata_client::Metadata;
use roadstead_telemetry::metrics::CertificateMetrics;
use roadstead_util::{Supervisor, system_clock};

use super::side_server;

/// Time limit for giving up the right to order, so that another process need not wait for it.
pub(crate) const LEAVE_WITHIN: Duration = Duration::from_secs(2);

/// The cluster of a process.
pub(crate) struct Cluster<'a> {
    pub(crate) settings: &'a ClusterSettings,
    pub(crate) metadata: Arc<dyn Metadata>,
    /// For a start without a quorum.
    pub(crate) copies: Vec<Arc<dyn CopySource>>,
}

/// Where account and certificate are kept: in the metadata service of a cluster, else in a directory.
fn storage(
    setting: &'static str,
    settings: &LetsEncryptSettings,
    cluster: Option<Cluster<'_>>,
) -> Result<AcmeStorage> {
    let Some(cluster) = cluster else {
        return cache(setting, settings).map(AcmeStorage::Path);
    };
    let secret = secret(setting, settings, cluster.settings)?;
    let previous = cluster.settings.previous_secret.as_ref();
    let previous = previous.filter(|_| settings.encryption_key.is_none());
    Ok(AcmeStorage::Cluster {
        metadata: cluster.metadata,
        secret: secret.expose().as_bytes().to_vec(),
        previous_secret: previous.map(|previous| previous.expose().as_bytes().to_vec()),
        copies: cluster.copies,
    })
}

/// If `letsencrypt` is the source of the certificate, starts its renewal, and the server for HTTP-01 if one is configured.
/// Returns the routes for HTTP-01.
pub(crate) async fn start(
    setting: &'static str,
    tls: Option<(&TlsSettings, &ServerTls)>,
    cluster: Option<Cluster<'_>>,
    metrics: CertificateMetrics,
    workers: &Supervisor,
) -> Result<Option<Router>> {
    let Some((CertificateSource::LetsEncrypt(settings), tls)) =
        tls.map(|(settings, tls)| (&settings.identity, tls))
    else {
        return Ok(None);
    };
    let options = AcmeOptions {
        setting,
        settings: LetsEncryptSettings::clone(settings),
        storage: storage(setting, settings, cluster)?,
        clock: system_clock(),
        metrics,
    };
    let acme = Acme::build(options, tls.clone()).await.context(setting)?;
    let answers = acme.answers();
    let router = http_server::acme_challenge_router(Arc::new(move |token| answers.get(token)));
    let drain = &workers.stop;
    if let Some(address) = &settings.challenge_addr {
        side_server::serve("letsencrypt.challengeaddr", address, router.clone(), drain).await?;
    }
    workers.spawn_graceful("certificate renewal", acme.run(drain.clone()));
    Ok(Some(router))
}

/// Fails if no certificate can be ordered with these settings. Returns the address for challenges, if there is one.
pub fn validate<'a>(
    setting: &'static str,
    tls: Option<&'a TlsSettings>,
    cluster: Option<&ClusterSettings>,
) -> Result<Option<&'a HostPort>> {
    let Some(CertificateSource::LetsEncrypt(settings)) = tls.map(|it| &it.identity) else {
        return Ok(None);
    };
    match cluster {
        Some(cluster) => secret(setting, settings, cluster).map(drop),
        None => cache(setting, settings).map(drop),
    }?;
    if let Some(account) = &settings.external_account {
        roadstead_acme::external_key(account).context(setting)?;
    }
    Ok(settings.challenge_addr.as_ref())
}

/// The place of account and certificate outside a cluster.
fn cache(setting: &str, settings: &LetsEncryptSettings) -> Result<PathBuf> {
    settings.cache.clone().with_context(|| {
        format!("{setting}.cachefile is missing from the configuration; write a directory, as in /var/lib/roadstead/acme")
    })
}

/// The secret that encrypts them in a cluster.
fn secret<'a>(
    setting: &str,
    settings: &'a LetsEncryptSettings,
    cluster: &'a ClusterSettings,
) -> Result<&'a Secret> {
    let shared = match &cluster.credentials {
        Some(ClusterCredentials::Secret(secret)) => Some(secret),
        Some(ClusterCredentials::Tls(_)) | None => None,
    };
    settings.encryption_key.as_ref().or(shared).with_context(|| {
        format!("{setting}.encryptionkey is missing from the configuration; write the same for all processes (openssl rand -base64 32)")
    })
}
