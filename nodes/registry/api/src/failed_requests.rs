//! Notices that clients keep getting server errors, whatever the cause. A store that fails only some requests shows nowhere else.

use std::time::Duration;

use parking_lot::Mutex;
use roadstead_util::{Problem, Severity};
use tokio::time::Instant;

/// Longer than an election or the end of a lease, through which clients retry.
const FAILING_FOR: Duration = Duration::from_secs(20);

/// The failures count as over after this time without one.
const QUIET_FOR: Duration = Duration::from_secs(30);

/// Fewer failures may be unrelated.
const FAILURES: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct FailedRequests(Mutex<Option<Series>>);

#[derive(Debug)]
struct Series {
    first: Instant,
    last: Instant,
    count: u64,
}

impl FailedRequests {
    pub(crate) const KIND: &str = "failed requests";

    pub(crate) fn record(&self) {
        let now = Instant::now();
        let mut series = self.0.lock();
        let earlier = series.take().filter(|series| now - series.last < QUIET_FOR);

        *series = Some(Series {
            first: earlier.as_ref().map_or(now, |earlier| earlier.first),
            last: now,
            count: earlier.map_or(0, |earlier| earlier.count) + 1,
        });
    }

    /// Another problem explains the failures so far. They must not show up once it has ended.
    pub(crate) fn forget(&self) {
        *self.0.lock() = None;
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        let is_lasting = |series: &Series| {
            series.count >= FAILURES
                && series.last - series.first >= FAILING_FOR
                && series.last.elapsed() < QUIET_FOR
        };
        let sentence = "Clients keep getting server errors: the log has the causes, under \"response completed with error\"";

        let is_lasting = self.0.lock().as_ref().is_some_and(is_lasting);
        is_lasting.then(|| Problem::new(Severity::Symptom, Self::KIND, sentence))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    async fn fail(requests: &FailedRequests, count: u32, pause: Duration) {
        for _request in 0..count {
            sleep(pause).await;
            requests.record();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_and_rare_failures_are_no_problem_but_lasting_ones_are() {
        let requests = FailedRequests::default();
        fail(&requests, 1000, Duration::from_millis(10)).await;
        assert_eq!(requests.problem(), None);

        fail(&requests, 10, Duration::from_mins(1)).await;
        assert_eq!(requests.problem(), None);

        fail(&requests, 5, Duration::from_secs(5)).await;
        assert!(requests.problem().is_some());

        sleep(QUIET_FOR).await;
        assert_eq!(requests.problem(), None);
    }
}
