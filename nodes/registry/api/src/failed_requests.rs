//! Notices that clients keep getting server errors, or keep waiting for a storage that times out. A store that fails only some
//! requests shows nowhere else.
//!
//! Each node announces its latest series of failures, and the status joins them: behind a balancer, each node may see only a few.

use std::cmp::Reverse;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Longer than an election or the end of a lease, through which clients retry.
const FAILING_FOR: Duration = Duration::from_secs(20);

/// The failures count as over after this time without one.
const QUIET_FOR: Duration = Duration::from_secs(30);

/// A node announces its series for this long after the last failure, since failures at other nodes may continue it.
const ANNOUNCED_FOR: Duration = Duration::from_mins(1);

/// Another problem explains the failures once it has lasted this long. A store that keeps failing in part causes many shorter
/// outages, which an operator's look at the status would miss.
const EXPLAINED_AFTER: Duration = Duration::from_secs(5);

/// Fewer failures may be unrelated.
const FAILURES: u64 = 5;

/// Failed requests without a quiet time between them. It has ages instead of dates, since the nodes' clocks may differ.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailureSeries {
    first_age: Duration,
    last_age: Duration,
    /// Requests that got a 5xx.
    errors: u64,
    /// Other requests for which the storage has timed out.
    timeouts: u64,
}

impl FailureSeries {
    /// Joins the series of several servers. Returns the result if it is a problem now.
    pub(crate) fn lasting(of_servers: impl IntoIterator<Item = Self>) -> Option<Self> {
        Self::latest(of_servers).filter(|series| {
            series.errors.saturating_add(series.timeouts) >= FAILURES
                && series.first_age.saturating_sub(series.last_age) >= FAILING_FOR
                && series.last_age < QUIET_FOR
        })
    }

    pub(crate) fn has_mostly_timeouts(self) -> bool {
        self.timeouts > self.errors
    }

    /// Joins the series that have no quiet time between them, and returns the last result.
    fn latest(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|series| Reverse(series.first_age));

        all.into_iter().reduce(|earlier, later| {
            if earlier.last_age.saturating_sub(later.first_age) >= QUIET_FOR {
                return later;
            }
            Self {
                first_age: earlier.first_age,
                last_age: earlier.last_age.min(later.last_age),
                errors: earlier.errors.saturating_add(later.errors),
                timeouts: earlier.timeouts.saturating_add(later.timeouts),
            }
        })
    }
}

/// The latest series of this server.
#[derive(Debug, Default)]
pub(crate) struct FailedRequests {
    latest: Mutex<Option<RecordedSeries>>,
    other_problem_since: Mutex<Option<Instant>>,
}

#[derive(Debug, Clone, Copy)]
struct RecordedSeries {
    series: FailureSeries,
    /// The time at which it had these ages.
    at: Instant,
}

impl RecordedSeries {
    fn with_present_ages(self) -> FailureSeries {
        let passed = self.at.elapsed();
        FailureSeries {
            first_age: self.series.first_age + passed,
            last_age: self.series.last_age + passed,
            ..self.series
        }
    }
}

impl FailedRequests {
    pub(crate) fn record_error(&self) {
        self.record(FailureSeries {
            errors: 1,
            ..FailureSeries::default()
        });
    }

    /// `at` is the time of the timeout. The request may have ended much later.
    pub(crate) fn record_timeout(&self, at: Instant) {
        let age = at.elapsed();
        self.record(FailureSeries {
            first_age: age,
            last_age: age,
            errors: 0,
            timeouts: 1,
        });
    }

    fn record(&self, failure: FailureSeries) {
        let mut recorded = self.latest.lock();
        let earlier = recorded.map(RecordedSeries::with_present_ages);

        let latest = FailureSeries::latest(earlier.into_iter().chain([failure]));
        *recorded = latest.map(|series| RecordedSeries {
            series,
            at: Instant::now(),
        });
    }

    /// Forgets the failures that another problem explains, so that they do not show up once it has ended.
    pub(crate) fn observe_other_problem(&self, is_present: bool) {
        let mut since = self.other_problem_since.lock();
        if !is_present {
            *since = None;
        } else if since.get_or_insert_with(Instant::now).elapsed() >= EXPLAINED_AFTER {
            *self.latest.lock() = None;
        }
    }

    /// The series for this server's announcement.
    pub(crate) fn recent(&self) -> Option<FailureSeries> {
        let series = self.latest.lock().map(RecordedSeries::with_present_ages);
        series.filter(|series| series.last_age < ANNOUNCED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// The servers take turns, as behind a balancer.
    async fn fail(servers: &[FailedRequests], count: usize, pause: Duration) {
        for server in servers.iter().cycle().take(count) {
            sleep(pause).await;
            server.record_error();
        }
    }

    fn problem(servers: &[FailedRequests]) -> Option<FailureSeries> {
        FailureSeries::lasting(servers.iter().filter_map(FailedRequests::recent))
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_and_rare_failures_are_no_problem_but_lasting_ones_are_at_any_size() {
        for size in [1, 3, 100] {
            let servers: Vec<_> = (0..size).map(|_| FailedRequests::default()).collect();
            fail(&servers, 1000, Duration::from_millis(10)).await;
            assert_eq!(problem(&servers), None, "{size} servers");

            fail(&servers, 10, Duration::from_secs(31)).await;
            assert_eq!(problem(&servers), None, "{size} servers");

            sleep(QUIET_FOR).await;
            fail(&servers, 5, Duration::from_secs(5)).await;
            assert!(problem(&servers).is_some(), "{size} servers");

            sleep(QUIET_FOR).await;
            assert_eq!(problem(&servers), None, "{size} servers");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_counts_for_its_own_time_and_not_for_the_end_of_its_request() {
        let server = [FailedRequests::default()];
        let began = Instant::now();
        sleep(Duration::from_secs(45)).await;

        for seconds in [20, 0, 15, 5, 10] {
            server[0].record_timeout(began + Duration::from_secs(seconds));
        }
        assert!(problem(&server).is_some_and(FailureSeries::has_mostly_timeouts));

        sleep(Duration::from_secs(5)).await;
        assert_eq!(problem(&server), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_outage_explains_the_failures_but_short_ones_do_not() {
        let server = [FailedRequests::default()];
        let outage = async |lasts: Duration| {
            server[0].observe_other_problem(true);
            fail(&server, 1, lasts).await;
            server[0].observe_other_problem(true);
            server[0].observe_other_problem(false);
        };

        for _outage in 0..12 {
            outage(Duration::from_secs(2)).await;
        }
        assert!(problem(&server).is_some());

        outage(EXPLAINED_AFTER).await;
        assert_eq!(problem(&server), None);
    }

    #[test]
    fn the_announced_format_is_frozen() {
        let frozen = r#"{"first_age":{"secs":25,"nanos":0},"last_age":{"secs":1,"nanos":5},"errors":3,"timeouts":2}"#;
        let series: FailureSeries = serde_json::from_str(frozen).unwrap();
        assert_eq!(serde_json::to_string(&series).unwrap(), frozen);
    }
}
