//! The certificate of a server: reloaded from its files, or ordered by ACME.

use std::time::Duration;

use anyhow::Result;
use roadstead_config::{CertificateSource, Config};
use roadstead_listen::ServerTls;
use roadstead_telemetry::metrics::Metrics;

use crate::signals::Signals;
use crate::wiring::acme;

/// The interval at which the files of a certificate are checked for changes.
pub(crate) const RELOAD_EVERY: Duration = Duration::from_secs(5);

const ACME: &str = "http.tls.letsencrypt";

/// Reloads the certificate, and exports its expiry as a metric; or orders it by ACME.
pub(super) async fn keep(
    config: &Config,
    tls: Option<&ServerTls>,
    cluster: Option<acme::Cluster<'_>>,
    metrics: &Metrics,
    signals: Signals,
) -> Result<()> {
    let (identity, workers) = (config.http.tls.as_ref().zip(tls), signals.workers.clone());
    if let Some((settings, tls)) = identity
        && let CertificateSource::Files(files) = &settings.identity
        && let Some(not_after) = tls.not_after()
    {
        let name = files.certificate.display().to_string();
        metrics.certificates().expires(&name, not_after);
    }
    reload_periodically(tls, signals);
    acme::start(ACME, identity, cluster, metrics.certificates(), &workers).await?;
    Ok(())
}

/// Reloads certificates when their files change, and on SIGHUP.
pub(crate) fn reload_periodically(tls: Option<&ServerTls>, signals: Signals) {
    let Some(tls) = tls else {
        return signals.ignore_hangups("there is no certificate to reload");
    };
    let (tls, workers, mut hangup) = (tls.clone(), signals.workers, signals.hangup);
    workers.spawn("certificate files", tls.clone().watch(RELOAD_EVERY));
    workers.spawn("SIGHUP", async move {
        while hangup.recv().await.is_some() {
            if tls.reload_now().await.is_ok() {
                tracing::info!("certificate reloaded");
            }
        }
    });
}
