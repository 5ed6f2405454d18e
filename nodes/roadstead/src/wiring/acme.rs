//! `letsencrypt`: orders a certificate, and serves it as soon as it is issued.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use roadstead_acme::{
    Acme, AcmeOptions, AcmeStorage, CertificateEvent, ChallengeMethod, ChallengeResponses,
    CopySource,
};
use roadstead_config::{
    CertificateSource, Challenge, ClusterSettings, LetsEncryptSettings, TlsSettings,
};
use roadstead_http_server::{self as http_server, Router};
use roadstead_listen::ServerTls;
use roadstead_metadata_client::Metadata;
use roadstead_telemetry::metrics::{GatewayMetrics, Metrics};
use roadstead_util::system_clock;
use roadstead_wiring::acme::{cache, external_account, secret};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::side_server;

/// Time limit for giving up the right to order, so that another process need not wait for it.
const LEAVE_WITHIN: Duration = Duration::from_secs(2);

/// Metrics of certificates, of a registry or a gateway.
pub(crate) trait CertificateCounter: Clone + Send + Sync + 'static {
    fn expires(&self, name: &str, at: SystemTime);
    fn ordered(&self, is_issued: bool);
}

impl CertificateCounter for Metrics {
    fn expires(&self, name: &str, at: SystemTime) {
        self.certificate_expires(name, at);
    }

    fn ordered(&self, is_issued: bool) {
        self.certificate_ordered(is_issued);
    }
}

impl CertificateCounter for GatewayMetrics {
    fn expires(&self, name: &str, at: SystemTime) {
        self.certificate_expires(name, at);
    }

    fn ordered(&self, is_issued: bool) {
        self.certificate_ordered(is_issued);
    }
}

/// The task that renews a certificate until the drain.
pub(crate) struct CertificateRenewal {
    answers: ChallengeResponses,
    renewing: JoinHandle<()>,
}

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
pub(crate) async fn start(
    setting: &'static str,
    tls: Option<(&TlsSettings, &ServerTls)>,
    cluster: Option<Cluster<'_>>,
    metrics: impl CertificateCounter,
    drain: &CancellationToken,
) -> Result<Option<CertificateRenewal>> {
    let Some((CertificateSource::LetsEncrypt(settings), tls)) =
        tls.map(|(settings, tls)| (&settings.identity, tls))
    else {
        return Ok(None);
    };
    let hosts = settings.hosts.clone();
    let options = AcmeOptions {
        setting,
        hosts: settings.hosts.clone(),
        email: settings.email.clone(),
        directory_url: settings.directory_url.clone(),
        directory_ca: settings.directory_ca.clone(),
        external_account: external_account(settings),
        challenge: match settings.challenge {
            Challenge::TlsAlpn01 => ChallengeMethod::TlsAlpn01,
            Challenge::Http01 => ChallengeMethod::Http01,
        },
        storage: storage(setting, settings, cluster)?,
        clock: system_clock(),
        on_event: Arc::new(move |event| match event {
            CertificateEvent::Serving { not_after } => {
                for host in &hosts {
                    metrics.expires(host, not_after);
                }
            }
            CertificateEvent::Issued => metrics.ordered(true),
            CertificateEvent::Failed => metrics.ordered(false),
        }),
    };
    let acme = Acme::build(options, tls.clone()).await.context(setting)?;
    let answers = acme.answers();
    if let Some(address) = &settings.challenge_addr {
        let router = router(answers.clone());
        side_server::serve("letsencrypt.challengeaddr", address, router, drain).await?;
    }
    let renewing = tokio::spawn(acme.run(drain.clone()));
    Ok(Some(CertificateRenewal { answers, renewing }))
}

fn router(answers: ChallengeResponses) -> Router {
    http_server::acme_challenge_router(Arc::new(move |token| answers.get(token)))
}

impl CertificateRenewal {
    /// The routes for HTTP-01.
    pub(crate) fn router(&self) -> Router {
        router(self.answers.clone())
    }

    /// To be called after the drain has begun.
    pub(crate) async fn leave(self) {
        let left = tokio::time::timeout(LEAVE_WITHIN, self.renewing).await;
        if let Ok(Err(error)) = left {
            tracing::error!(%error, "the renewal of the certificate failed");
        }
    }
}
