//! Sets the time of the metadata log back after a clock was ahead. Until then, waits measured in log time do not end.

use std::time::Duration;

use roadstead_metadata_client::{Command, Outcome, SET_BACK_FROM, Unavailable};
use roadstead_util::{FailureStreak, format_seconds, scaled};
use tokio::time::sleep;

use super::Maintenance;

/// The interval at which the log's time is compared with the clock. It can be short, since a check reads only memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Checks in a row before the time is set back: a machine that has just started may not have set its clock yet.
const CHECKS: u32 = 15;

/// The label in the metrics.
const KIND: &str = "log time ahead";

const PROBLEM: &str = "The time of the metadata log is ahead, since a clock was or is wrong, so garbage collection may wait";
const REMEDY: &str = "It is set back within a minute once the clocks are right";

impl Maintenance {
    /// Runs until the process ends.
    pub async fn keep_log_time(self) {
        let streak = FailureStreak::default();
        let mut checks = 0;
        loop {
            let ahead = self.log_time_ahead().await.unwrap_or_default();
            let is_ahead = ahead >= SET_BACK_FROM;
            let sentence = format!("{PROBLEM}. {REMEDY}");
            if !is_ahead {
                streak.end();
            } else if streak.begin() {
                tracing::warn!(ahead = format_seconds(ahead.as_secs()), "{sentence}");
            }
            self.backend
                .health
                .problems
                .set(KIND, is_ahead.into(), sentence);
            checks = if is_ahead { checks + 1 } else { 0 };
            if checks > CHECKS {
                checks = 0;
                let _or_next_time = self.set_log_time_back().await;
            }
            sleep(scaled(CHECK_INTERVAL)).await;
        }
    }

    async fn log_time_ahead(&self) -> Result<Duration, Unavailable> {
        let metadata = &self.backend.metadata;
        let (log, clock) = (metadata.now().await?, metadata.now_for_ages().await?);
        Ok(Duration::from_millis(log.0.saturating_sub(clock.0)))
    }

    async fn set_log_time_back(&self) -> Result<(), Unavailable> {
        let metadata = &self.backend.metadata;
        let to = metadata.now_for_ages().await?;
        if let Outcome::TimeSetBack { by } = metadata.propose(Command::SetTimeBack { to }).await?
            && !by.is_zero()
        {
            let by = format_seconds(by.as_secs());
            tracing::info!(
                by,
                "set the time of the metadata log back to that of the clocks"
            );
        }
        Ok(())
    }
}
