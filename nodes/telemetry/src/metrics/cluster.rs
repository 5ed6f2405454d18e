//! Decisions of a registry in the metadata service, and its lease.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::Metrics;
use super::labels::FixedLabels;
use super::process::Scrape;
use super::registration::{Counters, Histogram, Histograms, Registry, metric_group};

/// Seconds: from a sync on a fast disk to the timeout of a proposal.
const DURATIONS: [f64; 11] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0,
];

/// The status of a node's lease.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LeaseStatus {
    /// Whether the node holds a lease and accepts pushes.
    pub is_held: bool,
    pub epoch: u64,
    /// The time since the last renewal was requested; `None` before the first one.
    pub renewed: Option<Duration>,
    pub is_draining: bool,
    /// Retried calls to the metadata service, since the start.
    pub retries: u64,
    /// Observed changes of the leader, since the start.
    pub leader_changes: u64,
    /// Seconds by which the machine's clock is ahead of the cluster's time.
    pub clock_offset: i64,
}

/// `None` for a single-node registry, which does not export these metrics.
pub(super) type SharedLeaseStatus = Arc<Mutex<Option<LeaseStatus>>>;

metric_group! {
    #[derive(Debug)]
    pub(super) struct ClusterMetrics {
        proposals: Histograms<FixedLabels<2>> = "roadstead_metadata_proposal_seconds",
            "Seconds until the metadata service decided a proposal, retries included",
            Histograms::new_with_constructor(|| Histogram::new(DURATIONS));
        sessions: Counters<FixedLabels<1>> = "roadstead_upload_sessions_decided",
            "Upload sessions that proposals of this process moved or ended";
    }
}

pub(super) fn register_lease(registry: &mut Registry) -> SharedLeaseStatus {
    let lease = SharedLeaseStatus::default();
    registry.register_collector(Box::new(LeaseCollector(Arc::clone(&lease))));
    lease
}

/// Exports the last status.
#[derive(Debug)]
struct LeaseCollector(SharedLeaseStatus);

impl Collector for LeaseCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(lease) = *self.0.lock() else {
            return Ok(());
        };
        let mut out = Scrape(encoder);
        let help = "1 while this node holds its lease and accepts pushes";
        out.gauge("roadstead_lease_held", help, lease.is_held)?;
        let help = "The epoch of the lease, which changes each time the node joins";
        out.gauge("roadstead_lease_epoch", help, lease.epoch)?;
        let help = "1 while this node is draining";
        out.gauge("roadstead_lease_draining", help, lease.is_draining)?;
        if let Some(renewed) = lease.renewed {
            let help = "Seconds since the lease was renewed; it expires after 8";
            out.float("roadstead_lease_age_seconds", help, renewed.as_secs_f64())?;
        }
        let help = "Seconds by which this node's clock is ahead of the cluster's time";
        out.gauge("roadstead_clock_offset_seconds", help, lease.clock_offset)?;
        let help = "Retried calls to the metadata service";
        out.counter("roadstead_metadata_retries", help, lease.retries)?;
        let help = "Observed changes of the metadata service's leader";
        let changes = lease.leader_changes;
        out.counter("roadstead_metadata_leader_changes", help, changes)
    }
}

impl Metrics {
    /// Records a proposal to the metadata service, with the names of its command and outcome.
    pub fn observe_proposal(&self, command: &'static str, outcome: &'static str, took: Duration) {
        let labels = [("command", command), ("outcome", outcome)];
        let proposals = self.0.cluster.proposals.get_or_create(&labels);
        proposals.observe(took.as_secs_f64());
    }

    /// Counts upload sessions that a command moved or ended.
    pub fn count_decided_sessions(&self, command: &'static str, sessions: usize) {
        if sessions > 0 {
            let labels = [("command", command)];
            let decided = self.0.cluster.sessions.get_or_create(&labels);
            decided.inc_by(sessions as u64);
        }
    }

    /// The status of this node's lease. A single-node registry has none.
    pub fn set_lease_status(&self, status: LeaseStatus) {
        *self.0.lease.lock() = Some(status);
    }
}
