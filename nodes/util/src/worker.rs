//! The steps of a background worker: their retries, their log lines, and the problem that lasting failures are.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::problems::{Problem, ProblemSource, Problems, Severity};
use crate::{Age, Backoff};

/// Longer than an election, a restart of another service, or the end of a lease.
const FAILING_FOR: Duration = Duration::from_secs(20);

/// Far longer than a few requests take with all their retries.
const STEP_WITHIN: Duration = Duration::from_mins(15);

/// Short enough that a problem ends within a minute after its cause.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));

/// A node announces its problems every second, so they must stay small.
const ERROR_BYTES: usize = 500;

/// Follows the steps of one worker. It is a problem while they fail for long, or while one is overdue. Clones share it.
#[derive(Debug, Clone)]
pub struct Worker(Arc<WorkerRecord>);

#[derive(Debug)]
struct WorkerRecord {
    name: &'static str,
    failure: String,
    state: Mutex<WorkerState>,
}

#[derive(Debug)]
struct WorkerState {
    step_within: Duration,
    step_began: Option<Instant>,
    failing: Option<Failing>,
}

#[derive(Debug)]
struct Failing {
    since: Instant,
    last_error: String,
}

impl Worker {
    /// Joins the [current](Problems::current) list. `name` is the label in the metrics, and `failure` the log line of a
    /// failed step.
    pub fn new(name: &'static str, failure: impl Into<String>) -> Self {
        let state = WorkerState {
            step_within: STEP_WITHIN,
            step_began: None,
            failing: None,
        };
        Self(Problems::current().add(WorkerRecord {
            name,
            failure: failure.into(),
            state: Mutex::new(state),
        }))
    }

    /// For steps whose duration grows with the registry.
    #[must_use]
    pub fn overdue_after(self, limit: Duration) -> Self {
        self.0.state.lock().step_within = limit;
        self
    }

    /// Repeats the step until it succeeds, with growing pauses.
    pub async fn retry<T, E: Display, F>(&self, mut step: impl FnMut() -> F) -> T
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut pauses = RETRIES;
        loop {
            if let Ok(value) = self.attempt(step()).await {
                return value;
            }
            sleep(pauses.next_delay()).await;
        }
    }

    /// Runs the step once, for a worker that events wake. Only the first failure in a row is logged.
    pub async fn attempt<T, E: Display>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let result = self.timed(step).await;
        self.record(&result);
        result
    }

    /// As [`attempt`](Self::attempt), for a step that has ended.
    pub fn record<T, E: Display>(&self, result: &Result<T, E>) {
        match result {
            Ok(_) => drop(self.succeeded()),
            Err(error) if self.failed(error) => {
                tracing::warn!(error = %format_args!("{error:#}"), "{}", self.0.failure);
            }
            Err(_logged_before) => {}
        }
    }

    /// Runs a step that can become overdue. The caller judges its result.
    pub async fn timed<T>(&self, step: impl Future<Output = T>) -> T {
        self.0.state.lock().step_began = Some(Instant::now());
        let _also_if_cancelled = RunningStep(self);
        step.await
    }

    /// The running step shows that it does not hang, so its time begins again.
    pub fn made_progress(&self) {
        if let Some(began) = &mut self.0.state.lock().step_began {
            *began = Instant::now();
        }
    }

    /// Records a failure without logging it, for a line with fields of its own. Returns whether it is the first in a row.
    pub fn failed(&self, error: &impl Display) -> bool {
        let mut last_error = format!("{error:#}");
        last_error.truncate(last_error.floor_char_boundary(ERROR_BYTES));

        let mut state = self.0.state.lock();
        let earlier = state.failing.take().map(|failing| failing.since);
        state.failing = Some(Failing {
            since: earlier.unwrap_or_else(Instant::now),
            last_error,
        });
        earlier.is_none()
    }

    /// Returns whether this ends a row of failures.
    pub fn succeeded(&self) -> bool {
        self.0.state.lock().failing.take().is_some()
    }
}

struct RunningStep<'a>(&'a Worker);

impl Drop for RunningStep<'_> {
    fn drop(&mut self) {
        let Worker(record) = self.0;
        record.state.lock().step_began = None;
    }
}

impl ProblemSource for WorkerRecord {
    fn problem(&self) -> Option<Problem> {
        let state = self.state.lock();
        let is_overdue = |began: Instant| began.elapsed() >= state.step_within;

        let sentence = if let Some(failing) = &state.failing
            && failing.since.elapsed() >= FAILING_FOR
        {
            format!("{} ({})", capitalized(&self.failure), failing.last_error)
        } else if state.step_began.is_some_and(is_overdue) {
            format!(
                "The background job \"{}\" has not finished within {}: see the log, and restart the process if the job hangs",
                self.name,
                Age(state.step_within)
            )
        } else {
            return None;
        };
        Some(Problem::new(Severity::Symptom, self.name, sentence))
    }
}

fn capitalized(line: &str) -> String {
    let mut line = line.to_owned();
    if let Some(first) = line.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    line
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    fn worker_in(problems: &Problems) -> Worker {
        problems
            .clone()
            .in_scope(|| Worker::new("journal", "could not save"))
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_a_problem_only_while_they_last() {
        let problems = Problems::default();
        let worker = worker_in(&problems);
        let repaired = Instant::now() + Duration::from_hours(1);
        let step = || ready((Instant::now() >= repaired).then_some(()).ok_or("no space"));

        let observing = async {
            sleep(FAILING_FOR / 2).await;
            assert_eq!(problems.all(), []);

            sleep(FAILING_FOR).await;
            assert_eq!(problems.all()[0].sentence, "Could not save (no space)");

            tokio::time::sleep_until(repaired + Duration::from_secs(30)).await;
            assert_eq!(problems.all(), []);
        };
        tokio::join!(worker.retry(step), observing);
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_that_hangs_is_a_problem_until_it_is_cancelled() {
        let problems = Problems::default();
        let worker = worker_in(&problems);

        let observing = async {
            sleep(STEP_WITHIN / 2).await;
            assert_eq!(problems.all(), []);

            sleep(STEP_WITHIN).await;
            assert!(problems.all()[0].sentence.contains("within 15m"));
        };
        tokio::select! {
            () = worker.timed(pending()) => {}
            () = observing => {}
        }
        assert_eq!(problems.all(), []);
    }
}
