//! Keeps the metrics of replication current. Every node reads the saved status, so the lag grows also without a leader.

use std::sync::Arc;
use std::time::Duration;

use roadstead_config::ReplicationSettings;
use roadstead_content::Backend;
use roadstead_metadata_client::Timestamp;
use roadstead_replication::{PeerReport, SiteReport, SiteStatus};
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::{Metrics, PeerFigures};
use roadstead_util::{Problems, Supervisor, system_clock};

/// As often as an idle leader saves the status.
const INTERVAL: Duration = Duration::from_secs(5);

/// Does nothing without peers, or if the metrics are not served.
pub(super) fn start(backend: &Backend, metrics: &Metrics, workers: &Supervisor) {
    let debug = backend.config.http.debug.as_ref();
    let is_served = debug.is_some_and(|debug| debug.metrics_path.is_some());
    let settings = backend.config.replication.clone();
    if let Some(settings) = settings.filter(|it| is_served && !it.peers.is_empty()) {
        let watching = watch(settings, Arc::clone(&backend.store), metrics.clone());
        workers.spawn("replication metrics", watching);
    }
}

async fn watch(settings: ReplicationSettings, store: Arc<dyn Driver>, metrics: Metrics) {
    let started = tokio::time::Instant::now();
    let mut status = SiteStatus::default();
    loop {
        // While the storage fails, the last status ages. The storage's own checks report the failure.
        let loading = tokio::time::timeout(INTERVAL, SiteStatus::saved(&settings, &*store));
        if let Ok(Ok(loaded)) = loading.await {
            status = loaded;
        }
        let now = Timestamp::from(system_clock()());
        let report = SiteReport::new(&settings, &status, now);
        Problems::current().set_stored("replication", report.problems());
        for peer in report.peers {
            metrics.set_peer(&peer.status.name, &figures(&peer, started.elapsed()));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// If no node has ever pulled from the peer, the lag is at least the time for which this process has run.
fn figures(peer: &PeerReport, running: Duration) -> PeerFigures {
    PeerFigures {
        is_up: peer.is_up(),
        lag_seconds: peer.lag_seconds.unwrap_or(running.as_secs()),
        expected_lag_seconds: peer.expected_lag_seconds,
        backlog: peer.status.backlog,
        failing: peer.status.failing + u64::from(peer.status.loss.is_some()),
        recent_conflicts: peer.recent_conflicts,
        waiting_conflicts: peer.waiting_conflicts,
        held_deletions: peer.status.held_deletions,
        copied_images: peer.status.copied_images,
        copied_bytes: peer.status.copied_bytes,
    }
}
