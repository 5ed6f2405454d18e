//! Finds the nodes that are much slower than the others.
//!
//! A client's request may be slow by itself, and clients must not be able to put a node out of use. So a slow response only makes
//! the gateway measure the storage of all nodes, and its own requests decide.

use std::time::Duration;

use tokio::time::Instant;

use super::NodePool;
use crate::upstream_node::{Measurement, NodeState, UpstreamNode};

/// A node is slow if it takes this much longer than `FACTOR` times the median of all.
const NOTICEABLE: Duration = Duration::from_millis(400);
const FACTOR: u32 = 3;

/// After a slow response, the storages are measured for this long. An idle cluster sends them no such requests.
const MEASURED_FOR: Duration = Duration::from_secs(6);

impl NodePool {
    /// Records how long a node has taken to begin a successful response to a client.
    pub(crate) fn record_response_time(&self, time: Duration) {
        if time > NOTICEABLE && self.all().len() > 1 {
            *self.last_slow_response.lock() = Some(Instant::now());
        }
    }

    /// Whether the checks also measure each node's storage. A slow node gets no client's request that could show its recovery.
    pub(crate) fn measures_storages(&self) -> bool {
        let last = *self.last_slow_response.lock();
        last.is_some_and(|at| at.elapsed() < MEASURED_FOR)
            || self.all().iter().any(|node| node.delays.is_slow())
    }

    /// Records a measurement, and judges all nodes again.
    pub(crate) fn record_delay(
        &self,
        node: &UpstreamNode,
        measurement: Measurement,
        delay: Option<Duration>,
    ) {
        node.delays.record(measurement, delay);

        let nodes = self.all();
        let is_up = |node: &&UpstreamNode| node.state() == NodeState::Up;
        let up: Vec<&UpstreamNode> = nodes.iter().map(|node| &**node).filter(is_up).collect();
        let limits = Measurement::ALL.map(|measurement| (measurement, limit(&up, measurement)));

        for node in nodes.iter().map(|node| &**node) {
            let counts = limits.iter().map(|&(measurement, limit)| {
                let delays = node.delays.of(measurement).into_iter();
                delays.take_while(|delay| *delay > Some(limit)).count()
            });
            let count = counts.max().filter(|_| is_up(&node));
            if node.delays.set_slow_in_a_row(count.unwrap_or(0)) {
                log_change(node);
            }
        }
    }
}

/// The longest delay of a node that is not slow. With the lower median, at most half of the nodes are beyond it.
fn limit(nodes: &[&UpstreamNode], measurement: Measurement) -> Duration {
    let mut delays: Vec<Duration> = nodes
        .iter()
        .filter_map(|node| node.delays.of(measurement)[0])
        .collect();
    delays.sort_unstable();

    let median = delays.get(delays.len().saturating_sub(1) / 2);
    median.map_or(Duration::MAX, |median| NOTICEABLE + *median * FACTOR)
}

fn log_change(node: &UpstreamNode) {
    if node.delays.is_lastingly_slow() {
        tracing::warn!(
            node = node.name(),
            "node is slow; it gets requests only while no other node can take them"
        );
    } else {
        tracing::info!(node = node.name(), "node is no longer slow");
    }
}
