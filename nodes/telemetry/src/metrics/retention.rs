//! Retention and quotas.

use super::labels::labels;
use super::registration::{Counter, Counters, Gauge, Gauges, add, gauge_value, metric_group, set};

metric_group! {
    /// Cheap to clone. The default is not exported.
    #[derive(Clone, Debug, Default)]
    pub struct RetentionMetrics {
        runs: Counter = "roadstead_retention_runs", "Finished runs of retention";
        failures: Counter = "roadstead_retention_failures", "Scheduled runs that failed";
        removed: Counter = "roadstead_retention_removed_tags", "Tags that retention deleted";
        restored: Counter = "roadstead_retention_restored_tags", "Restored tags";
        waiting: Gauge = "roadstead_retention_waiting_tags",
            "Tags whose removal waits for a confirmation";
        used: Gauges = "roadstead_quota_used_bytes", "Bytes of a quota in use at the last count";
        limit: Gauges = "roadstead_quota_limit_bytes", "Bytes that a quota allows";
        refusals: Counters = "roadstead_quota_refusals",
            "Manifests and uploads that a quota refused";
    }
}

impl RetentionMetrics {
    pub fn ran(&self) {
        self.runs.inc();
    }

    pub fn failed(&self) {
        self.failures.inc();
    }

    pub fn removed(&self) {
        self.removed.inc();
    }

    pub fn restored(&self) {
        self.restored.inc();
    }

    pub fn set_waiting(&self, tags: usize) {
        self.waiting.set(gauge_value(tags));
    }

    pub fn set_quota(&self, prefix: &str, used: u64, limit: u64) {
        let prefix = &[("prefix", prefix)];
        set(&self.used, prefix, used);
        set(&self.limit, prefix, limit);
        // An alert sees the first refusal only as an increase from 0.
        add(&self.refusals, prefix, 0);
    }

    pub fn remove_quota(&self, prefix: &str) {
        let prefix = labels(&[("prefix", prefix)]);
        self.used.remove(&prefix);
        self.limit.remove(&prefix);
    }

    pub fn quota_refused(&self, prefix: &str) {
        add(&self.refusals, &[("prefix", prefix)], 1);
    }
}
