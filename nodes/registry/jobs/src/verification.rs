//! Scheduled verifications, by the node that leads the garbage collection. Two that both believe to lead read the same twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_content::{Backend, mirror_scope};
use roadstead_telemetry::metrics::VerifyMetrics;
use roadstead_verify::{
    ContentCheck, HashProgress, REFRESH_INTERVAL, ScheduledRun, StoreVerifier, VerifyError,
    VerifyReport,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Interval of the checks whether a verification is due, and whether this node leads.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// A failed verification may cost as much as a finished one.
const RETRY_AFTER: Duration = Duration::from_hours(1);
/// Findings in the log of one run, and images in the line of each.
const LOGGED_FINDINGS: usize = 100;
const LOGGED_IMAGES: usize = 20;

/// Keeps the records of damaged content up to date.
#[derive(Debug)]
pub struct Verification {
    backend: Backend,
}

impl Verification {
    /// Reads the records. Call it before serving.
    pub async fn load(backend: Backend) -> Self {
        if let Err(error) = backend.damage.refresh().await {
            tracing::warn!(%error, "could not read which content is damaged; trying again");
        }
        Self { backend }
    }

    /// Follows the damage that other processes record, until cancelled.
    pub async fn follow_damage(&self, metrics: VerifyMetrics, cancelled: CancellationToken) {
        let records = &self.backend.damage;
        let turn = || async {
            metrics.set_damage(records.count(), records.broken_references());
            sleep(REFRESH_INTERVAL).await;
            if let Err(error) = records.refresh().await {
                tracing::debug!(%error, "could not read which content is damaged");
            }
        };
        while cancelled.run_until_cancelled(turn()).await.is_some() {}
    }

    async fn leads_collection(&self) -> bool {
        self.backend.collection.is_leader(&self.backend.lease).await
    }

    /// Verifies the storage whenever that is due and this node leads, until cancelled.
    pub async fn verify_periodically(&self, metrics: VerifyMetrics, cancelled: CancellationToken) {
        let Some(interval) = self.backend.config.verify.interval else {
            return;
        };
        let mut pause = CHECK_INTERVAL;
        while cancelled
            .run_until_cancelled(sleep(pause.min(interval)))
            .await
            .is_some()
        {
            pause = match self.verify_if_due(interval, &metrics, &cancelled).await {
                Ok(()) | Err(VerifyError::Interrupted) => CHECK_INTERVAL,
                Err(error) => {
                    metrics.failed();
                    tracing::error!(%error, "could not verify the storage; it will be tried again");
                    RETRY_AFTER
                }
            };
        }
    }

    async fn verify_if_due(
        &self,
        interval: Duration,
        metrics: &VerifyMetrics,
        cancelled: &CancellationToken,
    ) -> Result<(), VerifyError> {
        let (store, config) = (&self.backend.store, &*self.backend.config);
        let due = async {
            if self.leads_collection().await {
                ScheduledRun::due(&**store, interval).await
            } else {
                Ok(None)
            }
        };
        let Some(run) = cancelled
            .run_until_cancelled(due)
            .await
            .transpose()?
            .flatten()
        else {
            return Ok(());
        };
        let stopped = cancelled.child_token();
        let verifier = StoreVerifier::new(
            Arc::clone(store),
            config,
            mirror_scope(config),
            true,
            stopped.clone(),
        );
        // The first call tells the bytes of earlier parts of the run.
        let counted = AtomicU64::new(u64::MAX);
        let count = |progress: &HashProgress| {
            metrics.hashed(
                progress
                    .bytes
                    .saturating_sub(counted.swap(progress.bytes, Ordering::Relaxed)),
            );
        };
        let content = config.verify.content.then_some(ContentCheck::Scheduled);
        let report = tokio::select! {
            report = Box::pin(verifier.run(content, &count)) => report?,
            never = self.stop_without_lead(&stopped) => match never {},
        };
        run.finish(&**store).await?;
        metrics.ran();
        if !report.unchecked.is_empty() {
            metrics.failed();
        }
        log(&report);
        Ok(())
    }

    /// The verification saves its position, and the next leader continues there.
    async fn stop_without_lead(&self, stopped: &CancellationToken) -> std::convert::Infallible {
        loop {
            sleep(CHECK_INTERVAL).await;
            if !self.leads_collection().await {
                stopped.cancel();
            }
        }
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
