//! Damage in the storage, and scheduled verifications.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::registration::{Register as _, gauge_value};

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct VerifyMetrics {
    runs: Counter,
    failures: Counter,
    hashed: Counter,
    damaged: Gauge,
    broken: Gauge,
}

impl VerifyMetrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        Self {
            runs: registry.add("roadstead_verify_runs", "Finished scheduled verifications"),
            failures: registry.add(
                "roadstead_verify_failures",
                "Scheduled verifications that could not check everything",
            ),
            hashed: registry.add(
                "roadstead_verify_hashed_bytes",
                "Bytes that scheduled verifications hashed",
            ),
            damaged: registry.add(
                "roadstead_verify_damaged_blobs",
                "Blobs and manifests that are known to be damaged",
            ),
            broken: registry.add(
                "roadstead_verify_broken_references",
                "Missing content and broken links at the last verification",
            ),
        }
    }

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
