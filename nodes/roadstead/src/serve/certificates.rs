//! The certificate of a server: reloaded from its files, or ordered by ACME.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use roadstead_config::{CertificateSource, Config};
use roadstead_listen::ServerTls;
use roadstead_metadata_client::Metadata;
use roadstead_telemetry::metrics::Metrics;
use tokio_util::sync::CancellationToken;

use super::ServerRole;
use crate::signals::Signals;
use crate::wiring::acme;

/// The interval at which the files of a certificate are checked for changes.
pub(crate) const RELOAD_EVERY: Duration = Duration::from_secs(5);

const ACME: &str = "http.tls.letsencrypt";

/// Reloads the certificate when its files change, and on SIGHUP; exports its expiry as a metric.
pub(super) fn keep(config: &Config, tls: Option<&ServerTls>, metrics: &Metrics, signals: Signals) {
    if let (Some(tls), Some(settings)) = (tls, &config.http.tls)
        && let CertificateSource::Files(files) = &settings.identity
        && let Some(not_after) = tls.not_after()
    {
        let name = files.certificate.display().to_string();
        metrics.certificate_expires(&name, not_after);
    }
    reload_periodically(tls, signals);
}

/// Orders the certificate by ACME, if configured.
pub(super) async fn order(
    config: &Config,
    role: ServerRole,
    tls: Option<&ServerTls>,
    metadata: Arc<dyn Metadata>,
    metrics: &Metrics,
    drain: &CancellationToken,
) -> Result<Option<acme::CertificateRenewal>> {
    let (Some(ordered), Some(tls)) = (acme::of(config.http.tls.as_ref()), tls) else {
        return Ok(None);
    };
    let home = match (role, &config.cluster) {
        (ServerRole::Node, Some(cluster)) => acme::in_cluster(ACME, ordered, cluster, metadata)?,
        _ => acme::alone(ACME, ordered)?,
    };
    let kept = acme::keep(ACME, ordered, home, tls, metrics.clone(), drain).await?;
    Ok(Some(kept))
}

/// Reloads certificates when their files change, and on SIGHUP.
pub(crate) fn reload_periodically(tls: Option<&ServerTls>, signals: Signals) {
    let Signals {
        drain, mut hangup, ..
    } = signals;
    let Some(tls) = tls else {
        tokio::spawn(async move {
            while let Some(Some(())) = drain.run_until_cancelled(hangup.recv()).await {
                tracing::info!("SIGHUP ignored: there is no certificate to reload");
            }
        });
        return;
    };
    let (watched, until) = (tls.clone(), drain.clone());
    tokio::spawn(async move { until.run_until_cancelled(watched.watch(RELOAD_EVERY)).await });
    let tls = tls.clone();
    tokio::spawn(async move {
        while let Some(Some(())) = drain.run_until_cancelled(hangup.recv()).await {
            if tls.reload_now().await.is_ok() {
                tracing::info!("certificate reloaded");
            }
        }
    });
}
