mod eviction;
mod offline;
mod online;
mod requests;

use std::sync::Arc;

use roadstead_content::Content;
use roadstead_mirror::{Mirrors, Upstreams};
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_util::system_clock;

use super::Collector;
use crate::retention::Retention;

async fn collector(content: &Arc<Content>) -> Collector {
    let mirrors = Mirrors::open(content, &Upstreams::default(), system_clock()).await;
    Collector::new(
        content,
        &mirrors,
        Retention::new(content, RetentionMetrics::default()),
    )
}
