//! `registry_notifications_*`: events for each endpoint.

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

/// The metrics of one endpoint. Cheap to clone.
#[derive(Clone, Debug)]
pub struct EndpointMetrics {
    events: Counter,
    successes: Counter,
    failures: Counter,
    errors: Counter,
    pending: Gauge,
    set_aside: Gauge,
    dropped: Counter,
    unconfirmed: Counter,
    statuses: Family<Labels, Counter>,
    name: String,
}

impl EndpointMetrics {
    /// Counts a new event.
    pub fn event(&self) {
        self.events.inc();
    }

    /// The number of queued events. Set, not counted, since some are older than the process.
    pub fn pending(&self, count: usize) {
        self.pending.set(gauge_value(count));
    }

    /// The number of events that wait beside the queue.
    pub fn set_aside(&self, count: u64) {
        self.set_aside.set(gauge_value(count));
    }

    /// Counts events that will never be delivered.
    pub fn dropped(&self, count: u64) {
        self.dropped.inc_by(count);
    }

    /// Counts events that count as delivered after a redirect that did not carry them.
    pub fn unconfirmed(&self, count: u64) {
        self.unconfirmed.inc_by(count);
    }

    /// Counts a response of the endpoint. A 2xx or 3xx status means that it accepted the event.
    pub fn answered(&self, status: StatusCode) {
        let reason = status.canonical_reason().unwrap_or_default();
        let code = format!("{} {reason}", status.as_u16());
        let labels = labels(&[("code", &code), ("endpoint", &self.name)]);
        self.statuses.get_or_create(&labels).inc();
        if status.is_success() || status.is_redirection() {
            self.successes.inc();
        } else {
            self.failures.inc();
        }
    }

    /// Counts a failed connection or a missing response.
    pub fn failed(&self) {
        self.errors.inc();
    }
}

impl Metrics {
    /// The number of events in the storage whose endpoint is not configured.
    pub fn set_orphaned_events(&self, count: u64) {
        self.0.notifications.orphaned.set(gauge_value(count));
    }

    /// The metrics of a notification endpoint, by its configured name.
    pub fn endpoint(&self, name: &str) -> EndpointMetrics {
        let all = &self.0.notifications;
        let events = |kind| {
            let labels = labels(&[("endpoint", name), ("type", kind)]);
            all.events.get_or_create_owned(&labels)
        };
        let endpoint = labels(&[("endpoint", name)]);
        EndpointMetrics {
            events: events("Events"),
            successes: events("Successes"),
            failures: events("Failures"),
            errors: events("Errors"),
            pending: all.pending.get_or_create_owned(&endpoint),
            set_aside: all.set_aside.get_or_create_owned(&endpoint),
            dropped: all.dropped.get_or_create_owned(&endpoint),
            unconfirmed: all.unconfirmed.get_or_create_owned(&endpoint),
            statuses: all.statuses.clone(),
            name: name.to_owned(),
        }
    }
}
