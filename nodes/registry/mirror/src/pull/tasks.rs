//! Work of mirrors that continues without the request that caused it.

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

/// Tasks that end when this process stops.
#[derive(Debug)]
pub(super) struct MirrorTasks {
    /// Shared with other background work of the registry, which is awaited at the end.
    tracker: TaskTracker,
    stopping: CancellationToken,
}

impl MirrorTasks {
    pub(super) fn new(tracker: TaskTracker) -> Self {
        Self {
            tracker,
            stopping: CancellationToken::new(),
        }
    }

    /// Does work until it ends or the process stops.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.stopping.clone();
        let work = async move {
            let _unless_stopped = stopping.run_until_cancelled(work).await;
        };
        self.tracker.spawn(work.in_current_span());
    }

    /// Does work that releases what it holds when the token is cancelled.
    pub(super) fn spawn_to_end<F>(&self, work: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let work = work(self.stopping.clone());
        self.tracker.spawn(work.in_current_span());
    }

    pub(super) fn stop(&self) {
        self.stopping.cancel();
    }
}
