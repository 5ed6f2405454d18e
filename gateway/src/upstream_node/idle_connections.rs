//! Idle connections to a node, kept for the next requests.

use std::thread::ThreadId;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connector::UpstreamConnection;

/// The maximum number of idle connections.
const CAPACITY: usize = 256;

/// The maximum idle time: less than the keep-alive timeout of nodes (75 s), so that a node does not close a connection
/// while a request is sent.
const KEEP_ALIVE: Duration = Duration::from_secs(50);

#[derive(Debug, Default)]
pub(super) struct IdleConnections(Mutex<Vec<IdleConnection>>);

#[derive(Debug)]
struct IdleConnection {
    connection: UpstreamConnection,
    since: Instant,
    /// The thread that drives the connection: using it on another thread would cost wake-ups on both.
    thread: ThreadId,
}

impl IdleConnections {
    /// The most recently used connection of this thread.
    pub(super) fn take(&self) -> Option<UpstreamConnection> {
        let mut idle = self.0.lock();
        let now = Instant::now();
        idle.retain(|kept| kept.since + KEEP_ALIVE > now && !kept.connection.is_closed());
        let thread = std::thread::current().id();
        // A connection may still be finishing its last response.
        let is_free = |kept: &IdleConnection| kept.thread == thread && kept.connection.is_ready();
        let index = idle.iter().rposition(is_free)?;
        Some(idle.remove(index).connection)
    }

    /// Keeps a connection after its response is complete.
    pub(super) fn keep(&self, connection: UpstreamConnection) {
        let mut idle = self.0.lock();
        if idle.len() < CAPACITY {
            idle.push(IdleConnection {
                connection,
                since: Instant::now(),
                thread: std::thread::current().id(),
            });
        }
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
