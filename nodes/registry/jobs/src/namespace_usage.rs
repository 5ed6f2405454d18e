//! Counts the space of each namespace for the metrics.

use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::{Job, Needs, NextRun, Schedule, Turn};
use roadstead_config::Config;
use roadstead_quotas::UsageCounter;
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::NamespaceMetrics;

/// A count lists every repository, which a bucket charges for. Growth shows over days.
const INTERVAL: Duration = Duration::from_hours(1);

#[derive(Debug)]
pub(crate) struct NamespaceUsage {
    /// It remembers the manifests, so a later count reads only new ones.
    counter: UsageCounter,
    metrics: NamespaceMetrics,
}

impl NamespaceUsage {
    /// `None` if the server exports no metrics.
    pub(crate) fn new(
        store: &Arc<dyn Driver>,
        config: &Config,
        metrics: NamespaceMetrics,
    ) -> Option<Self> {
        let debug = config.http.debug.as_ref()?;
        debug.metrics_path.is_some().then(|| Self {
            counter: UsageCounter::new(Arc::clone(store)),
            metrics,
        })
    }
}

impl Job for NamespaceUsage {
    const NAME: &str = "usage count";
    // It only reads, but would fail in each outage.
    const NEEDS: Needs = Needs::Writes;

    fn schedule(&self) -> Schedule {
        Schedule::every(Some(INTERVAL))
    }

    async fn run(&mut self, _turn: Turn<'_>) -> NextRun {
        let report = self.counter.count().await?;

        let shares = report.shares.iter();
        self.metrics
            .replace(shares.map(|(name, share)| (format!("{name}/"), share.own, share.shared)));
        Ok(Some(Schedule::INTERVAL))
    }

    fn stand_by(&mut self) {
        self.metrics.replace([]);
    }

    fn failed(&mut self) {}
}
