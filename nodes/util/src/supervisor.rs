//! Background workers: their names, their end, and their failures.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::LogContext;

/// Workers that end together. Clones share them, and dropping the supervisor does not end them.
#[derive(Debug, Clone, Default)]
pub struct Supervisor {
    /// Tells the workers to end.
    pub stop: CancellationToken,
    tasks: TaskTracker,
}

impl Supervisor {
    /// The workers also end when `stop` is cancelled.
    pub fn until(stop: &CancellationToken) -> Self {
        let (stop, tasks) = (stop.child_token(), TaskTracker::new());
        Self { stop, tasks }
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

    /// Starts such a worker that runs `step` after each pause of `interval`, with a clone of `state`.
    pub fn every<S: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        interval: Duration,
        state: S,
        step: impl Fn(S) -> F + Send + 'static,
    ) {
        self.spawn(name, async move {
            loop {
                tokio::time::sleep(interval).await;
                step(state.clone()).await;
            }
        });
    }

    /// Starts a worker that ends by itself, for example after a last save. Its result is `None` after a panic.
    pub fn spawn_graceful<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        let work = AssertUnwindSafe(work.boxed()).catch_unwind();
        let work = work.map(move |ended| {
            if ended.is_err() {
                // The panic hook has logged the message and the place.
                tracing::error!(worker = name, error = "panic", "a background job failed");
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

/// Failures in a row, of which only the first one and the recovery are logged.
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
        workers.every("steps", SECOND * 2, Arc::clone(&steps), async |steps| {
            steps.fetch_add(1, Ordering::Relaxed);
        });
        let broken = workers.spawn_graceful::<()>("broken", async { panic!("in a worker") });
        assert_eq!(broken.await.unwrap(), None);
        sleep(SECOND * 5).await;
        drain.cancel();
        sleep(SECOND * 5).await;
        assert_eq!(steps.load(Ordering::Relaxed), 2);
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
