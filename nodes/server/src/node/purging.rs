//! The purge of abandoned uploads, as a job of the leading node.

use std::sync::Arc;
use std::time::Duration;

use roadstead_admin::{Job, Needs, NextRun, Schedule, Turn};
use roadstead_config::UploadPurging;
use roadstead_content::Content;
use roadstead_util::Worker;
use tokio::time::Instant;

/// The first purge comes at a random time within this hour, as in the CNCF registry, so that many registries do not
/// purge at once.
const FIRST_PURGE_WITHIN: Duration = Duration::from_hours(1);

/// So many failures in a row get the shortest pause. They may have spent their time waiting for a storage that is back by now,
/// and the status names the failure until a purge succeeds.
const QUICK_RETRIES: u32 = 5;

/// Later pauses are so many times the failed purge's duration, within these limits: a purge may walk all repositories.
const RETRY_SHARE: u32 = 10;
const SHORTEST_RETRY: Duration = Duration::from_secs(30);
const LONGEST_RETRY: Duration = Duration::from_hours(1);

const FAILURE: &str = "could not purge abandoned uploads";

pub(super) struct UploadPurge {
    content: Arc<Content>,
    settings: UploadPurging,
    pub(super) first_delay: Duration,
    /// A purge without a first delay does not wait for the scheduler's next check.
    starts_at_once: bool,
    failures_in_a_row: u32,
    worker: Worker,
}

impl UploadPurge {
    pub(super) fn new(content: Arc<Content>, settings: UploadPurging) -> Self {
        let first_delay = first_purge(settings.interval, fastrand::f64());
        Self {
            content,
            settings,
            first_delay,
            starts_at_once: first_delay.is_zero(),
            failures_in_a_row: 0,
            worker: Worker::new(Self::NAME, FAILURE),
        }
    }

    fn forget_failures(&mut self) {
        self.failures_in_a_row = 0;
        self.worker.succeeded();
    }
}

impl Job for UploadPurge {
    const NAME: &str = "upload purge";
    const NEEDS: Needs = Needs::Writes;

    fn schedule(&self) -> Schedule {
        Schedule {
            first_delay: self.first_delay,
            stored_as: Some("upload-purge"),
            ..Schedule::every(Some(self.settings.interval))
        }
    }

    async fn woken(&mut self) {
        if !std::mem::take(&mut self.starts_at_once) {
            std::future::pending::<()>().await;
        }
    }

    async fn run(&mut self, _turn: Turn<'_>) -> NextRun {
        let began = Instant::now();
        let Err(error) = self.content.maintenance.purge(self.settings).await else {
            self.forget_failures();
            return Ok(Some(Schedule::INTERVAL));
        };

        if self.worker.failed(&error) {
            tracing::error!(%error, "{FAILURE}");
        }
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        Ok(Some(retry_pause(self.failures_in_a_row, began.elapsed())))
    }

    /// The leader reports the purge.
    fn stand_by(&mut self) {
        self.forget_failures();
    }

    /// The failed purge was not needed: it began only because the schedule could not be read.
    fn not_due(&mut self) {
        self.forget_failures();
    }

    fn failed(&mut self) {}
}

fn retry_pause(failures_in_a_row: u32, took: Duration) -> Duration {
    if failures_in_a_row <= QUICK_RETRIES {
        return SHORTEST_RETRY;
    }
    (took * RETRY_SHARE).clamp(SHORTEST_RETRY, LONGEST_RETRY)
}

/// The delay of the first purge; `random` is from 0 up to 1. It has whole minutes, like the log line of the CNCF
/// registry, unless the interval is shorter than the hour.
fn first_purge(interval: Duration, random: f64) -> Duration {
    if interval < FIRST_PURGE_WITHIN {
        return Duration::from_millis(roadstead_util::millis(interval.mul_f64(random)));
    }
    let first = FIRST_PURGE_WITHIN.mul_f64(random);
    Duration::from_mins(first.as_secs() / 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_failure_delays_the_next_purge_only_if_it_keeps_happening() {
        let minute = Duration::from_mins(1);
        assert_eq!(retry_pause(1, minute), Duration::from_secs(30));
        assert_eq!(retry_pause(6, minute), Duration::from_mins(10));
        assert_eq!(retry_pause(6, minute * 20), Duration::from_hours(1));
        assert_eq!(retry_pause(6, Duration::ZERO), Duration::from_secs(30));
    }

    #[test]
    fn the_first_purge_comes_within_an_hour_and_within_the_interval() {
        let first = first_purge;
        let (day, second) = (Duration::from_hours(24), Duration::from_secs(1));
        assert_eq!(first(day, 0.0), Duration::ZERO);
        assert_eq!(first(day, 0.51), Duration::from_mins(30));
        assert_eq!(first(day, 0.999_999), Duration::from_mins(59));
        assert_eq!(first(second, 0.5), Duration::from_millis(500));
        assert!(first(second, 0.999_999) <= second);
    }
}
