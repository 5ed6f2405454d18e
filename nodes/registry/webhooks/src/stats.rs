//! Metrics of the endpoints: those of the CNCF registry, for `/debug/vars` and Prometheus, and lost events.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use http::StatusCode;
use parking_lot::Mutex;
use roadstead_config::Endpoint;
use serde::Serialize;
use serde_json::{Value, json};

use crate::options::safe_url;

/// An endpoint and its metrics, with the CNCF registry's names at `/debug/vars`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointStats {
    /// As configured; a URL without its path.
    #[serde(rename = "name")]
    pub name: String,
    /// Without secrets: the URL has no password, path or query, and headers have no values.
    #[serde(flatten)]
    pub settings: Value,
    /// Since the process started.
    pub metrics: DeliveryCounts,
}

/// Counters since the start of the process, and the length of the queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeliveryCounts {
    /// Events in the queue, including those from before the start.
    pub pending: u64,
    /// Events added to the queue.
    pub events: u64,
    /// Accepted deliveries.
    pub successes: u64,
    /// Attempts with a status other than 2xx and 3xx.
    pub failures: u64,
    /// Attempts without a response.
    pub errors: u64,
    /// Responses by status, as in `200 OK`.
    pub statuses: BTreeMap<String, u64>,
    /// Events dropped from a full queue or disk, or refused for a week. Not in the CNCF registry.
    pub dropped: u64,
    /// Events that were never queued: invalid, too large, in a damaged batch, or because of a disk error. Not in the CNCF registry.
    pub lost: u64,
    /// Events that wait beside the queue, since the endpoint refuses them but accepts others. Not in the CNCF registry.
    #[serde(skip_serializing_if = "is_zero")]
    pub set_aside: u64,
    /// Accepted deliveries that ended in a redirect without the event. Not in the CNCF registry.
    #[serde(skip_serializing_if = "is_zero")]
    pub unconfirmed: u64,
}

impl DeliveryCounts {
    fn add(&mut self, other: Self) {
        self.pending += other.pending;
        self.events += other.events;
        self.successes += other.successes;
        self.failures += other.failures;
        self.errors += other.errors;
        self.dropped += other.dropped;
        self.lost += other.lost;
        self.set_aside += other.set_aside;
        self.unconfirmed += other.unconfirmed;
        for (status, count) in other.statuses {
            *self.statuses.entry(status).or_default() += count;
        }
    }
}

impl EndpointStats {
    pub(crate) fn new(
        endpoint: &Endpoint,
        mut changes: DeliveryCounts,
        pulls: DeliveryCounts,
    ) -> Self {
        changes.add(pulls);
        Self {
            name: Endpoint::shown_name(&endpoint.name),
            settings: settings(endpoint),
            metrics: changes,
        }
    }
}

/// The live counters of a queue.
#[derive(Debug)]
pub(crate) struct EndpointCounters {
    pub(crate) name: String,
    metrics: Mutex<DeliveryCounts>,
    /// When the first event in the queue happened, as of the last tick.
    pub(crate) oldest: Mutex<Option<SystemTime>>,
}

impl EndpointCounters {
    pub(crate) fn new(name: String) -> Self {
        Self {
            name,
            metrics: Mutex::default(),
            oldest: Mutex::default(),
        }
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut DeliveryCounts) -> T) -> T {
        change(&mut self.metrics.lock())
    }

    /// Counts a response. Returns whether the endpoint accepted the event.
    pub(crate) fn answered(&self, status: StatusCode) -> bool {
        let taken = status.is_success() || status.is_redirection();
        let mut metrics = self.metrics.lock();
        *metrics.statuses.entry(label(status)).or_default() += 1;
        if taken {
            metrics.successes += 1;
        } else {
            metrics.failures += 1;
        }
        taken
    }

    /// `aside` counts for the queue of the events that were set aside.
    pub(crate) fn snapshot(&self, aside: &Self) -> DeliveryCounts {
        let mut metrics = self.metrics.lock().clone();
        aside.update(|aside| {
            metrics.set_aside = aside.pending;
            metrics.dropped += aside.dropped;
        });
        metrics
    }
}

/// The status with Go's text, which differs in places.
fn label(status: StatusCode) -> String {
    let text = match status.as_u16() {
        203 => "Non-Authoritative Information",
        413 => "Request Entity Too Large",
        414 => "Request URI Too Long",
        416 => "Requested Range Not Satisfiable",
        _ => status.canonical_reason().unwrap_or_default(),
    };
    format!("{} {text}", status.as_u16())
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_zero(size: &u64) -> bool {
    *size == 0
}

fn settings(endpoint: &Endpoint) -> Value {
    let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let headers = endpoint.headers.iter();
    let headers = headers.map(|(name, values)| (name, vec!["[redacted]"; values.len()]));
    let actions = endpoint.ignored_actions.iter().map(|it| it.as_str());
    json!({
        "url": safe_url(endpoint),
        "Headers": headers.collect::<BTreeMap<_, _>>(),
        "Timeout": nanoseconds(endpoint.timeout),
        "Threshold": endpoint.threshold,
        "Backoff": nanoseconds(endpoint.backoff),
        // The CNCF registry's older setting, which `Ignore` includes here.
        "IgnoredMediaTypes": [],
        "Ignore": {"MediaTypes": endpoint.ignored_media_types, "Actions": actions.collect::<Value>()},
    })
}
