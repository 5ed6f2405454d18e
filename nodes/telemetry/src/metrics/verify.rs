//! Damage in the storage, and scheduled verifications.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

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
        let all = Self::default();
        for (name, help, counter) in [
            ("runs", "Finished scheduled verifications", &all.runs),
            (
                "failures",
                "Scheduled verifications that could not check everything",
                &all.failures,
            ),
            (
                "hashed_bytes",
                "Bytes that scheduled verifications hashed",
                &all.hashed,
            ),
        ] {
            registry.register(format!("roadstead_verify_{name}"), help, counter.clone());
        }
        for (name, help, gauge) in [
            (
                "damaged_blobs",
                "Blobs and manifests that are known to be damaged",
                &all.damaged,
            ),
            (
                "broken_references",
                "Missing content and broken links at the last verification",
                &all.broken,
            ),
        ] {
            registry.register(format!("roadstead_verify_{name}"), help, gauge.clone());
        }
        all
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
        for (gauge, count) in [
            (&self.damaged, damaged_blobs),
            (&self.broken, broken_references),
        ] {
            gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}
