//! The time of a job's last run, in the storage: so the interval belongs to the cluster, however briefly its nodes live.
//!
//! ```text
//! /roadstead/schedule/<job>      {"first_run":<milliseconds>} until the job has run, then {"last_run":<milliseconds>}
//! ```
//! Times are those of the store's clock. A lost or late write costs one extra run, so the record needs no fence.

use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_repository::store_time;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, JsonRecord, StoreError};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The largest record that is read, in bytes.
const LIMIT: usize = 1024;

/// Two readings of a correct clock are less out of order than this.
const CLOCK_ERROR: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RunTime {
    FirstRun(Timestamp),
    LastRun(Timestamp),
}

impl RunTime {
    fn time_left(self, interval: Duration, now: Timestamp) -> Duration {
        let due = match self {
            Self::FirstRun(planned) => planned,
            Self::LastRun(ended) => ended.plus(interval),
        };

        // The record stems from a clock that was ahead.
        if due > now.plus(interval).plus(CLOCK_ERROR) {
            return Duration::ZERO;
        }
        Duration::from_millis(due.0.saturating_sub(now.0))
    }
}

#[derive(Debug)]
pub(super) struct StoredSchedule {
    pub(super) store: Arc<dyn Driver>,
    pub(super) file: &'static str,
    pub(super) interval: Duration,
    /// When this process would run the job first, without a record.
    pub(super) first_run: Instant,
}

impl StoredSchedule {
    /// The time until the job is due. After a failure, the timer of this process counts: a full storage needs its collection most.
    pub(super) async fn time_left(&self) -> Duration {
        let by_timer = self.first_run.saturating_duration_since(Instant::now());
        self.read_or_plan(by_timer).await.unwrap_or_else(|error| {
            tracing::debug!(%error, job = self.file, "could not read or write the schedule of a job");
            by_timer
        })
    }

    async fn read_or_plan(&self, first_delay: Duration) -> Result<Duration, StoreError> {
        let store = &*self.store;
        let record = self.record()?;
        let stored = record.load_lenient(store).await?;
        let now = Timestamp::from(store_time(store).await?);
        if let Some(stored) = stored {
            return Ok(stored.time_left(self.interval, now));
        }

        record
            .save(store, &RunTime::FirstRun(now.plus(first_delay)))
            .await?;
        Ok(first_delay)
    }

    pub(super) async fn record_run(&self) {
        let saving = async {
            let now = store_time(&*self.store).await?;
            self.record()?
                .save(&*self.store, &RunTime::LastRun(now.into()))
                .await
        };
        if let Err(error) = saving.await {
            tracing::debug!(%error, job = self.file, "could not save when a job last ran; the next leader runs it early");
        }
    }

    fn record(&self) -> Result<JsonRecord<RunTime>, StoreError> {
        Ok(JsonRecord::new(own::SCHEDULE.join(self.file)?, LIMIT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);
    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    #[test]
    fn the_format_is_frozen() {
        let lines = [RunTime::FirstRun(NOW), RunTime::LastRun(NOW)]
            .map(|time| serde_json::to_string(&time).unwrap() + "\n");
        assert_eq!(
            lines.concat(),
            include_str!("../../tests/golden/schedule-1.jsonl")
        );
    }

    #[test]
    fn a_job_is_due_after_its_interval_or_after_a_wrong_clock() {
        for (stored, hours) in [
            (RunTime::FirstRun(NOW.plus(HOUR)), 1),
            (RunTime::FirstRun(NOW.minus(HOUR)), 0),
            (RunTime::LastRun(NOW.minus(HOUR)), 23),
            (RunTime::LastRun(NOW.minus(25 * HOUR)), 0),
            (RunTime::LastRun(NOW.plus(HOUR)), 0),
        ] {
            assert_eq!(stored.time_left(24 * HOUR, NOW), hours * HOUR, "{stored:?}");
        }
    }
}
