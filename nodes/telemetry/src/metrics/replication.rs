//! Replication from each peer. All nodes of a site report the same values.

use super::Metrics;
use super::registration::{Counters, Gauges, metric_group, raise, set};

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
        up: Gauges = "roadstead_replication_peer_up",
            "Whether a node replicates, and the peer responds";
        lag: Gauges = "roadstead_replication_lag_seconds",
            "Age of the peer's newest state that has arrived completely";
        expected_lag: Gauges = "roadstead_replication_expected_lag_seconds",
            "Time between two listings of a peer that does not report its changes";
        backlog: Gauges = "roadstead_replication_backlog_images",
            "Images that are known to be missing";
        failing: Gauges = "roadstead_replication_failing_images",
            "Images whose last copy failed";
        recent_conflicts: Gauges = "roadstead_replication_recent_conflicts",
            "Conflicts that were decided in the last 24 hours";
        waiting_conflicts: Gauges = "roadstead_replication_waiting_conflicts",
            "Immutable tags that differ from the peer's";
        held_deletions: Gauges = "roadstead_replication_held_deletions",
            "Deletions that wait for a confirmation";
        copied_images: Counters = "roadstead_replication_copied_images",
            "Copied images";
        copied_bytes: Counters = "roadstead_replication_copied_bytes",
            "Copied bytes";
    }
}

impl Metrics {
    /// `peer` is a name from the configuration.
    pub fn set_peer(&self, peer: &str, figures: &PeerFigures) {
        let (all, peer) = (&self.0.replication, &[("peer", peer)]);
        set(&all.up, peer, figures.is_up);
        set(&all.lag, peer, figures.lag_seconds);
        set(&all.expected_lag, peer, figures.expected_lag_seconds);
        set(&all.backlog, peer, figures.backlog);
        set(&all.failing, peer, figures.failing);
        set(&all.recent_conflicts, peer, figures.recent_conflicts);
        set(&all.waiting_conflicts, peer, figures.waiting_conflicts);
        set(&all.held_deletions, peer, figures.held_deletions);
        raise(&all.copied_images, peer, figures.copied_images);
        raise(&all.copied_bytes, peer, figures.copied_bytes);
    }
}
