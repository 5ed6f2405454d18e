//! The nodes, and the selection of one for a request.

mod announcement;
mod listing;
mod slow_nodes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::HeaderValue;
use parking_lot::{Mutex, RwLock};
use roadstead_http_server::GatewayReport;
use roadstead_telemetry::metrics::GatewayMetrics;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::connector::UpstreamConnector;
use crate::discovery::ClusterKnowledge;
use crate::expectation::requires_login;
use crate::options::GatewayOptions;
use crate::upstream_node::{NodeReadiness, NodeState, SelectedNode, UpstreamNode};

/// If no node is healthy, requests wait only if one was healthy this recently: during a restart, not an outage.
const RECENTLY: Duration = Duration::from_secs(30);

/// The interval of checks whether a busy node has room.
const ROOM_EVERY: Duration = Duration::from_millis(20);

/// The requirements of a request for its node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeCriteria {
    pub(crate) writes: bool,
    /// Requests of one upload session prefer the same node.
    pub(crate) session: Option<String>,
}

impl NodeCriteria {
    /// Whether the node would refuse the request on purpose.
    fn is_switched_off_at(&self, node: &UpstreamNode) -> bool {
        self.writes && node.has_pushes_off.load(Ordering::Relaxed)
    }
}

/// Why no node can be selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoNodeReason {
    /// No node is healthy.
    NoneHealthy,
    /// All nodes have reached their request limit.
    AllBusy,
}

/// The reasons against a healthy node for one request. Lower is better, and each field outweighs all below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent keys of an order"
)]
struct NodeRank {
    /// A read-only node gets a push only for lack of another, so that the client learns why it fails.
    is_switched_off: bool,
    readiness: NodeReadiness,
    refuses_pushes: bool,
    is_full: bool,
    is_tried: bool,
    /// It has recently failed a request that another node served.
    is_avoided: bool,
    is_slow: bool,
}

/// A node in the draw for a request.
#[derive(Debug)]
struct Candidate<'a, R> {
    rank: R,
    /// Orders the nodes of one rank: by their distance from the session, or else randomly.
    lot: u64,
    node: &'a Arc<UpstreamNode>,
}

impl<R: Ord + Copy> Candidate<'_, R> {
    fn is_before(&self, other: &Self) -> bool {
        (self.rank, self.lot) < (other.rank, other.lot)
    }
}

#[derive(Debug)]
pub(crate) struct NodePool {
    nodes: RwLock<Arc<[Arc<UpstreamNode>]>>,
    pub(crate) connector: UpstreamConnector,
    pub(crate) cluster: Option<Arc<ClusterKnowledge>>,
    has_listed_all: AtomicBool,
    has_checked_all: AtomicBool,
    options: GatewayOptions,
    /// Incremented when a node comes up.
    ups: watch::Sender<u64>,
    last_healthy: Mutex<Instant>,
    /// The last failed health check of any node, or else the start.
    last_failed_check: Mutex<Instant>,
    last_slow_response: Mutex<Option<Instant>>,
    pub(crate) metrics: GatewayMetrics,
    /// Ends the health checks.
    pub(crate) closed: CancellationToken,
}

impl NodePool {
    pub(crate) fn build(
        options: &GatewayOptions,
        connector: UpstreamConnector,
        cluster: Option<Arc<ClusterKnowledge>>,
        metrics: GatewayMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            nodes: RwLock::new(Arc::from([])),
            connector,
            has_listed_all: AtomicBool::new(false),
            has_checked_all: AtomicBool::new(cluster.is_none()),
            cluster,
            options: options.clone(),
            ups: watch::Sender::new(0),
            // The first health checks are running: early requests wait for them.
            last_healthy: Mutex::new(Instant::now()),
            last_failed_check: Mutex::new(Instant::now()),
            last_slow_response: Mutex::default(),
            metrics,
            closed: CancellationToken::new(),
        })
    }

    pub(crate) fn all(&self) -> Arc<[Arc<UpstreamNode>]> {
        Arc::clone(&self.nodes.read())
    }

    /// The state of this gateway for the nodes, if it shares a secret with them.
    ///
    /// A gateway inside a node sends none. The nodes would miss its reports after its machine was removed on purpose.
    pub(crate) fn report(&self) -> Option<HeaderValue> {
        if self.options.node.is_some() {
            return None;
        }
        let key = self.options.receipts.as_ref()?;

        let nodes = self.all();
        let healthy = nodes.iter().filter(|node| node.state() == NodeState::Up);
        let report = GatewayReport {
            name: self.options.name.clone(),
            version: roadstead_telemetry::program_version().to_owned(),
            is_draining: self.options.readiness.is_stopping(),
            healthy_nodes: healthy.count(),
            nodes: nodes.len(),
            interval: self.options.settings.health.interval,
        };
        report.write(key, roadstead_util::system_clock()())
    }

    /// The node in this process.
    pub(crate) fn own(&self) -> Option<Arc<UpstreamNode>> {
        let own = self.options.node.as_ref()?.address();
        self.nodes
            .read()
            .iter()
            .find(|node| node.name() == own)
            .cloned()
    }

    /// Whether a healthy node of another process meets the condition.
    pub(crate) fn has_other(&self, condition: impl Fn(&UpstreamNode) -> bool) -> bool {
        let own = self.options.node.as_ref().map(|own| own.address());
        healthy(&self.nodes.read(), false).any(|node| Some(node.name()) != own && condition(node))
    }

    pub(crate) fn any_healthy(&self) -> bool {
        self.all().iter().any(|node| node.is_available(false))
    }

    /// Whether requests go to degraded nodes, for lack of a ready one.
    pub(crate) fn is_degraded(&self) -> bool {
        let all = self.nodes.read();
        let mut nodes = healthy(&all, false);
        nodes.clone().any(|node| node.penalties.is_degraded())
            && !nodes.any(|node| node.penalties.is_ready())
    }

    /// Records a passed health check, so that requests wait while one node takes over from another.
    pub(crate) fn record_healthy(&self) {
        *self.last_healthy.lock() = Instant::now();
    }

    pub(crate) fn record_failed_check(&self) {
        *self.last_failed_check.lock() = Instant::now();
    }

    /// Whether the health checks have run since this time, and none has failed.
    pub(crate) fn has_passed_checks_since(&self, time: Instant) -> bool {
        *self.last_failed_check.lock() < time
    }

    /// Wakes requests that wait for a node.
    pub(crate) fn notify_up(&self) {
        self.ups.send_modify(|count| *count += 1);
    }

    /// The concurrent requests that the nodes take together. Without a healthy node, those that may wait for one.
    pub(crate) fn capacity(&self) -> usize {
        let nodes = self.nodes.read();

        // Only the nodes with the best readiness get requests.
        let levels = healthy(&nodes, false).map(|node| node.penalties.readiness());
        let best = levels.clone().min();
        let used = levels.filter(|level| Some(*level) == best).count();

        used.max(1)
            .saturating_mul(self.options.settings.limits.per_node)
    }

    /// Selects a node, preferably an untried one. Requests are admitted within the capacity, so nodes are busy only for
    /// a moment, or if some cannot take this request.
    pub(crate) async fn pick(
        &self,
        criteria: &NodeCriteria,
        tried: &[Arc<UpstreamNode>],
    ) -> Result<SelectedNode, NoNodeReason> {
        match self.try_pick(criteria, tried) {
            Ok(selected) => Ok(selected),
            Err(_) => Box::pin(self.wait_and_pick(criteria, tried)).await,
        }
    }

    /// Waits a while if all nodes are busy, or have just gone down.
    async fn wait_and_pick(
        &self,
        criteria: &NodeCriteria,
        tried: &[Arc<UpstreamNode>],
    ) -> Result<SelectedNode, NoNodeReason> {
        let deadline = Instant::now() + self.options.settings.timeouts.wait_for_node;
        let mut ups = self.ups.subscribe();

        loop {
            ups.mark_unchanged();
            let until = match self.try_pick(criteria, tried) {
                selected if Instant::now() >= deadline => return selected,
                Err(NoNodeReason::AllBusy) => Instant::now() + ROOM_EVERY,
                Err(NoNodeReason::NoneHealthy) if self.was_healthy_recently() => deadline,
                selected => return selected,
            };

            let _up_or_due = tokio::time::timeout_at(until, ups.changed()).await;
        }
    }

    fn was_healthy_recently(&self) -> bool {
        let two_checks = self.options.settings.health.interval.saturating_mul(2);
        self.last_healthy.lock().elapsed() < RECENTLY.max(two_checks)
    }

    fn try_pick(
        &self,
        criteria: &NodeCriteria,
        tried: &[Arc<UpstreamNode>],
    ) -> Result<SelectedNode, NoNodeReason> {
        let all = self.nodes.read();
        let ranked =
            healthy(&all, criteria.writes).map(|node| (self.rank(node, criteria, tried), node));

        let best = self.best(ranked, criteria.session.as_deref());
        let node = best.ok_or(NoNodeReason::NoneHealthy)?;
        if self.is_full(node) {
            return Err(NoNodeReason::AllBusy);
        }

        Ok(node.select())
    }

    fn rank(
        &self,
        node: &Arc<UpstreamNode>,
        criteria: &NodeCriteria,
        tried: &[Arc<UpstreamNode>],
    ) -> NodeRank {
        let (readiness, is_avoided) = node.penalties.rank();
        let is_full = self.is_full(node);
        // A separate gateway keeps trying such a node: only a push shows that its storage works again.
        let refuses_pushes = self.options.node.is_some() && !node.takes_pushes();

        NodeRank {
            is_switched_off: criteria.is_switched_off_at(node),
            readiness,
            refuses_pushes,
            is_full,
            is_tried: !is_untried(node, tried),
            is_avoided,
            is_slow: node.delays.is_slow(),
        }
    }

    fn is_full(&self, node: &UpstreamNode) -> bool {
        node.in_flight() >= self.options.settings.limits.per_node
    }

    /// An untried degraded node with room, for a read.
    pub(crate) fn pick_degraded(&self, tried: &[Arc<UpstreamNode>]) -> Option<SelectedNode> {
        let all = self.nodes.read();
        let equally_ranked = healthy(&all, false)
            .filter(|node| node.penalties.is_degraded() && is_untried(node, tried))
            .filter(|node| !self.is_full(node))
            .map(|node| ((), node));

        self.best(equally_ranked, None).map(UpstreamNode::select)
    }

    /// Whether an untried node has a working storage.
    pub(crate) fn has_ready(&self, tried: &[Arc<UpstreamNode>]) -> bool {
        let all = self.nodes.read();
        healthy(&all, false).any(|node| node.penalties.is_ready() && is_untried(node, tried))
    }

    /// Whether an untried node is as good as the last tried one.
    pub(crate) fn has_alternative(
        &self,
        criteria: &NodeCriteria,
        tried: &[Arc<UpstreamNode>],
    ) -> bool {
        let last = tried.last().map(|node| node.penalties.rank());
        self.nodes.read().iter().any(|node| {
            node.is_available(criteria.writes)
                && !criteria.is_switched_off_at(node)
                && is_untried(node, tried)
                && Some(node.penalties.rank()) <= last
        })
    }

    /// Among the nodes of the lowest rank: that of the session, or the less loaded of two random ones.
    fn best<'a, R: Ord + Copy>(
        &self,
        ranked: impl Iterator<Item = (R, &'a Arc<UpstreamNode>)>,
        session: Option<&str>,
    ) -> Option<&'a Arc<UpstreamNode>> {
        let mut candidates = ranked.map(|(rank, node)| {
            let lot = match session {
                Some(session) => distance(session, node),
                None => fastrand::u64(..),
            };
            Candidate { rank, lot, node }
        });

        // One pass finds the first two, so that a request allocates no list.
        let mut first = candidates.next()?;
        let mut second: Option<Candidate<'a, R>> = None;
        for mut other in candidates {
            if other.is_before(&first) {
                std::mem::swap(&mut first, &mut other);
            }
            if second.as_ref().is_none_or(|second| other.is_before(second)) {
                second = Some(other);
            }
        }

        // A session keeps its node, whatever the load.
        let slow_start = self.options.settings.health.slow_start;
        if session.is_none()
            && let Some(second) = second
            && second.rank == first.rank
            && second.node.load(slow_start) < first.node.load(slow_start)
        {
            return Some(second.node);
        }
        Some(first.node)
    }
}

fn is_untried(node: &Arc<UpstreamNode>, tried: &[Arc<UpstreamNode>]) -> bool {
    !tried.iter().any(|before| Arc::ptr_eq(before, node))
}

/// The nodes that may get a request.
fn healthy(
    all: &[Arc<UpstreamNode>],
    writes: bool,
) -> impl Iterator<Item = &Arc<UpstreamNode>> + Clone {
    let requires_login = requires_login(all);
    let all = all.iter();
    all.filter(move |node| (!requires_login || node.is_protected()) && node.is_available(writes))
}

/// Rendezvous hashing: all gateways select the same node, and most sessions keep theirs when nodes come and go.
fn distance(session: &str, node: &UpstreamNode) -> u64 {
    let hash = Sha256::new().chain_update(session).chain_update([0]);
    let hash: [u8; 32] = hash.chain_update(node.name()).finalize().into();
    !u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default())
}

#[cfg(test)]
mod tests;
