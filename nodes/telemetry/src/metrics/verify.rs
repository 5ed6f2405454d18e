//! Damage in the storage, and scheduled verifications.

use super::registration::{Counter, Gauge, gauge_value, metric_group};

metric_group! {
    /// Cheap to clone.
    #[derive(Clone, Debug, Default)]
    pub struct VerifyMetrics {
        runs: Counter = "roadstead_verify_runs", "Finished scheduled verifications";
        failures: Counter = "roadstead_verify_failures",
            "Scheduled verifications that could not check everything";
        hashed: Counter = "roadstead_verify_hashed_bytes",
            "Bytes that scheduled verifications hashed";
        damaged: Gauge = "roadstead_verify_damaged_blobs",
            "Blobs and manifests that are known to be damaged";
        broken: Gauge = "roadstead_verify_broken_references",
            "Missing content and broken links at the last verification";
    }
}

impl VerifyMetrics {
    pub fn ran(&self) {
        self.runs.inc();
    }

    pub fn failed(&self) {
        self.failures.inc();
    }

    pub fn hashed(&self, bytes: u64) {
        self.hashed.inc_by(bytes);
    }

    pub fn set_damage(&self, damaged_blobs: usize, broken_references: usize) {
        self.damaged.set(gauge_value(damaged_blobs));
        self.broken.set(gauge_value(broken_references));
    }
}
