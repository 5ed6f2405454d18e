//! Limits the number of connections, which need file descriptors. When the limit is reached, the connection that has
//! been idle longest is closed: clients that only hold connections cannot block others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::active_requests::ActiveRequests;

/// Connections checked per search for an idle one, which bounds the time of a search.
const SCAN_LIMIT: usize = 256;

/// The delay before the next search, when all connections are busy or the chosen one is still open.
const RECHECK_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub(super) struct ConnectionLimiter {
    free: Arc<Semaphore>,
    open: Arc<Mutex<OpenConnections>>,
}

#[derive(Debug, Default)]
struct OpenConnections {
    connections: BTreeMap<u64, OpenConnection>,
    /// Where the next search begins.
    scan_from: u64,
    next_id: u64,
}

#[derive(Debug)]
struct OpenConnection {
    active_requests: ActiveRequests,
    evicted: CancellationToken,
}

/// The permit of a connection, released on drop.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    id: u64,
    open: Arc<Mutex<OpenConnections>>,
    pub(super) active_requests: ActiveRequests,
    /// Cancelled when another client needs the permit.
    pub(super) evicted: CancellationToken,
    _free: OwnedSemaphorePermit,
}

impl ConnectionLimiter {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS))),
            open: Arc::default(),
        }
    }

    /// Returns a permit. When there is none, closes an idle connection, or waits while all are busy.
    pub(super) async fn acquire(&self) -> ConnectionPermit {
        let free = loop {
            let free = Arc::clone(&self.free);
            if let Ok(free) = Arc::clone(&free).try_acquire_owned() {
                break free;
            }
            self.evict_idle();
            if let Ok(Ok(free)) = timeout(RECHECK_DELAY, free.acquire_owned()).await {
                break free;
            }
        };
        let (active_requests, evicted) = (ActiveRequests::new(), CancellationToken::new());
        let mut open = self.open.lock();
        let id = open.next_id;
        open.next_id += 1;
        let connection = OpenConnection {
            active_requests: active_requests.clone(),
            evicted: evicted.clone(),
        };
        open.connections.insert(id, connection);
        ConnectionPermit {
            id,
            open: Arc::clone(&self.open),
            active_requests,
            evicted,
            _free: free,
        }
    }

    fn evict_idle(&self) {
        let mut open = self.open.lock();
        let from = open.scan_from;
        let scanned = open
            .connections
            .range(from..)
            .chain(open.connections.range(..from));
        let (mut last, mut longest) = (from, None);
        for (id, connection) in scanned.take(SCAN_LIMIT) {
            last = *id;
            if connection.evicted.is_cancelled() {
                continue;
            }
            if let Some(idle) = connection.active_requests.idle_for()
                && longest.as_ref().is_none_or(|(most, _)| idle > *most)
            {
                longest = Some((idle, connection.evicted.clone()));
            }
        }
        open.scan_from = last.saturating_add(1);
        drop(open);
        if let Some((_, evicted)) = longest {
            evicted.cancel();
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        open.connections.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_connection_that_is_idle_longest_is_closed() {
        let limiter = ConnectionLimiter::new(3);
        let busy = limiter.acquire().await;
        let request = busy.active_requests.start();
        let longest = limiter.acquire().await;
        sleep(Duration::from_secs(1)).await;
        let idle = limiter.acquire().await;
        let next = tokio::spawn({
            let limiter = limiter.clone();
            async move { limiter.acquire().await }
        });
        longest.evicted.cancelled().await;
        assert!(!busy.evicted.is_cancelled() && !idle.evicted.is_cancelled());
        drop(longest);
        let next = next.await.unwrap();
        let (_a, _b) = (next.active_requests.start(), idle.active_requests.start());
        let full = timeout(Duration::from_mins(1), limiter.acquire()).await;
        assert!(full.is_err(), "busy connections stay open");
        drop(request);
    }
}
