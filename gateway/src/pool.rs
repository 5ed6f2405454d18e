//! The nodes, and the selection of one for a request.

mod announcement;
mod listing;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use http::HeaderValue;
use parking_lot::{Mutex, RwLock};
use roadstead_http_server::GatewayReport;
use roadstead_telemetry::metrics::GatewayMetrics;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::connector::UpstreamConnector;
use crate::discovery::ClusterKnowledge;
use crate::expectation::requires_login;
use crate::options::GatewayOptions;
use crate::upstream_node::{NodeState, SelectedNode, UpstreamNode};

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

/// Why no node can be selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoNodeReason {
    /// No node is healthy.
    NoneHealthy,
    /// All nodes have reached their request limit.
    AllBusy,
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
    last_healthy: Mutex<Option<Instant>>,
    pub(crate) metrics: GatewayMetrics,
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
            last_healthy: Mutex::new(Some(Instant::now())),
            metrics,
        })
    }

    pub(crate) fn all(&self) -> Arc<[Arc<UpstreamNode>]> {
        Arc::clone(&self.nodes.read())
    }

    /// The state of this gateway for the nodes, if it shares a secret with them.
    pub(crate) fn report(&self) -> Option<HeaderValue> {
        if self.options.name.is_empty() {
            return None;
        }
        let (key, nodes) = (self.options.receipts.as_ref()?, self.all());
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
            .find(|it| it.name() == own)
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

    /// Without this, only requests would show that a node was healthy recently, and the first one after a pause would
    /// not wait while one node takes over from another.
    pub(crate) fn record_healthy(&self) {
        *self.last_healthy.lock() = Some(Instant::now());
    }

    /// Wakes requests that wait for a node.
    pub(crate) fn notify_up(&self) {
        self.ups.send_modify(|count| *count += 1);
    }

    /// The concurrent requests that the nodes take together. Without a healthy node, those that may wait for one.
    pub(crate) fn capacity(&self) -> usize {
        let nodes = self.nodes.read();
        let readiness = healthy(&nodes, false).map(|node| node.penalties.readiness());
        let best = readiness.clone().min();
        let used = readiness.filter(|it| Some(*it) == best).count();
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

    async fn wait_and_pick(
        &self,
        criteria: &NodeCriteria,
        tried: &[Arc<UpstreamNode>],
    ) -> Result<SelectedNode, NoNodeReason> {
        let deadline = Instant::now() + self.options.settings.timeouts.wait_for_node;
        loop {
            match self.pick_healthy(criteria, tried).await {
                Err(NoNodeReason::AllBusy) if Instant::now() < deadline => {}
                selected => return selected,
            }
            tokio::time::sleep(ROOM_EVERY).await;
        }
    }

    /// Waits a while if all nodes have just gone down.
    async fn pick_healthy(
        &self,
        criteria: &NodeCriteria,
        tried: &[Arc<UpstreamNode>],
    ) -> Result<SelectedNode, NoNodeReason> {
        let deadline = Instant::now() + self.options.settings.timeouts.wait_for_node;
        let mut ups = self.ups.subscribe();
        loop {
            ups.mark_unchanged();
            match self.try_pick(criteria, tried) {
                Err(NoNodeReason::NoneHealthy) if self.was_healthy_recently() => {}
                selected => return selected,
            }
            if !matches!(
                tokio::time::timeout_at(deadline, ups.changed()).await,
                Ok(Ok(()))
            ) {
                return Err(NoNodeReason::NoneHealthy);
            }
        }
    }

    fn was_healthy_recently(&self) -> bool {
        let last = self.last_healthy.lock();
        last.is_some_and(|last| last.elapsed() < RECENTLY)
    }

    fn try_pick(
        &self,
        criteria: &NodeCriteria,
        tried: &[Arc<UpstreamNode>],
    ) -> Result<SelectedNode, NoNodeReason> {
        let (all, per_node) = (self.nodes.read(), self.options.settings.limits.per_node);
        // Ready nodes, of those the ones with room, then untried ones, then those without a recent failure.
        let mut choice = best(healthy(&all, criteria.writes), |node| {
            let (readiness, is_avoided) = node.penalties.rank();
            let is_full = node.in_flight() >= per_node;
            // A separate gateway keeps trying such a node: only a push shows that its storage works again.
            let refuses = self.options.node.is_some() && !node.takes_pushes();
            (
                readiness,
                refuses,
                is_full,
                !is_untried(node, tried),
                is_avoided,
            )
        });
        if choice.is_empty() {
            return Err(NoNodeReason::NoneHealthy);
        }
        *self.last_healthy.lock() = Some(Instant::now());
        choice.retain(|node| node.in_flight() < per_node);
        let selected = match &criteria.session {
            Some(session) => preferred(&choice, session),
            None => self.less_loaded(&choice),
        };
        selected
            .map(UpstreamNode::select)
            .ok_or(NoNodeReason::AllBusy)
    }

    /// An untried degraded node with room, for a read.
    pub(crate) fn pick_degraded(&self, tried: &[Arc<UpstreamNode>]) -> Option<SelectedNode> {
        let (all, per_node) = (self.nodes.read(), self.options.settings.limits.per_node);
        let choice: Vec<_> = healthy(&all, false)
            .filter(|node| node.penalties.is_degraded() && is_untried(node, tried))
            .filter(|node| node.in_flight() < per_node)
            .collect();
        self.less_loaded(&choice).map(UpstreamNode::select)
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
                && is_untried(node, tried)
                && Some(node.penalties.rank()) <= last
        })
    }

    fn less_loaded<'a>(&self, choice: &[&'a Arc<UpstreamNode>]) -> Option<&'a Arc<UpstreamNode>> {
        match choice {
            [] => None,
            [one] => Some(one),
            many => {
                let first = fastrand::usize(..many.len());
                let second = (first + fastrand::usize(1..many.len())) % many.len();
                let load = |index: usize| many[index].load(self.options.settings.health.slow_start);
                let less = if load(second) < load(first) {
                    second
                } else {
                    first
                };
                Some(many[less])
            }
        }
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

/// The nodes with the lowest rank.
fn best<'a, R: Ord + Copy>(
    nodes: impl Iterator<Item = &'a Arc<UpstreamNode>>,
    rank: impl Fn(&Arc<UpstreamNode>) -> R,
) -> Vec<&'a Arc<UpstreamNode>> {
    let (mut best, mut lowest) = (Vec::new(), None);
    for node in nodes {
        let rank = Some(rank(node));
        if lowest.is_none() || rank < lowest {
            best.clear();
            lowest = rank;
        }
        if rank == lowest {
            best.push(node);
        }
    }
    best
}

/// Rendezvous hashing: all gateways select the same node, and most sessions keep theirs when nodes come and go.
fn preferred<'a>(choice: &[&'a Arc<UpstreamNode>], session: &str) -> Option<&'a Arc<UpstreamNode>> {
    let score = |node: &&&'a Arc<UpstreamNode>| {
        let hash = Sha256::new()
            .chain_update(session)
            .chain_update([0])
            .chain_update(node.name());
        <[u8; 32]>::from(hash.finalize())
    };
    choice.iter().max_by_key(score).copied()
}

#[cfg(test)]
mod tests;
