//! `registry_notifications_*`: events for each endpoint.

use ::http::StatusCode;

use super::Metrics;
use super::registration::{Counters, Gauge, Gauges, gauge_value, metric_group, raise, set};

metric_group! {
    #[derive(Debug)]
    pub(crate) struct NotificationMetrics {
        events: Counters = "registry_notifications_events",
            "The number of total events";
        pending: Gauges = "registry_notifications_pending_total",
            "The gauge of pending events in queue";
        statuses: Counters = "registry_notifications_status",
            "The number of status code";
        set_aside: Gauges = "roadstead_notifications_set_aside",
            "Events that the endpoint refuses while it accepts others";
        dropped: Counters = "roadstead_notifications_dropped",
            "Events that will never be delivered";
        unconfirmed: Counters = "roadstead_notifications_unconfirmed",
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
        for (kind, count) in [
            ("Events", figures.events),
            ("Successes", figures.successes),
            ("Failures", figures.failures),
            ("Errors", figures.errors),
        ] {
            raise(&all.events, &[endpoint, ("type", kind)], count);
        }
        for (status, count) in figures.statuses {
            let reason = status.canonical_reason().unwrap_or_default();
            let code = format!("{} {reason}", status.as_u16());
            raise(&all.statuses, &[("code", &code), endpoint], count);
        }
        raise(&all.dropped, &[endpoint], figures.dropped);
        raise(&all.unconfirmed, &[endpoint], figures.unconfirmed);
        set(&all.pending, &[endpoint], figures.pending);
        set(&all.set_aside, &[endpoint], figures.set_aside);
    }
}
