//! Limits the number of connections, which need file descriptors. At the limit, unused connections are closed, and
//! then idle and waiting ones of the client with the most: a client that holds many connections cannot block others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_listen::Peer;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::active_requests::ActiveRequests;
use super::request_handle::SharedConnection;
use crate::client_network;

/// A search looks at all connections. It closes up to this fraction of them, so that it is rare enough.
const BATCH_DIVISOR: usize = 128;

/// A client with this fraction of the largest client's connections gives them up, too.
const LARGE_DIVISOR: usize = 4;

/// Longer than the pause between the requests of a pull, or before the first request.
const SPARE_AFTER: Duration = Duration::from_secs(1);

/// Such a connection is kept only in case that its client returns.
const UNUSED_AFTER: Duration = Duration::from_secs(10);

/// The delay before the next search, when all connections are busy or the chosen one is still open.
const RECHECK_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub(super) struct ConnectionLimiter {
    limit: usize,
    request_limit: usize,
    free: Arc<Semaphore>,
    open: Arc<Mutex<OpenConnections>>,
}

#[derive(Debug, Default)]
struct OpenConnections {
    connections: BTreeMap<u64, ActiveRequests>,
    next_id: u64,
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
    pub(super) fn new(limit: usize, request_limit: usize) -> Self {
        Self {
            limit,
            request_limit,
            free: Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS))),
            open: Arc::default(),
        }
    }

    /// Returns a permit. When there is none, closes other connections, or waits while all are busy.
    pub(super) async fn acquire(&self) -> ConnectionPermit {
        let free = loop {
            let free = Arc::clone(&self.free);
            if let Ok(free) = Arc::clone(&free).try_acquire_owned() {
                break free;
            }
            self.evict();
            if let Ok(Ok(free)) = timeout(RECHECK_DELAY, free.acquire_owned()).await {
                break free;
            }
        };
        let active_requests = ActiveRequests::on(SharedConnection {
            request_limit: Some(self.request_limit),
            ..SharedConnection::default()
        });
        let evicted = active_requests.connection().evicted.clone();
        let mut open = self.open.lock();
        let id = open.next_id;
        open.next_id += 1;
        open.connections.insert(id, active_requests.clone());
        ConnectionPermit {
            id,
            open: Arc::clone(&self.open),
            active_requests,
            evicted,
            _free: free,
        }
    }

    /// Asks some connections to close. Those that were asked before, and are about to, count.
    fn evict(&self) {
        let open = self.open.lock();
        let all: Vec<ActiveRequests> = open.connections.values().rev().cloned().collect();
        drop(open);
        let mut counts = HashMap::<u64, usize>::new();
        let mut wanted = self.limit.div_ceil(BATCH_DIVISOR);
        let mut candidates = Vec::with_capacity(all.len());
        for requests in &all {
            let candidate = Candidate {
                client: requests.connection().client.load(Ordering::Relaxed),
                idle: requests.idle_for(),
                is_waiting: requests.are_waiting(),
                evicted: &requests.connection().evicted,
            };
            *counts.entry(candidate.client).or_default() += 1;
            if !candidate.evicted.is_cancelled() {
                candidates.push(candidate);
            } else if candidate.closes_quickly() {
                wanted = wanted.saturating_sub(1);
            }
        }
        let most = counts.values().copied().max().unwrap_or_default();
        let rank = |candidate: &Candidate<'_>| candidate.rank(counts[&candidate.client], most);
        let best = candidates.iter().map(rank).max();
        candidates.retain(|candidate| Some(rank(candidate)) == best);
        // The longest idle first, then the newest.
        candidates.sort_by_key(|candidate| Reverse(candidate.idle));
        for candidate in candidates.iter().take(wanted) {
            candidate.evicted.cancel();
        }
    }
}

/// A connection at the time of a search.
struct Candidate<'a> {
    client: u64,
    idle: Option<Duration>,
    is_waiting: bool,
    evicted: &'a CancellationToken,
}

/// Connections of the highest rank are closed. The numbers are the connections of their client.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// Closed after its response, or needed by a client that has few.
    InUse(usize),
    Spare(usize),
    Unused,
}

impl Candidate<'_> {
    fn closes_quickly(&self) -> bool {
        self.idle.is_some() || self.is_waiting
    }

    /// `own` are the connections of its client, `most` those of the client with the most.
    fn rank(&self, own: usize, most: usize) -> Rank {
        let is_large = own >= most.div_ceil(LARGE_DIVISOR);
        match self.idle {
            Some(idle) if idle >= UNUSED_AFTER => Rank::Unused,
            Some(idle) if idle >= SPARE_AFTER => Rank::Spare(own),
            _ if is_large && self.closes_quickly() => Rank::Spare(own),
            _ => Rank::InUse(own),
        }
    }
}

impl ConnectionPermit {
    /// Counts the connection for its address, until a request names its client.
    pub(super) fn opened_by(&self, peer: Peer) {
        let network = peer.address().map(|address| client_network(address.ip()));
        let client = BuildHasherDefault::<DefaultHasher>::new().hash_one(network);
        let connection = self.active_requests.connection();
        connection.client.store(client, Ordering::Relaxed);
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
        let limiter = ConnectionLimiter::new(3, 3);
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

    #[tokio::test(start_paused = true)]
    async fn the_client_with_the_most_connections_gives_one_up() {
        let limiter = ConnectionLimiter::new(7, 7);
        let other = limiter.acquire().await;
        let mut many = Vec::new();
        for _ in 0..6 {
            let permit = limiter.acquire().await;
            let request = permit.active_requests.start();
            request.handle().assign_to(1);
            many.push((permit, request));
        }
        let evicted = || -> Vec<usize> {
            let is_evicted = |nth: &usize| many[*nth].0.evicted.is_cancelled();
            (0..many.len()).filter(is_evicted).collect()
        };
        let handle = many[2].1.handle();
        let waiting = handle.waiting();
        limiter.evict();
        limiter.evict();
        assert_eq!(evicted(), [2], "the waiting one, and no second meanwhile");
        drop(waiting);
        limiter.evict();
        assert_eq!(evicted(), [2, 5], "the newest closes after its response");
        assert!(!other.evicted.is_cancelled(), "its request is on its way");
    }
}
