//! The debug servers of registries and members of the metadata service: health, metrics, read-only mode.

use std::sync::Arc;

use anyhow::Result;
use roadstead_api::{Debug, Health, Registry};
use roadstead_config::{DebugServer, HostPort};
use roadstead_gateway::Gateway;
use roadstead_listen::Listener;
use roadstead_metadata_client::RemoteMetadata;
use roadstead_metadata_client::Timestamp;
use roadstead_metadata_server::MemberMonitor;
use roadstead_mirror::MirrorAdmin;
use roadstead_telemetry::metrics::{
    EndpointFigures, LeaseStatus, Metrics, MirrorSpace, join_metrics,
};
use roadstead_telemetry::startup;
use roadstead_util::unix_seconds;
use roadstead_webhooks::{EndpointStats, Events};
use tokio_util::sync::CancellationToken;

use crate::wiring::{listeners, side_server};

/// The sources of the debug server.
pub(crate) struct DebugSources {
    pub(crate) registry: Arc<Registry>,
    pub(crate) health: Health,
    pub(crate) commands: roadstead_jobs::Dispatcher,
    pub(crate) metrics: Metrics,
    pub(crate) events: Events,
    /// The metadata service of a node.
    pub(crate) remote: Option<Arc<RemoteMetadata>>,
    /// The further roles of a machine, unless they have debug addresses of their own: sums would count them twice.
    pub(crate) member: Option<MemberMonitor>,
    pub(crate) gateway: Option<Arc<Gateway>>,
}

/// Serves `http.debug` in the background until the drain.
pub(crate) async fn serve(
    debug: Option<&DebugServer>,
    sources: DebugSources,
    drain: CancellationToken,
) -> Result<()> {
    let Some(debug) = debug else {
        return Ok(());
    };
    let listeners = listen("http.debug.addr", &debug.addr).await?;
    let (registry, health) = (Arc::clone(&sources.registry), sources.health.clone());
    let (reported, commands) = (sources.events.clone(), sources.commands.clone());
    let metrics = debug.metrics_path.clone().map(|path| {
        startup::metrics_on(&path);
        (path, exposition(sources))
    });
    let service = roadstead_api::debug_router(Debug {
        registry,
        health,
        commands,
        metrics,
        vars: Arc::new(move || vars(&reported)),
    });
    side_server::spawn(listeners, service, drain);
    Ok(())
}

/// Serves health and metrics of a member of the metadata service, in the background until it ends.
pub(crate) async fn serve_member(
    addr: &HostPort,
    monitor: MemberMonitor,
    ended: CancellationToken,
) -> Result<()> {
    let listeners = listen("metadata.debug.addr", addr).await?;
    let health = monitor.clone();
    let metrics = Arc::new(move || monitor.metrics());
    let service = roadstead_api::status_router(metrics, move || health.problem());
    side_server::spawn(listeners, service, ended);
    Ok(())
}

async fn listen(setting: &'static str, addr: &HostPort) -> Result<Vec<Listener>> {
    let listeners = listeners::bind_setting(setting, addr).await?;
    for listener in &listeners {
        startup::debug_listening(listener);
    }
    Ok(listeners)
}

/// The document under `/debug/vars`, in the CNCF registry's format.
fn vars(events: &Events) -> serde_json::Value {
    let endpoints = serde_json::to_value(events.stats()).unwrap_or_default();
    serde_json::json!({ "registry": { "notifications": { "endpoints": endpoints } } })
}

/// Renders the metrics. Counters of other components are updated before.
fn exposition(sources: DebugSources) -> roadstead_api::MetricsText {
    let (metrics, events, health) = (sources.metrics, sources.events, sources.health);
    let (registry, remote) = (sources.registry, sources.remote);
    Arc::new(move || {
        for now in events.stats() {
            metrics.set_endpoint(&now.name, figures(&now));
        }
        metrics.set_degraded(health.is_degraded());
        let refusal = registry.content.backend.push_refusal();
        metrics.set_push_refusal(refusal.map(|refusal| refusal.cause));
        metrics.set_orphaned_events(events.orphaned());
        if let Some(remote) = &remote {
            let lease = &registry.content.backend.lease;
            let (stats, last) = (remote.stats(), lease.last_renewal());
            metrics.set_lease_status(LeaseStatus {
                is_held: lease.is_held(),
                epoch: last.map_or(0, |(epoch, _)| epoch),
                renewed: last.map(|(_, since)| since),
                is_draining: lease.is_draining(),
                retries: stats.retries,
                leader_changes: stats.leader_changes,
                clock_offset: remote.clock_offset(),
            });
        }
        let mirrors = MirrorAdmin::new(&registry.mirrors).space();
        let unmanaged = mirrors.iter().flat_map(|mirror| &mirror.unmanaged);
        let unmanaged = unmanaged.map(|it| (it.repository.as_str(), it.images));
        metrics.set_unmanaged_images(&unmanaged.collect::<Vec<_>>());
        for mirror in mirrors {
            let space = MirrorSpace {
                images: mirror.images,
                bytes: mirror.bytes,
                limit: mirror.limit,
                evicted_images: mirror.evicted_images,
                evicted_bytes: mirror.evicted_bytes,
            };
            metrics.set_mirror_space(&mirror.mirror, &mirror.upstream, space);
        }
        let (of_robots, of_users) = registry.logins.access_tokens.next_expiries();
        let seconds = |time: Timestamp| unix_seconds(time.into());
        metrics
            .tokens()
            .set_next_expiry(of_robots.map(seconds), of_users.map(seconds));

        let stats = registry.content.backend.caches().lookups.stats();
        metrics.set_cache_size(stats.bytes, stats.evictions);

        let mut texts = vec![metrics.render()];
        texts.extend(sources.member.as_ref().map(MemberMonitor::metrics));
        texts.extend(sources.gateway.as_deref().map(Gateway::metrics));
        join_metrics(&texts)
    })
}

fn figures(stats: &EndpointStats) -> EndpointFigures {
    let counts = &stats.metrics;
    let code = |status: &str| status.split(' ').next()?.parse().ok();
    let statuses = counts.statuses.iter();
    let statuses = statuses.filter_map(|(status, count)| Some((code(status)?, *count)));
    EndpointFigures {
        events: counts.events,
        successes: counts.successes,
        failures: counts.failures,
        errors: counts.errors,
        pending: counts.pending,
        set_aside: counts.set_aside,
        dropped: counts.dropped + counts.lost,
        unconfirmed: counts.unconfirmed,
        statuses: statuses.collect(),
    }
}
