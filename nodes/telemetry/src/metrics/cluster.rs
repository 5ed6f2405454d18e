//! Decisions of a registry in the metadata service, and its lease.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::Metrics;
use super::labels::{CommandLabels, ProposalLabels};
use super::process::write;
use super::registration::{Histograms, Register as _, gauge_value};

/// Seconds: from a sync on a fast disk to the timeout of a proposal.
const DURATIONS: [f64; 11] = [
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0,
];

fn durations() -> Histogram {
    Histogram::new(DURATIONS)
}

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
type SharedLeaseStatus = Arc<Mutex<Option<LeaseStatus>>>;

#[derive(Debug)]
pub(crate) struct ClusterMetrics {
    proposals: Histograms<ProposalLabels>,
    sessions: Family<CommandLabels, Counter>,
    lease: SharedLeaseStatus,
}

impl ClusterMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let lease = SharedLeaseStatus::default();
        registry.register_collector(Box::new(LeaseCollector(Arc::clone(&lease))));
        Self {
            proposals: registry.add_with(
                "roadstead_metadata_proposal_seconds",
                "Seconds until the metadata service decided a proposal, retries included",
                Histograms::new_with_constructor(durations),
            ),
            sessions: registry.add(
                "roadstead_upload_sessions_decided",
                "Upload sessions that proposals of this process moved or ended",
            ),
            lease,
        }
    }
}

/// Exports the last status.
#[derive(Debug)]
struct LeaseCollector(SharedLeaseStatus);

impl Collector for LeaseCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let lease = *self.0.lock();
        let Some(lease) = lease else {
            return Ok(());
        };
        let out = &mut encoder;
        let whole = |number: u64| ConstGauge::new(gauge_value(number));
        let help = "1 while this node holds its lease and accepts pushes";
        write(
            out,
            "roadstead_lease_held",
            help,
            &whole(lease.is_held.into()),
        )?;
        let help = "The epoch of the lease, which changes each time the node joins";
        write(out, "roadstead_lease_epoch", help, &whole(lease.epoch))?;
        let help = "1 while this node is draining";
        let draining = whole(lease.is_draining.into());
        write(out, "roadstead_lease_draining", help, &draining)?;
        if let Some(renewed) = lease.renewed {
            let help = "Seconds since the lease was renewed; it expires after 8";
            let renewed = ConstGauge::new(renewed.as_secs_f64());
            write(out, "roadstead_lease_age_seconds", help, &renewed)?;
        }
        let help = "Seconds by which this node's clock is ahead of the cluster's time";
        let offset = ConstGauge::new(lease.clock_offset);
        write(out, "roadstead_clock_offset_seconds", help, &offset)?;
        let help = "Retried calls to the metadata service";
        let retries = ConstCounter::new(lease.retries);
        write(out, "roadstead_metadata_retries", help, &retries)?;
        let help = "Observed changes of the metadata service's leader";
        let changes = ConstCounter::new(lease.leader_changes);
        write(out, "roadstead_metadata_leader_changes", help, &changes)
    }
}

impl Metrics {
    /// Records a proposal to the metadata service, with the names of its command and outcome.
    pub fn observe_proposal(&self, command: &'static str, outcome: &'static str, took: Duration) {
        let labels = ProposalLabels { command, outcome };
        let proposals = self.0.cluster.proposals.get_or_create(&labels);
        proposals.observe(took.as_secs_f64());
    }

    /// Counts upload sessions that a command moved or ended.
    pub fn count_decided_sessions(&self, command: &'static str, sessions: usize) {
        if sessions > 0 {
            let labels = CommandLabels { command };
            let decided = self.0.cluster.sessions.get_or_create(&labels);
            decided.inc_by(sessions as u64);
        }
    }

    /// The status of this node's lease. A single-node registry has none.
    pub fn set_lease_status(&self, status: LeaseStatus) {
        *self.0.cluster.lease.lock() = Some(status);
    }
}
