//! Idle connections to a node, kept for the next requests.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::ThreadId;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connector::UpstreamConnection;

/// The maximum number of idle connections to one node.
const CAPACITY: usize = 256;

/// The maximum idle time: less than the keep-alive timeout of nodes (75 s), so that a node does not close a connection
/// while a request is sent.
const KEEP_ALIVE: Duration = Duration::from_secs(50);

/// The further idle connections, to any node, for which the process has open files.
static FREE_FILES: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Limits the idle connections of the process to all nodes together. Call it before a gateway is built.
pub fn limit_idle_connections(limit: usize) {
    FREE_FILES.store(limit, Ordering::Relaxed);
}

/// One of [`FREE_FILES`], until it is dropped.
#[derive(Debug)]
struct FilePermit;

impl FilePermit {
    fn take() -> Option<Self> {
        let take_one = |free: usize| free.checked_sub(1);
        let taken = FREE_FILES.try_update(Ordering::Relaxed, Ordering::Relaxed, take_one);
        taken.ok().map(|_before| Self)
    }
}

impl Drop for FilePermit {
    fn drop(&mut self) {
        FREE_FILES.fetch_add(1, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub(crate) struct IdleConnections(Mutex<Vec<IdleConnection>>);

#[derive(Debug)]
struct IdleConnection {
    connection: UpstreamConnection,
    since: Instant,
    /// The thread that drives the connection: using it on another thread would cost wake-ups on both.
    thread: ThreadId,
    _file: FilePermit,
}

thread_local! {
    static THREAD: ThreadId = std::thread::current().id();
}

impl IdleConnection {
    fn is_usable(&self, now: Instant) -> bool {
        self.since + KEEP_ALIVE > now && !self.connection.is_closed()
    }
}

impl IdleConnections {
    /// The most recently used connection of this thread.
    pub(crate) fn take(&self, now: Instant) -> Option<UpstreamConnection> {
        let thread = THREAD.with(|id| *id);
        let mut idle = self.0.lock();
        // A connection may still be finishing its last response.
        let index = idle.iter().rposition(|kept| {
            kept.thread == thread && kept.connection.is_ready() && kept.is_usable(now)
        });
        if let Some(index) = index {
            return Some(idle.remove(index).connection);
        }
        idle.retain(|kept| kept.is_usable(now));
        None
    }

    /// Closes the connections that are too old.
    pub(crate) fn prune(&self) {
        let now = Instant::now();
        self.0.lock().retain(|kept| kept.is_usable(now));
    }

    /// Keeps a connection after its response is complete.
    pub(super) fn keep(&self, connection: UpstreamConnection) {
        let mut idle = self.0.lock();
        if idle.len() < CAPACITY
            && let Some(file) = FilePermit::take()
        {
            idle.push(IdleConnection {
                connection,
                since: Instant::now(),
                thread: THREAD.with(|id| *id),
                _file: file,
            });
        }
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
