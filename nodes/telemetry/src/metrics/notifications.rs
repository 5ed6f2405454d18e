//! `registry_notifications_*`: events for each endpoint.

use std::sync::atomic::Ordering;

use ::http::StatusCode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::Metrics;
use super::labels::{Labels, labels};
use super::registration::{gauge_value, metric_group};

metric_group! {
    #[derive(Debug)]
    pub(crate) struct NotificationMetrics {
        events: Family<Labels, Counter> = "registry_notifications_events",
            "The number of total events";
        pending: Family<Labels, Gauge> = "registry_notifications_pending_total",
            "The gauge of pending events in queue";
        statuses: Family<Labels, Counter> = "registry_notifications_status",
            "The number of status code";
        set_aside: Family<Labels, Gauge> = "roadstead_notifications_set_aside",
            "Events that the endpoint refuses while it accepts others";
        dropped: Family<Labels, Counter> = "roadstead_notifications_dropped",
            "Events that will never be delivered";
        unconfirmed: Family<Labels, Counter> = "roadstead_notifications_unconfirmed",
            "Events that count as delivered after a redirect that did not carry them";
        orphaned: Gauge = "roadstead_notifications_orphaned",
            "Events in the storage for endpoints that are not configured";
    }
}

/// What the delivery to one endpoint has counted since the start.
#[derive(Debug, Default)]
pub struct EndpointFigures {
    pub events: u64,
    pub successes: u64,
    pub failures: u64,
    pub errors: u64,
    pub pending: u64,
    pub set_aside: u64,
    pub dropped: u64,
    pub unconfirmed: u64,
    pub statuses: Vec<(StatusCode, u64)>,
}

impl Metrics {
    /// The number of events in the storage whose endpoint is not configured.
    pub fn set_orphaned_events(&self, count: u64) {
        self.0.notifications.orphaned.set(gauge_value(count));
    }

    /// The metrics of a notification endpoint, by its configured name.
    pub fn set_endpoint(&self, name: &str, figures: EndpointFigures) {
        let (all, endpoint) = (&self.0.notifications, ("endpoint", name));
        let raise = |family: &Family<Labels, Counter>, labels: Labels, count| {
            let counter = family.get_or_create(&labels);
            counter.inner().fetch_max(count, Ordering::Relaxed);
        };
        for (kind, count) in [
            ("Events", figures.events),
            ("Successes", figures.successes),
            ("Failures", figures.failures),
            ("Errors", figures.errors),
        ] {
            raise(&all.events, labels(&[endpoint, ("type", kind)]), count);
        }
        for (status, count) in figures.statuses {
            let reason = status.canonical_reason().unwrap_or_default();
            let code = format!("{} {reason}", status.as_u16());
            raise(&all.statuses, labels(&[("code", &code), endpoint]), count);
        }
        raise(&all.dropped, labels(&[endpoint]), figures.dropped);
        raise(&all.unconfirmed, labels(&[endpoint]), figures.unconfirmed);
        let gauge = |of: &Family<Labels, Gauge>| of.get_or_create_owned(&labels(&[endpoint]));
        gauge(&all.pending).set(gauge_value(figures.pending));
        gauge(&all.set_aside).set(gauge_value(figures.set_aside));
    }
}
