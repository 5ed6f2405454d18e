//! Expires the leases of nodes. Renewals exist only in the memory of the leader; the end of a lease is a log entry.
//!
//! A node counts its lease from the moment it sends the renewal, and only a leader that a quorum confirmed afterwards
//! answers. A new leader therefore ends no lease before a whole lease and the margin have passed since its election: by
//! then every answer of earlier leaders has expired. A lease that is being ended is not renewed any more.
//!
//! A leader without a quorum cannot answer renewals, so that time does not count. Otherwise all nodes would lose their
//! leases at once when the quorum returns, and gateways would have no node.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use parking_lot::Mutex;
use roadstead_machine::{ClusterCommand, Command, Node, NodeId, Nodes, Timestamp};
use roadstead_metadata_client::{BootClock, LEASE, LEASE_MARGIN};

use crate::raft_member::RaftMember;
#[cfg(test)]
use crate::simulation::{Mutant, is};

/// How often expired leases are searched.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A leader that was not confirmed for this long could not answer renewals.
const GAP: Duration = Duration::from_secs(2);

/// Approximate size of the command that ends a lease; it only affects batching.
const COMMAND_BYTES: usize = 64;

/// Identifies a lease by node and epoch.
type LeaseKey = (NodeId, u64);

#[derive(Debug, Default)]
struct LeaseTable {
    /// The term in which this member leads, and when that began.
    leads: Option<(u64, Duration)>,
    /// When a quorum last confirmed the leadership.
    confirmed: Duration,
    /// When each lease was last renewed, or first seen.
    leases: HashMap<LeaseKey, Duration>,
    /// When each lease was last renewed.
    requested: HashMap<LeaseKey, Duration>,
    /// Leases that are being ended.
    ending: HashSet<LeaseKey>,
}

pub(crate) struct Leases {
    elapsed: BootClock,
    table: Mutex<LeaseTable>,
}

impl Leases {
    pub(crate) fn new(elapsed: BootClock) -> Self {
        Self {
            elapsed,
            table: Mutex::default(),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        (self.elapsed)()
    }

    /// Renews a lease, if a quorum confirmed this leader after `requested` and `nodes` was read after that. Returns whether
    /// the node is to drain, or `None` if its lease has ended.
    pub(crate) fn renew(
        &self,
        node: NodeId,
        epoch: u64,
        requested: Duration,
        nodes: &Nodes,
    ) -> Option<bool> {
        let mut table = self.table.lock();
        let known = nodes.get(&node).filter(|known| known.epoch == epoch);
        match known {
            Some(known) if !table.ending.contains(&(node, epoch)) => {
                let last = table.leases.entry((node, epoch)).or_insert(requested);
                *last = requested.max(*last);
                let last = table.requested.entry((node, epoch)).or_insert(requested);
                *last = requested.max(*last);
                Some(known.draining)
            }
            _ => None,
        }
    }

    /// The time since each node last renewed its current lease at this member.
    pub(crate) fn last_renewals(&self, nodes: &Nodes) -> Vec<(NodeId, Duration)> {
        let (now, table) = (self.now(), self.table.lock());
        let ago = |(node, known): (&NodeId, &Node)| {
            let requested = table.requested.get(&(*node, known.epoch))?;
            Some((*node, now.saturating_sub(*requested)))
        };
        nodes.iter().filter_map(ago).collect()
    }

    /// The expired leases, for a leader that was just confirmed in `term`. They are not renewed any more.
    fn take_expired(&self, term: u64, nodes: &Nodes) -> Vec<LeaseKey> {
        let now = self.now();
        let mut table = self.table.lock();
        if table.leads.is_none_or(|(led, _)| led != term) {
            *table = LeaseTable {
                leads: Some((term, now)),
                confirmed: now,
                ..LeaseTable::default()
            };
        }
        let gap = now.saturating_sub(std::mem::replace(&mut table.confirmed, now));
        if gap > GAP {
            // Shifts all times forward, so that no lease ends earlier for it.
            table.leads = table.leads.map(|(term, since)| (term, since + gap));
            for last in table.leases.values_mut() {
                // A node may have renewed since the gap. With a time in the future, its lease would outlive it by the whole gap.
                *last = now.min(*last + gap);
            }
        }
        let since = table.leads.map_or(now, |(_, since)| since);
        let current: HashSet<LeaseKey> = nodes.iter().map(|(id, node)| (*id, node.epoch)).collect();
        table.leases.retain(|epoch, _| current.contains(epoch));
        table.requested.retain(|epoch, _| current.contains(epoch));
        table.ending.retain(|epoch| current.contains(epoch));
        let mut over = Vec::new();
        for epoch in current {
            let last = *table.leases.entry(epoch).or_insert(now);
            let lifetime = LEASE + LEASE_MARGIN;
            #[cfg(test)]
            let lifetime = lifetime / if is(Mutant::ExpiresEarly) { 2 } else { 1 };
            if now.saturating_sub(last.max(since)) > lifetime {
                table.ending.insert(epoch);
                over.push(epoch);
            }
        }
        over
    }

    fn clear(&self) {
        *self.table.lock() = LeaseTable::default();
    }
}

impl RaftMember {
    /// Ends expired leases while this member leads.
    pub(crate) async fn expire_leases(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let lead = || {
                let metrics = self.raft.metrics();
                let metrics = metrics.borrow_watched();
                let leads = metrics.current_leader == Some(metrics.id);
                leads.then_some(metrics.current_term)
            };
            let Some(term) = lead() else {
                self.leases.clear();
                continue;
            };
            if self.reads.confirm().await.is_err() || lead() != Some(term) {
                continue;
            }
            let nodes = self.store.read(|machine| machine.nodes().clone());
            for (node, epoch) in self.leases.take_expired(term, &nodes) {
                tracing::warn!(%node, epoch, "node silent for longer than its lease: ending the lease");
                let leave = Command::Cluster(ClusterCommand::Leave { node, epoch });
                let ended = self
                    .proposer
                    .propose(leave, COMMAND_BYTES, Timestamp(u64::MAX))
                    .await;
                if let Err(refusal) = ended {
                    tracing::debug!(%refusal, %node, "could not end the lease yet");
                } else if let Some(lost) = nodes.get(&node) {
                    self.lost_nodes.record(lost.address.clone(), nodes.len());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    fn id(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    fn nodes(epochs: &[(u8, u64)]) -> Nodes {
        let node = |epoch| Node {
            address: "a:1".to_owned(),
            version: "1".to_owned(),
            epoch,
            joined: Timestamp(0),
            draining: false,
        };
        epochs
            .iter()
            .map(|(n, epoch)| (id(*n), node(*epoch)))
            .collect()
    }

    struct Fixture {
        seconds: Arc<AtomicU64>,
        leases: Leases,
    }

    impl Fixture {
        fn new() -> Self {
            let seconds = Arc::new(AtomicU64::new(1000));
            let clock = Arc::clone(&seconds);
            let elapsed: BootClock =
                Arc::new(move || Duration::from_secs(clock.load(Ordering::Relaxed)));
            Self {
                seconds,
                leases: Leases::new(elapsed),
            }
        }

        fn pass(&self, seconds: u64) {
            self.seconds.fetch_add(seconds, Ordering::Relaxed);
        }

        /// Lets time pass, with a search for expired leases each second.
        fn lead(&self, seconds: u64, term: u64, nodes: &Nodes) -> Vec<LeaseKey> {
            let look = |_second| {
                self.pass(1);
                self.leases.take_expired(term, nodes)
            };
            (0..seconds).flat_map(look).collect()
        }

        fn renew(&self, n: u8, epoch: u64, nodes: &Nodes) -> bool {
            let requested = self.leases.now();
            self.leases.renew(id(n), epoch, requested, nodes).is_some()
        }
    }

    #[test]
    fn the_lease_of_a_silent_node_ends_and_is_not_renewed() {
        let (fixture, nodes) = (Fixture::new(), nodes(&[(1, 1), (2, 2)]));
        assert_eq!(fixture.leases.take_expired(1, &nodes), []);
        assert_eq!(fixture.lead(8, 1, &nodes), []);
        assert!(fixture.renew(2, 2, &nodes));
        assert!(!fixture.renew(2, 1, &nodes), "another epoch");
        assert!(
            !fixture.renew(3, 1, &nodes),
            "an unknown node renews no lease"
        );
        assert_eq!(fixture.lead(2, 1, &nodes), []);
        assert_eq!(fixture.lead(1, 1, &nodes), [(id(1), 1)]);
        assert!(!fixture.renew(1, 1, &nodes), "it is being ended");
        assert!(fixture.renew(2, 2, &nodes));
    }

    #[test]
    fn a_new_leader_ends_no_lease_before_a_whole_lease_has_passed() {
        let (fixture, nodes) = (Fixture::new(), nodes(&[(1, 1)]));
        assert_eq!(fixture.leases.take_expired(1, &nodes), []);
        fixture.pass(100);
        assert_eq!(
            fixture.leases.take_expired(2, &nodes),
            [],
            "elected just now"
        );
        assert_eq!(fixture.lead(10, 2, &nodes), []);
        assert_eq!(fixture.lead(1, 2, &nodes), [(id(1), 1)]);
        fixture.leases.clear();
        assert_eq!(fixture.leases.take_expired(3, &nodes), [], "and again");
    }

    #[test]
    fn time_without_a_quorum_expires_no_lease() {
        let (fixture, nodes) = (Fixture::new(), nodes(&[(1, 1), (2, 2)]));
        assert_eq!(fixture.lead(5, 1, &nodes), []);
        assert!(fixture.renew(2, 2, &nodes));
        assert_eq!(fixture.lead(3, 1, &nodes), []);
        fixture.pass(60);
        assert_eq!(
            fixture.leases.take_expired(1, &nodes),
            [],
            "no renewal could be answered"
        );
        assert!(fixture.renew(2, 2, &nodes), "it was never taken for gone");
        // The first node was silent for 7 seconds that count; the second was renewed after the gap.
        assert_eq!(fixture.lead(3, 1, &nodes), []);
        assert_eq!(fixture.lead(1, 1, &nodes), [(id(1), 1)]);
        let second = self::nodes(&[(2, 2)]);
        assert_eq!(fixture.lead(6, 1, &second), []);
        assert_eq!(fixture.lead(1, 1, &second), [(id(2), 2)]);
    }

    #[test]
    fn a_gap_does_not_prolong_a_lease_that_was_renewed_after_it() {
        let fixture = Fixture::new();
        let nodes = nodes(&[(1, 1)]);
        assert_eq!(fixture.lead(1, 1, &nodes), []);

        fixture.pass(3600);
        assert!(fixture.renew(1, 1, &nodes));
        assert_eq!(fixture.lead(11, 1, &nodes), []);
        assert_eq!(fixture.lead(1, 1, &nodes), [(id(1), 1)]);
    }

    #[test]
    fn a_lease_that_is_being_ended_is_not_renewed_after_a_gap() {
        let (fixture, nodes) = (Fixture::new(), nodes(&[(1, 1)]));
        assert_eq!(fixture.lead(12, 1, &nodes).first(), Some(&(id(1), 1)));
        fixture.pass(60);
        fixture.leases.take_expired(1, &nodes);
        assert!(!fixture.renew(1, 1, &nodes), "its end may be in the log");
    }
}
