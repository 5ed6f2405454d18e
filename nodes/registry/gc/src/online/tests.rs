mod eviction;
mod online;

use std::sync::Arc;

use roadstead_admin::Scheduler;
use roadstead_config::GcSettings;
use roadstead_content::Content;
use roadstead_mirror::{Mirrors, Upstreams};
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::system_clock;
use tokio_util::sync::CancellationToken;

use super::{Collector, Coordinator};

fn collector_of(content: &Content, mirrors: &Mirrors) -> Collector {
    let metrics = Metrics::new("1", system_clock()()).collection();
    Collector::new(&content.backend, mirrors, metrics)
}

async fn collector(content: &Arc<Content>) -> Collector {
    let mirrors = Mirrors::open(content, &Upstreams::default(), system_clock()).await;
    collector_of(content, &mirrors)
}

/// Collects and evicts by these settings, until the drain.
async fn collect(collector: Collector, settings: GcSettings, drain: CancellationToken) {
    let scheduler = Scheduler {
        problems: roadstead_util::Problems::default(),
        storage: collector.backend.storage.clone(),
        collection: collector.state.clone(),
        drain,
    };
    let coordinator = Coordinator::new(Collector {
        settings,
        ..collector
    });
    scheduler.run(coordinator).await;
}
