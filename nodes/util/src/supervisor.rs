//! Background workers: their names, their end, and their failures.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::{LogContext, Problems};

/// Workers that end together. Clones share them, and dropping the supervisor does not end them.
#[derive(Debug, Clone)]
pub struct Supervisor {
    /// Tells the workers to end.
    pub stop: CancellationToken,
    /// The list that was current when the supervisor was made. It is current in each worker.
    pub problems: Problems,
    tasks: TaskTracker,
}

impl Default for Supervisor {
    fn default() -> Self {
        Self {
            stop: CancellationToken::new(),
            problems: Problems::current(),
            tasks: TaskTracker::new(),
        }
    }
}

impl Supervisor {
    /// The workers also end when `stop` is cancelled.
    pub fn until(stop: &CancellationToken) -> Self {
        Self {
            stop: stop.child_token(),
            ..Self::default()
        }
    }

    /// Adds the workers to `tasks`, so that a wait for those includes them.
    #[must_use]
    pub fn tracked_by(self, tasks: TaskTracker) -> Self {
        Self { tasks, ..self }
    }

    /// Starts a worker that is dropped, at any `await`, when the supervisor ends.
    pub fn spawn(&self, name: &'static str, work: impl Future + Send + 'static) {
        let work = work.map(drop).boxed();
        self.spawn_graceful(name, self.stop.clone().run_until_cancelled_owned(work));
    }

    /// Starts a worker that ends by itself, for example after a last save. Its result is `None` after a panic.
    pub fn spawn_graceful<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        let problems = self.problems.clone();
        let work = AssertUnwindSafe(problems.clone().around(work.boxed())).catch_unwind();
        let work = work.map(move |ended| {
            if ended.is_err() {
                // The panic hook has logged the message and the place.
                tracing::error!(worker = name, error = "panic", "a background job failed");
                let sentence = format!(
                    "The background job \"{name}\" has crashed: restart the process, and report the panic in its log as a bug"
                );
                problems.set(name, 1, sentence);
            }
            ended.ok()
        });
        self.tasks.spawn(LogContext::current().around(work))
    }

    /// Tells the workers to end, and waits for them.
    pub async fn end(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Starts a worker that runs until it returns, or until the process ends.
pub fn spawn_worker(name: &'static str, work: impl Future + Send + 'static) {
    Supervisor::default().spawn(name, work);
}

/// Failures in a row, of which only the first one and the recovery are logged. Status does not learn of them, so this is for
/// the waits of a start, and for facts that Status observes itself. Background work takes a [`Worker`](crate::Worker).
#[derive(Debug, Default)]
pub struct FailureStreak(AtomicBool);

impl FailureStreak {
    /// Records a result. Returns its error if that begins a streak.
    pub fn first<'a, T, E>(&self, result: &'a Result<T, E>) -> Option<&'a E> {
        let was_failing = self.0.swap(result.is_err(), Ordering::Relaxed);
        result.as_ref().err().filter(|_| !was_failing)
    }

    /// Records a failure. Returns whether it is the first.
    pub fn begin(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }

    /// Records a success. Returns whether it follows a failure.
    pub fn end(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicU32;
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn the_end_drops_workers_and_waits_for_graceful_ones() {
        let drain = CancellationToken::new();
        let workers = Supervisor::until(&drain);
        workers.spawn("endless", std::future::pending::<()>());
        let stop = workers.stop.clone();
        let saving = workers.spawn_graceful("saving", async move {
            stop.cancelled().await;
            sleep(SECOND).await;
        });
        workers.end().await;
        assert!(saving.is_finished() && !drain.is_cancelled());
        assert_eq!(saving.await.unwrap(), Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn steps_continue_after_the_panic_of_another_worker_until_the_drain() {
        let (drain, steps) = (CancellationToken::new(), Arc::new(AtomicU32::new(0)));
        let workers = Supervisor::until(&drain);
        let counted = Arc::clone(&steps);
        workers.spawn("steps", async move {
            loop {
                sleep(SECOND * 2).await;
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
        let broken = workers.spawn_graceful::<()>("broken", async { panic!("in a worker") });
        assert_eq!(broken.await.unwrap(), None);
        sleep(SECOND * 5).await;
        drain.cancel();
        sleep(SECOND * 5).await;
        assert_eq!(steps.load(Ordering::Relaxed), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_is_a_problem_also_in_a_worker_that_another_has_started() {
        let workers = Supervisor::default();
        workers.spawn("outer", async {
            spawn_worker("inner", async { panic!("in a worker") });
        });
        sleep(SECOND).await;

        let kinds: Vec<_> = workers
            .problems
            .all()
            .iter()
            .map(|problem| problem.kind)
            .collect();
        assert_eq!(kinds, ["inner"]);
    }

    #[test]
    fn each_streak_has_one_first_failure_and_one_recovery() {
        let streak = FailureStreak::default();
        let firsts = [Err(1), Err(2), Ok(()), Err(3)].map(|it| streak.first(&it).copied());
        assert_eq!(firsts, [Some(1), None, None, Some(3)]);
        let changes = [streak.begin(), streak.end(), streak.end(), streak.begin()];
        assert_eq!(changes, [false, true, false, true]);
    }
}
