//! Replication from each peer. All nodes of a site report the same values.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::Metrics;
use super::labels::{Labels, labels};
use super::registration::{gauge_value, metric_group};

/// The figures of one peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerFigures {
    pub is_up: bool,
    pub lag_seconds: u64,
    pub expected_lag_seconds: u64,
    pub backlog: u64,
    pub failing: u64,
    pub recent_conflicts: usize,
    pub waiting_conflicts: usize,
    pub held_deletions: u64,
    pub copied_images: u64,
    pub copied_bytes: u64,
}

metric_group! {
    #[derive(Debug)]
    pub(super) struct ReplicationMetrics {
        up: Family<Labels, Gauge> = "roadstead_replication_peer_up",
            "Whether a node replicates, and the peer responds";
        lag: Family<Labels, Gauge> = "roadstead_replication_lag_seconds",
            "Age of the peer's newest state that has arrived completely";
        expected_lag: Family<Labels, Gauge> = "roadstead_replication_expected_lag_seconds",
            "Time between two listings of a peer that does not report its changes";
        backlog: Family<Labels, Gauge> = "roadstead_replication_backlog_images",
            "Images that are known to be missing";
        failing: Family<Labels, Gauge> = "roadstead_replication_failing_images",
            "Images whose last copy failed";
        recent_conflicts: Family<Labels, Gauge> = "roadstead_replication_recent_conflicts",
            "Conflicts that were decided in the last 24 hours";
        waiting_conflicts: Family<Labels, Gauge> = "roadstead_replication_waiting_conflicts",
            "Immutable tags that differ from the peer's";
        held_deletions: Family<Labels, Gauge> = "roadstead_replication_held_deletions",
            "Deletions that wait for a confirmation";
        copied_images: Family<Labels, Counter> = "roadstead_replication_copied_images",
            "Copied images";
        copied_bytes: Family<Labels, Counter> = "roadstead_replication_copied_bytes",
            "Copied bytes";
    }
}

impl Metrics {
    /// `peer` is a name from the configuration.
    pub fn set_peer(&self, peer: &str, figures: &PeerFigures) {
        let (all, labels) = (&self.0.replication, labels(&[("peer", peer)]));
        for (family, value) in [
            (&all.up, i64::from(figures.is_up)),
            (&all.lag, gauge_value(figures.lag_seconds)),
            (&all.expected_lag, gauge_value(figures.expected_lag_seconds)),
            (&all.backlog, gauge_value(figures.backlog)),
            (&all.failing, gauge_value(figures.failing)),
            (&all.recent_conflicts, gauge_value(figures.recent_conflicts)),
            (
                &all.waiting_conflicts,
                gauge_value(figures.waiting_conflicts),
            ),
            (&all.held_deletions, gauge_value(figures.held_deletions)),
        ] {
            family.get_or_create(&labels).set(value);
        }
        for (family, total) in [
            (&all.copied_images, figures.copied_images),
            (&all.copied_bytes, figures.copied_bytes),
        ] {
            let counter = family.get_or_create(&labels);
            counter.inc_by(total.saturating_sub(counter.get()));
        }
    }
}
