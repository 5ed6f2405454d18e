//! Scheduled verifications, and the records of damaged content that every node follows.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_admin::{Job, Needs, NextRun, Schedule, StopReason, Turn};
use roadstead_config::Config;
use roadstead_journal::Journal;
use roadstead_repository::mirror_scope;
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::claim::IDLE_CHECK_INTERVAL;
use roadstead_telemetry::metrics::VerifyMetrics;
use roadstead_util::Worker;
use roadstead_verify::{
    ContentCheck, DamageRecords, HashProgress, REFRESH_INTERVAL, ScheduledRun, StoreVerifier,
    VerifyError, VerifyReport,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Interval of the check in the store whether a verification is due.
const CHECK_INTERVAL: Duration = Duration::from_mins(15);
/// The records in a bucket are read for this long after the last request, so that the next one need not wait for them.
const FOLLOWED_FOR: Duration = Duration::from_secs(10);
/// A failed verification may cost as much as a finished one.
const RETRY_DELAY: Duration = Duration::from_hours(1);
/// Findings in the log of one run, and images in the line of each.
const LOGGED_FINDINGS: usize = 100;
const LOGGED_IMAGES: usize = 20;

/// Keeps the records of damaged content up to date.
#[derive(Debug, Clone)]
pub(crate) struct Verification {
    store: Arc<dyn Driver>,
    config: Arc<Config>,
    damage: Arc<DamageRecords>,
    metrics: VerifyMetrics,
}

impl Verification {
    /// Reads the records. Call it before serving.
    pub(crate) async fn load(
        store: Arc<dyn Driver>,
        config: Arc<Config>,
        damage: Arc<DamageRecords>,
        metrics: VerifyMetrics,
    ) -> Self {
        if let Err(error) = damage.refresh().await {
            tracing::warn!(%error, "could not read which content is damaged; trying again");
        }
        Self {
            store,
            config,
            damage,
            metrics,
        }
    }

    /// Follows the damage that other processes record.
    /// A bucket charges for each read, so without requests the records are read only for the metrics.
    pub(crate) async fn follow_damage(self) {
        let records = &self.damage;
        let metrics = &self.metrics;
        let is_bucket = self.store.kind().is_bucket();
        let worker = Worker::new(
            "damage records",
            "could not read which content is damaged; trying again",
        );
        let (mut used, mut read) = (Instant::now(), Instant::now());
        loop {
            metrics.set_damage(records.count(), records.broken_references());
            sleep(REFRESH_INTERVAL).await;
            if records.take_use() || !is_bucket {
                used = Instant::now();
            }
            if used.elapsed() > FOLLOWED_FOR && read.elapsed() < IDLE_CHECK_INTERVAL {
                records.pause();
                continue;
            }
            read = Instant::now();
            worker.retry(|| records.refresh()).await;
        }
    }

    async fn verify_if_due(&self, stop: &CancellationToken) -> Result<(), VerifyError> {
        let (store, config, metrics) = (&self.store, &*self.config, &self.metrics);
        let Some(interval) = config.verify.interval else {
            return Ok(());
        };
        let due = stop.run_until_cancelled(ScheduledRun::due(&**store, interval));
        let Some(run) = due.await.transpose()?.flatten() else {
            return Ok(());
        };
        let mirrors = mirror_scope(config);
        let verifier = StoreVerifier::new(
            Arc::clone(store),
            config,
            mirrors.clone(),
            true,
            stop.clone(),
        );
        // The first call reports the bytes of earlier parts of the run.
        let counted = AtomicU64::new(u64::MAX);
        let count = |progress: &HashProgress| {
            let before = counted.swap(progress.bytes, Ordering::Relaxed);
            metrics.hashed(progress.bytes.saturating_sub(before));
        };
        let content = config.verify.content.then_some(ContentCheck::Scheduled);
        let mut report = Box::pin(verifier.run(content, &count)).await?;
        let checking = Journal::verify(store, &mirrors, &mut report);
        stop.run_until_cancelled(checking)
            .await
            .ok_or(VerifyError::Interrupted)?;
        roadstead_replication::offer_repairs(config, &mut report.findings);
        run.finish(&**store).await?;
        metrics.ran();
        if !report.unchecked.is_empty() {
            metrics.failed();
        }
        log(&report);
        Ok(())
    }
}

impl Job for Verification {
    const NAME: &str = "verification";
    const NEEDS: Needs = Needs::Nothing;

    /// A stopped verification saves its position, and the next leader continues there.
    fn schedule(&self) -> Schedule {
        Schedule {
            retry_delay: RETRY_DELAY,
            // It reads all content at a limited rate.
            overdue_after: Duration::MAX,
            stops_itself: true,
            ..Schedule::every(self.config.verify.interval)
        }
    }

    async fn run(&mut self, turn: Turn<'_>) -> NextRun {
        match self.verify_if_due(turn.stop).await {
            Ok(()) | Err(VerifyError::Interrupted) => Ok(Some(CHECK_INTERVAL)),
            Err(error) => Err(StopReason::failed(error)),
        }
    }

    fn failed(&mut self) {
        self.metrics.failed();
    }
}

fn log(report: &VerifyReport) {
    for finding in report.findings.iter().take(LOGGED_FINDINGS) {
        let images = finding.images[..finding.images.len().min(LOGGED_IMAGES)].join(" ");
        tracing::error!(images, remedy = finding.remedy(), "verification: {finding}");
    }
    for unchecked in &report.unchecked {
        tracing::warn!("verification: could not check {unchecked}");
    }
    tracing::info!(
        repositories = report.repositories,
        blobs = report.blobs,
        hashed = report.hashed.as_ref().map_or(0, |hashed| hashed.blobs),
        findings = report.findings.len(),
        "verified the storage"
    );
}
