//! Passes changed tags from one node to all, in the memory of the leader. The cache's `DESIGN.md` has the protocol.
//!
//! A node may trust tags for a lease from the start of each poll. So a change waits for each node until the node has
//! polled past it, or that time is over. A new leader assumes that its predecessor has just answered every node.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use roadstead_machine::Machine;
use roadstead_metadata_client::{MAX_CHANGED_TAGS, TAG_LEASE_WAIT};
use roadstead_proto::metadata::v1 as wire;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

use crate::read_barrier::ReadBarrier;
use crate::store::MemberStore;
use crate::types::Raft;

/// Changed tags that are kept. A node that has missed more drops all. With [`TAG_BYTES`], they fit into a message.
const KEPT: usize = 4096;

/// More than any name and tag together.
const TAG_BYTES: usize = 768;

/// The term, and the id of its leader.
type Leadership = (u64, u64);

#[derive(Debug, Default)]
struct RelayTable {
    leadership: Option<Leadership>,
    /// Counts all that nodes have to hear of, from 1.
    number: u64,
    changed: VecDeque<(u64, wire::ChangedTag)>,
    /// A node that knows a lower number has missed a tag that is not kept.
    forgotten: u64,
    /// By epoch.
    nodes: HashMap<u64, Follower>,
}

#[derive(Debug)]
struct Follower {
    acknowledged: u64,
    trusts_until: Instant,
}

impl Follower {
    fn unknown() -> Self {
        Self {
            acknowledged: 0,
            trusts_until: Instant::now() + TAG_LEASE_WAIT,
        }
    }
}

impl RelayTable {
    fn begin(leadership: Leadership, epochs: &[u64]) -> Self {
        let nodes = epochs.iter().map(|epoch| (*epoch, Follower::unknown()));
        Self {
            leadership: Some(leadership),
            number: 1,
            nodes: nodes.collect(),
            ..Self::default()
        }
    }

    /// The number of a position, if this leader gave it.
    fn number_of(&self, known: Option<wire::RelayPosition>) -> Option<u64> {
        let own = known.filter(|it| self.leadership == Some((it.term, it.leader)));
        own.map(|it| it.number)
    }

    /// Returns whether that is news.
    fn acknowledge(&mut self, poll: &wire::PollTagsRequest) -> bool {
        let known = self.number_of(poll.known).unwrap_or(0);
        match self.nodes.get_mut(&poll.epoch) {
            Some(node) if node.acknowledged < known => {
                node.acknowledged = known;
                true
            }
            _ => false,
        }
    }

    fn renew(&mut self, epoch: u64, epochs: &[u64]) {
        if !epochs.contains(&epoch) {
            return;
        }

        let now = Instant::now();
        let node = self.nodes.entry(epoch).or_insert_with(Follower::unknown);
        node.trusts_until = now + TAG_LEASE_WAIT;
        self.nodes
            .retain(|epoch, node| epochs.contains(epoch) || now < node.trusts_until);
    }

    fn answer(&self, poll: &wire::PollTagsRequest, epochs: &[u64]) -> wire::PollTagsResponse {
        let known = self.number_of(poll.known);
        let known = known.filter(|known| *known >= self.forgotten);
        let is_new = |(number, _): &&(u64, _)| known.is_some_and(|known| *number > known);
        let changed = self.changed.iter().rev().take_while(is_new);
        wire::PollTagsResponse {
            position: self.leadership.map(|(term, leader)| wire::RelayPosition {
                term,
                leader,
                number: self.number,
            }),
            changed: changed.map(|(_, tag)| tag.clone()).collect(),
            missed: known.is_none(),
            trusted: epochs.contains(&poll.epoch),
        }
    }

    fn add(&mut self, changed: Vec<wire::ChangedTag>) -> u64 {
        self.number += 1;
        let number = self.number;
        self.changed
            .extend(changed.into_iter().map(|tag| (number, tag)));
        let excess = self.changed.len().saturating_sub(KEPT);
        if let Some((number, _)) = self.changed.drain(..excess).next_back() {
            self.forgotten = number;
        }
        number
    }

    /// Until when a node that lacks this number may trust tags. `None` if none does any more.
    fn awaited_until(&self, number: u64) -> Option<Instant> {
        let awaited = self.nodes.values().filter(|it| it.acknowledged < number);
        let last = awaited.map(|node| node.trusts_until).max();
        last.filter(|last| Instant::now() < *last)
    }
}

pub(crate) struct TagRelay {
    raft: Raft,
    reads: ReadBarrier,
    store: MemberStore,
    table: watch::Sender<RelayTable>,
}

impl TagRelay {
    pub(crate) fn new(raft: Raft, reads: ReadBarrier, store: MemberStore) -> Self {
        Self {
            raft,
            reads,
            store,
            table: watch::Sender::default(),
        }
    }

    fn epochs(&self) -> Vec<u64> {
        let epochs = |machine: &Machine| machine.nodes().values().map(|it| it.epoch).collect();
        self.store.read(epochs)
    }

    /// Has a quorum confirm this leader, and begins a table if its term is new.
    async fn lead(&self) -> Result<Leadership, Status> {
        self.reads.confirm().await?;
        let (leadership, leader) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            ((metrics.current_term, metrics.id), metrics.current_leader)
        };
        if leader != Some(leadership.1) {
            return Err(deposed());
        }
        self.table.send_if_modified(|table| {
            let is_new = table.leadership < Some(leadership);
            if is_new {
                *table = RelayTable::begin(leadership, &self.epochs());
            }
            is_new
        });
        Ok(leadership)
    }

    pub(crate) async fn poll(
        &self,
        poll: wire::PollTagsRequest,
    ) -> Result<wire::PollTagsResponse, Status> {
        // First: a push waits for this.
        self.table
            .send_if_modified(|table| table.acknowledge(&poll));
        let leadership = self.lead().await?;
        self.table.send_if_modified(|table| {
            table.renew(poll.epoch, &self.epochs());
            // No waiter has news.
            false
        });
        let mut changes = self.table.subscribe();
        let news = changes.wait_for(|table| table.number_of(poll.known) != Some(table.number));
        let wait = Duration::from_millis(poll.wait).min(TAG_LEASE_WAIT);
        let _has_news = timeout(wait, news).await.is_ok();
        let table = self.table.borrow();
        if table.leadership != Some(leadership) {
            return Err(deposed());
        }
        Ok(table.answer(&poll, &self.epochs()))
    }

    /// Returns when each node has applied an answer with these tags, or trusts no tag.
    pub(crate) async fn relay(&self, changed: Vec<wire::ChangedTag>) -> Result<(), Status> {
        let is_long = |it: &wire::ChangedTag| it.repository.len() + it.tag.len() > TAG_BYTES;
        if changed.len() > MAX_CHANGED_TAGS || changed.iter().any(is_long) {
            return Err(Status::out_of_range("too many tags, or too long a name"));
        }
        let leadership = self.lead().await?;
        let (mut changes, mut number) = (self.table.subscribe(), 0);
        self.table.send_modify(|table| number = table.add(changed));
        // Later leases come with these tags.
        let latest = Instant::now() + TAG_LEASE_WAIT;
        loop {
            let until = {
                let table = changes.borrow_and_update();
                if table.leadership != Some(leadership) {
                    return Err(deposed());
                }
                table.awaited_until(number)
            };
            let Some(until) = until.filter(|_| Instant::now() < latest) else {
                return Ok(());
            };
            let _changed_or_over = timeout_at(until.min(latest), changes.changed()).await;
        }
    }
}

fn deposed() -> Status {
    Status::unavailable("the leader has changed")
}

#[cfg(test)]
mod tests;
