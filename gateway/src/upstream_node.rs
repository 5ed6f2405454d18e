//! A node as the gateway sees it: its state, requests in flight, and idle connections.
//!
//! ```text
//!        successful check                 failed request
//!   Down ─────────────────> Up ──────────────────────────────> Suspect
//!    ^                      │  ^                                 │ │
//!    │ `fall` failed checks │  └──────── successful check ───────┘ │
//!    └──────────────────────┴───────────── failed check ───────────┘
//! ```
//! A suspect node is checked at once, and gets no requests before the result. A node that passes checks but fails
//! requests is ejected, for longer each time.

mod connect_turns;
mod idle_connections;
mod node_delays;
mod node_penalties;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_config::ExpectedStatus;
use roadstead_util::Backoff;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::connector::UpstreamConnection;
use crate::discovery::{ExpectedProof, NodeInfo};
use connect_turns::ConnectTurns;
use idle_connections::IdleConnections;
pub use idle_connections::limit_idle_connections;
pub(crate) use node_delays::Measurement;
use node_delays::NodeDelays;
use node_penalties::NodePenalties;
pub(crate) use node_penalties::NodeReadiness;

/// Consecutive failures, each followed by a successful check, that eject a node, and the shortest and longest ejection.
const EJECT_AFTER: u32 = 3;
const EJECTION: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// After this time without failures, the ejection time starts from the beginning.
const FORGIVE_AFTER: Duration = Duration::from_mins(1);

/// The smallest share of requests for a new node.
const MIN_SHARE: f64 = 0.1;

/// The state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeState {
    Up,
    Suspect,
    Down,
}

/// A node.
#[derive(Debug)]
pub(crate) struct UpstreamNode {
    pub(crate) info: NodeInfo,
    takes_writes: AtomicBool,
    draining: AtomicBool,
    /// The latest `info`.
    listed: Mutex<NodeInfo>,
    /// Its `expect` is 401. Each request reads that of all nodes.
    pub(crate) demands_login: AtomicBool,
    /// Its last health check found a process outside the cluster.
    pub(crate) is_foreign: AtomicBool,
    /// Its last answer to `/readyz` said so.
    pub(crate) refuses_pushes: AtomicBool,
    /// It refuses them on purpose, with a status that is not retried.
    pub(crate) has_pushes_off: AtomicBool,
    /// Its last valid response to a health check asked for credentials. That stays so while it is down.
    is_protected: AtomicBool,
    /// Its first health check has ended.
    is_checked: AtomicBool,
    /// A [`NodeState`]. Each request reads it several times.
    state: AtomicU8,
    record: Mutex<FailureRecord>,
    /// With these, requests to a sound node need neither the lock of `record` nor the time.
    has_failed: AtomicBool,
    has_full_share: AtomicBool,
    in_flight: AtomicUsize,
    responses: AtomicU64,
    pub(crate) idle: IdleConnections,
    pub(crate) connects: ConnectTurns,
    pub(crate) penalties: NodePenalties,
    pub(crate) delays: NodeDelays,
    /// Requests an immediate health check.
    pub(crate) check_now: Notify,
    /// Cancelled when the node is removed.
    pub(crate) removed: CancellationToken,
}

#[derive(Debug)]
struct FailureRecord {
    up_since: Instant,
    failures: u32,
    ejections: u32,
    ejected_until: Instant,
}

impl UpstreamNode {
    pub(crate) fn new(info: NodeInfo) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            takes_writes: AtomicBool::new(info.takes_writes),
            draining: AtomicBool::new(info.draining),
            listed: Mutex::new(info.clone()),
            demands_login: AtomicBool::new(info.expect == Some(ExpectedStatus::Unauthorized)),
            is_foreign: AtomicBool::new(false),
            refuses_pushes: AtomicBool::new(false),
            has_pushes_off: AtomicBool::new(false),
            is_protected: AtomicBool::new(false),
            is_checked: AtomicBool::new(false),
            info,
            state: AtomicU8::new(NodeState::Down as u8),
            record: Mutex::new(FailureRecord {
                up_since: now,
                failures: 0,
                ejections: 0,
                ejected_until: now,
            }),
            has_failed: AtomicBool::new(false),
            has_full_share: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            responses: AtomicU64::new(0),
            idle: IdleConnections::default(),
            connects: ConnectTurns::default(),
            penalties: NodePenalties::default(),
            delays: NodeDelays::default(),
            check_now: Notify::new(),
            removed: CancellationToken::new(),
        })
    }

    /// Updates the node from its discovery.
    pub(crate) fn update(&self, info: &NodeInfo) {
        self.takes_writes
            .store(info.takes_writes, Ordering::Relaxed);
        self.draining.store(info.draining, Ordering::Relaxed);
        let demands_login = info.expect == Some(ExpectedStatus::Unauthorized);
        self.demands_login.store(demands_login, Ordering::SeqCst);
        let before = std::mem::replace(&mut *self.listed.lock(), info.clone());
        if before.expect != info.expect || before.proof != info.proof {
            self.check_now.notify_one();
        }
    }

    pub(crate) fn expected_proof(&self) -> Option<ExpectedProof> {
        self.listed.lock().proof.clone()
    }

    /// The expected response without credentials, if the cluster knows it.
    pub(crate) fn expected(&self) -> Option<ExpectedStatus> {
        self.listed.lock().expect
    }

    pub(crate) fn is_protected(&self) -> bool {
        self.is_protected.load(Ordering::Relaxed)
    }

    pub(crate) fn set_protected(&self, is_protected: bool) {
        self.is_protected.store(is_protected, Ordering::Relaxed);
    }

    pub(crate) fn is_checked(&self) -> bool {
        self.is_checked.load(Ordering::Acquire)
    }

    pub(crate) fn set_checked(&self) {
        self.is_checked.store(true, Ordering::Release);
    }

    pub(crate) fn name(&self) -> &str {
        &self.info.name
    }

    pub(crate) fn state(&self) -> NodeState {
        match self.state.load(Ordering::SeqCst) {
            0 => NodeState::Up,
            1 => NodeState::Suspect,
            _ => NodeState::Down,
        }
    }

    /// Whether the node can take a request.
    pub(crate) fn is_available(&self, writes: bool) -> bool {
        self.state() == NodeState::Up
            && !self.draining.load(Ordering::Relaxed)
            && (!writes || self.takes_writes.load(Ordering::Relaxed))
    }

    /// Whether nothing speaks against a push to it.
    pub(crate) fn takes_pushes(&self) -> bool {
        self.is_available(true)
            && self.penalties.is_ready()
            && !self.refuses_pushes.load(Ordering::Relaxed)
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::Relaxed)
    }

    /// Requests in flight, relative to the node's share, which grows after the node came up.
    pub(crate) fn load(&self, slow_start: Duration) -> f64 {
        let mut share = 1.0;
        if !self.has_full_share.load(Ordering::Relaxed) {
            let record = self.record.lock();
            match record.up_since.elapsed() {
                up_for if up_for >= slow_start => {
                    self.has_full_share.store(true, Ordering::Relaxed);
                }
                up_for => share = up_for.div_duration_f64(slow_start).max(MIN_SHARE),
            }
        }
        let requests = u32::try_from(self.in_flight()).unwrap_or(u32::MAX);
        (f64::from(requests) + 1.0) / share
    }

    /// Counts a request in flight until the guard is dropped.
    pub(crate) fn select(self: &Arc<Self>) -> SelectedNode {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        SelectedNode(Arc::clone(self))
    }

    /// Records a successful check. Returns whether the node came up.
    pub(crate) fn mark_up(&self) -> bool {
        let mut record = self.record.lock();
        let now = Instant::now();
        if now < record.ejected_until {
            return false;
        }
        let before = self.state();
        if before == NodeState::Down {
            record.up_since = now;
            self.has_full_share.store(false, Ordering::Relaxed);
        }
        drop(record);
        self.state.store(NodeState::Up as u8, Ordering::SeqCst);
        before == NodeState::Down
    }

    /// Marks the node as down. Returns whether that is new.
    pub(crate) fn mark_down(&self) -> bool {
        self.idle.clear();
        let before = self.state.swap(NodeState::Down as u8, Ordering::SeqCst);
        before != NodeState::Down as u8
    }

    /// The number of its responses to clients' requests. While it grows, the node is busy at worst.
    pub(crate) fn responses(&self) -> u64 {
        self.responses.load(Ordering::Relaxed)
    }

    pub(crate) fn count_response(&self) {
        self.responses.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a successful request.
    pub(crate) fn record_success(&self) {
        if !self.has_failed.load(Ordering::Relaxed) {
            return;
        }
        let mut record = self.record.lock();
        record.failures = 0;
        if record.ejections > 0 && record.ejected_until.elapsed() > FORGIVE_AFTER {
            record.ejections = 0;
        }
    }

    /// Requests a health check after a timeout, which may be the request's fault.
    pub(crate) fn check_soon(&self) {
        self.check_now.notify_one();
    }

    /// Keeps requests from the node until it has passed a check. Returns whether it was up.
    pub(crate) fn suspect(&self) -> bool {
        let (up, suspect) = (NodeState::Up as u8, NodeState::Suspect as u8);
        let changed = self
            .state
            .compare_exchange(up, suspect, Ordering::SeqCst, Ordering::SeqCst);
        let was_up = changed.is_ok();
        if was_up {
            self.check_now.notify_one();
        }
        was_up
    }

    /// Records a failed request. Simultaneous failures count once. Returns whether the node was ejected.
    pub(crate) fn record_failure(&self) -> bool {
        if !self.suspect() {
            return false;
        }
        let mut record = self.record.lock();
        self.has_failed.store(true, Ordering::Relaxed);
        record.failures += 1;
        let ejected = record.failures >= EJECT_AFTER;
        if ejected {
            record.failures = 0;
            record.ejected_until = Instant::now() + EJECTION.delay(record.ejections);
            record.ejections += 1;
        }
        drop(record);
        if ejected {
            self.mark_down();
        }
        ejected
    }

    /// Keeps a connection for the next request after its response is complete.
    pub(crate) fn keep_connection(&self, connection: UpstreamConnection) {
        if self.state() != NodeState::Down {
            self.idle.keep(connection);
        }
    }
}

/// A node that was selected for a request.
#[derive(Debug)]
pub(crate) struct SelectedNode(Arc<UpstreamNode>);

impl SelectedNode {
    pub(crate) fn node(&self) -> &Arc<UpstreamNode> {
        &self.0
    }
}

impl Drop for SelectedNode {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
