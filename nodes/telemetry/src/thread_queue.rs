//! Work from many threads for one thread of its own: log lines or mails.
//!
//! ```text
//!   open ──finish──▶ finishing ──the worker stops──▶ closed
//! ```

use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Open,
    /// Accepts nothing more, and still has entries.
    Finishing,
    Closed,
}

/// The content of a locked queue.
#[derive(Debug)]
pub(crate) struct Queued<T> {
    stage: Stage,
    pub(crate) work: T,
}

impl<T> Queued<T> {
    pub(crate) fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.stage == Stage::Closed
    }
}

/// `T` holds the entries, and its owner bounds them.
#[derive(Debug)]
pub(crate) struct ThreadQueue<T> {
    queued: Mutex<Queued<T>>,
    /// Signalled when there is work, or the queue is finishing.
    pub(crate) more: Condvar,
    /// Signalled when all work is done, or the queue is closed.
    pub(crate) done: Condvar,
}

impl<T> ThreadQueue<T> {
    pub(crate) fn new(work: T) -> Self {
        let stage = Stage::Open;
        Self {
            queued: Mutex::new(Queued { stage, work }),
            more: Condvar::new(),
            done: Condvar::new(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Queued<T>> {
        self.queued.lock()
    }

    /// The worker has stopped.
    pub(crate) fn close(&self) {
        self.lock().stage = Stage::Closed;
        self.done.notify_all();
    }

    /// Accepts no more work, and waits up to `timeout` until the worker has stopped.
    pub(crate) fn finish(&self, timeout: Duration) -> MutexGuard<'_, Queued<T>> {
        let mut queued = self.lock();
        if queued.is_open() {
            queued.stage = Stage::Finishing;
        }
        self.more.notify_one();
        let is_running = |queued: &mut Queued<T>| !queued.is_closed();
        self.done.wait_while_for(&mut queued, is_running, timeout);
        queued
    }
}
