//! Starts the upkeep of a registry: measurements, the clean-up after a crash, and the purge of uploads.

use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::Scheduler;
use roadstead_api::Registry;
use roadstead_config::DriverKind;
use roadstead_content::Content;
use roadstead_metadata_client::LocalMetadata;
use roadstead_telemetry::metrics::Metrics;
use roadstead_telemetry::startup;
use roadstead_util::Supervisor;

use super::purging::UploadPurge;
use super::replication_metrics;
use crate::member;

/// Time that a start waits for the platforms of blocked indexes. The store may be down.
const PLATFORMS_WITHIN: Duration = Duration::from_secs(3);

/// Starts the background tasks of a registry, which run until the drain.
pub(super) async fn start(content: &Arc<Content>, metrics: &Metrics, workers: &Supervisor) {
    let config = &content.backend.config;
    replication_metrics::start(&content.backend, metrics, workers);
    if matches!(config.storage.driver, DriverKind::Filesystem { .. })
        && let Some(directory) = content.maintenance.unserved_directory().await
    {
        tracing::warn!(
            directory,
            "some repositories have names that this registry does not serve; their images are kept, and garbage-collect lists them"
        );
    }

    let measuring = content.maintenance.clone().keep_measuring(metrics.clone());
    workers.spawn("storage metrics", measuring);
    workers.spawn(
        "metadata disk",
        member::watch_space(content.backend.clone()),
    );

    if config.storage.read_only {
        return;
    }
    workers.spawn(
        "write test",
        content.maintenance.clone().keep_testing_writes(),
    );
    workers.spawn("log time", content.maintenance.clone().keep_log_time());
    // A postponed start leaves that to the purge: when it ends, pushes begin.
    if content.backend.lease.is_single_registry() && !content.backend.store.health().is_degraded() {
        clean_up(content).await;
    }

    let settings = config.storage.upload_purging;
    if settings.enabled {
        let purge = UploadPurge::new(Arc::clone(content), settings);
        startup::upload_purge_in(purge.first_delay);
        let scheduler = Scheduler::of(&content.backend, workers.stop.clone());
        workers.spawn("upload purge", scheduler.run(purge));
    }

    let content = Arc::clone(content);
    let resolving = async move { content.uploads.resolve_segments().await };
    workers.spawn("unresolved segments", resolving);
}

/// Keeps the platforms of blocked indexes current.
pub(super) async fn follow_blocked_platforms(content: &Content, workers: &Supervisor) {
    let _or_later = tokio::time::timeout(PLATFORMS_WITHIN, content.read_blocked_platforms()).await;

    let blocked = Arc::clone(&content.backend.rules().blocked);
    let disk = content.backend.caches().disk.clone();
    let store = Arc::clone(&content.backend.store);
    let reader = content.manifests.reader.clone();
    workers.spawn("blocked platforms", async move {
        blocked.watch(&reader, &disk, &*store).await;
    });
}

/// Ends the mirrors' downloads that a crash has interrupted. `log` has the upload sessions of a single registry: in a
/// cluster, other nodes continue them.
pub(super) fn end_interrupted_downloads(registry: &Registry, log: Option<&LocalMetadata>) {
    if let Some(log) = log
        && !registry.config().storage.read_only
    {
        // Read now, before a request begins another download.
        let sessions = log.unfinished_sessions();
        let mirrors = registry.mirrors.clone();
        let ending = async move { mirrors.end_interrupted_downloads(sessions).await };
        registry.content.backend.background().spawn(ending);
    }
}

/// Removes unfinished files of earlier runs. Only for a registry that has the storage for itself.
async fn clean_up(content: &Content) {
    match content.maintenance.reclaim_all().await {
        Ok(reclaimed) => tracing::debug!(?reclaimed, "removed unfinished files of earlier runs"),
        Err(error) => tracing::warn!(%error, "could not remove unfinished files of earlier runs"),
    }
}
