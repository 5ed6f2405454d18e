//! The nodes whose lease has expired, for Status. Separate nodes are in no list, so a lost one would otherwise just vanish.
//!
//! Only the member that ended the lease knows of it, and only in memory. A node that stops in order releases its lease itself.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_machine::Nodes;
use tokio::time::Instant;

/// Long enough for an operator to look after an alert. After that, the smaller cluster counts as intended.
const REMEMBERED_FOR: Duration = Duration::from_mins(30);

/// By address.
#[derive(Default)]
pub(crate) struct LostNodes(Mutex<BTreeMap<String, Loss>>);

struct Loss {
    at: Instant,
    /// With so many nodes again, another one has replaced it.
    nodes_before: usize,
}

impl LostNodes {
    pub(crate) fn record(&self, address: String, nodes_before: usize) {
        let at = Instant::now();
        self.0.lock().insert(address, Loss { at, nodes_before });
    }

    /// Forgets the nodes that have returned or were replaced, and returns the others.
    pub(crate) fn missing_from(&self, nodes: &Nodes) -> Vec<String> {
        let mut lost = self.0.lock();
        lost.retain(|address, loss| {
            let has_returned = nodes.values().any(|node| node.address == *address);
            !has_returned && nodes.len() < loss.nodes_before && loss.at.elapsed() < REMEMBERED_FOR
        });
        lost.keys().cloned().collect()
    }
}
