//! Cache invalidation: links that the API is removing, and the nodes that have dropped them from their caches.
//!
//! ```text
//! Invalidate ──▶ pending ──Settle, or the lease of the removing node ends──▶ settled (the latest are kept)
//! ```
//! A removal waits for each announced node to acknowledge it. While a link is pending, a node that knows of it neither
//! answers from its cache nor caches it, so the moment at which the store removes it does not matter; a settled link
//! can be cached again. One counter numbers all changes, so a node that knows a version knows all before it.

mod command;
mod reader;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::cluster::{Nodes, holds_lease};
use crate::collection::{GcObject, MAX_GC_OBJECTS};
pub use command::{InvalidationCommand, InvalidationOutcome};
pub use reader::InvalidationReader;

/// Settled invalidations that are kept. A node that has missed more drops its whole cache.
const KEPT: usize = 1024;

/// Objects that may be pending at a time.
const MAX_PENDING: usize = 10_000;

/// Identifies an invalidation, so that it can be proposed again.
pub type InvalidationId = [u8; 16];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Pending {
    /// The version in which it became pending.
    since: u64,
    /// The lease of the removing node.
    epoch: u64,
    objects: Vec<GcObject>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Settled {
    id: InvalidationId,
    since: u64,
    until: u64,
    objects: Vec<GcObject>,
}

/// Pending and settled invalidations, and what each node has acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invalidations {
    version: u64,
    pending: BTreeMap<InvalidationId, Pending>,
    settled: VecDeque<Settled>,
    /// A node whose version is older has missed an invalidation that is not kept.
    forgotten: u64,
    /// The latest version that nodes have to acknowledge.
    last_invalidated: u64,
    /// By epoch of each announced node: the version that it acknowledged, or none if removals do not wait for it.
    acknowledged: BTreeMap<u64, Option<u64>>,
    /// Epochs of nodes that have not announced themselves yet.
    silent: BTreeSet<u64>,
    /// The number that valid entries in Redis carry.
    redis_generation: Option<u64>,
    /// The version in which that number was last replaced: older entries may name removed links.
    redis_generation_version: u64,
}

/// All that has changed since the version that a node knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvalidationUpdate {
    pub version: u64,
    /// Objects settled since that version; `None` if they are not kept any more.
    pub settled: Option<Vec<GcObject>>,
    pub pending: BTreeMap<InvalidationId, Vec<GcObject>>,
    /// The latest version that nodes have to acknowledge.
    pub last_invalidated: u64,
    /// By epoch: the version that each awaited node has acknowledged, or [some of them](Invalidations::update_for).
    pub acknowledged: BTreeMap<u64, u64>,
    /// A node holds a lease and does not log its removals.
    pub has_unannounced_node: bool,
    /// The number that valid entries in Redis carry.
    pub redis_generation: Option<u64>,
    /// A removal is complete only when all nodes have acknowledged this version as well.
    pub redis_generation_version: u64,
}

impl InvalidationUpdate {
    /// Whether every node has dropped what was invalidated up to this version.
    pub fn is_acknowledged(&self, version: u64) -> bool {
        self.version >= version && self.acknowledged.values().all(|known| *known >= version)
    }

    /// Whether removals wait for the node with this lease.
    pub fn awaits(&self, epoch: u64) -> bool {
        self.acknowledged
            .get(&epoch)
            .is_some_and(|known| *known < self.last_invalidated)
    }
}

impl Invalidations {
    /// No command has arrived yet.
    pub(crate) fn is_blank(&self) -> bool {
        self.version == 0
    }

    /// Numbers all changes.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The changes since `known`; with `None`, only the present state.
    pub fn since(&self, known: Option<u64>) -> InvalidationUpdate {
        let known = known.unwrap_or(self.version);
        let settled = (known >= self.forgotten).then(|| {
            let later = self.settled.iter().filter(|one| one.until > known);
            later.flat_map(|one| one.objects.iter().cloned()).collect()
        });
        let pending = self.pending.iter();
        let acknowledged = self.acknowledged.iter();
        InvalidationUpdate {
            version: self.version,
            settled,
            pending: pending
                .map(|(id, one)| (*id, one.objects.clone()))
                .collect(),
            last_invalidated: self.last_invalidated,
            acknowledged: acknowledged
                .filter_map(|(epoch, known)| Some((*epoch, (*known)?)))
                .collect(),
            has_unannounced_node: !self.silent.is_empty(),
            redis_generation: self.redis_generation,
            redis_generation_version: self.redis_generation_version,
        }
    }

    pub(crate) fn apply(
        &mut self,
        command: InvalidationCommand,
        nodes: &Nodes,
    ) -> InvalidationOutcome {
        let epoch = match &command {
            InvalidationCommand::Announce { epoch, .. }
            | InvalidationCommand::Invalidate { epoch, .. }
            | InvalidationCommand::Acknowledge { epoch, .. }
            | InvalidationCommand::Distrust { epoch, .. } => Some(*epoch),
            InvalidationCommand::Settle { .. } => None,
        };
        if epoch.is_some_and(|epoch| !holds_lease(epoch, nodes)) {
            return InvalidationOutcome::Fenced;
        }
        if self.is_blank() {
            self.silent = nodes.values().map(|node| node.epoch).collect();
        }
        match command {
            InvalidationCommand::Announce {
                epoch,
                must_acknowledge,
                redis_generation,
            } => self.announce(epoch, must_acknowledge, redis_generation),
            InvalidationCommand::Invalidate { epoch, id, objects } => {
                self.invalidate(epoch, id, objects)
            }
            InvalidationCommand::Settle { id } => self.settle(id),
            InvalidationCommand::Acknowledge { epoch, version } => self.acknowledge(epoch, version),
            InvalidationCommand::Distrust { of, next, .. } => self.distrust(of, next),
        }
    }

    /// Follows a change of the node list: a node without a lease has no valid cache, and its removals are settled. If
    /// such a node never announced itself, no cached link is certain any more.
    ///
    /// Before the first command nothing is recorded, so that logs without it replay to the same state.
    pub(crate) fn follow(&mut self, nodes: &Nodes) {
        if self.is_blank() {
            return;
        }
        let before = self.acknowledged.len();
        self.acknowledged
            .retain(|epoch, _| holds_lease(*epoch, nodes));
        let over: Vec<InvalidationId> = self
            .pending
            .iter()
            .filter(|(_, one)| !holds_lease(one.epoch, nodes))
            .map(|(id, _)| *id)
            .collect();
        if self.acknowledged.len() != before || !over.is_empty() {
            self.version += 1;
        }
        for id in over {
            self.settle(id);
        }
        let live = nodes.values().map(|node| node.epoch);
        let silent = live
            .filter(|epoch| !self.acknowledged.contains_key(epoch))
            .collect();
        let before = std::mem::replace(&mut self.silent, silent);
        if before != self.silent {
            self.version += 1;
        }
        if before.iter().any(|epoch| !holds_lease(*epoch, nodes)) {
            self.forgotten = self.version;
            self.settled.clear();
        }
    }

    fn announce(
        &mut self,
        epoch: u64,
        must_acknowledge: bool,
        redis_generation: Option<u64>,
    ) -> InvalidationOutcome {
        // Only once: a repeated announcement may arrive late, when its number is void already.
        if !self.acknowledged.contains_key(&epoch) {
            self.version += 1;
            self.silent.remove(&epoch);
            self.acknowledged
                .insert(epoch, must_acknowledge.then_some(self.version));
            if redis_generation.is_some() {
                self.prove_by(redis_generation);
            }
        }
        InvalidationOutcome::Announced
    }

    fn invalidate(
        &mut self,
        epoch: u64,
        id: InvalidationId,
        objects: Vec<GcObject>,
    ) -> InvalidationOutcome {
        let settled = self.settled.iter().find(|one| one.id == id);
        let pending = self.pending.get(&id).map(|one| one.since);
        if let Some(version) = pending.or_else(|| settled.map(|one| one.since)) {
            return InvalidationOutcome::Invalidated { version };
        }
        let before: usize = self.pending.values().map(|one| one.objects.len()).sum();
        if objects.len() > MAX_GC_OBJECTS || before + objects.len() > MAX_PENDING {
            return InvalidationOutcome::TooMany;
        }
        self.version += 1;
        let since = self.version;
        self.last_invalidated = since;
        let pending = Pending {
            since,
            epoch,
            objects,
        };
        self.pending.insert(id, pending);
        InvalidationOutcome::Invalidated { version: since }
    }

    fn settle(&mut self, id: InvalidationId) -> InvalidationOutcome {
        let Some(Pending { since, objects, .. }) = self.pending.remove(&id) else {
            return InvalidationOutcome::Settled { was_pending: false };
        };
        self.version += 1;
        self.settled.push_back(Settled {
            id,
            since,
            until: self.version,
            objects,
        });
        if self.settled.len() > KEPT
            && let Some(oldest) = self.settled.pop_front()
        {
            self.forgotten = self.forgotten.max(oldest.until);
        }
        InvalidationOutcome::Settled { was_pending: true }
    }

    fn acknowledge(&mut self, epoch: u64, version: u64) -> InvalidationOutcome {
        if let Some(Some(known)) = self.acknowledged.get_mut(&epoch)
            && *known < version
            && version <= self.version
        {
            *known = version;
            self.version += 1;
        }
        InvalidationOutcome::Acknowledged
    }

    fn distrust(&mut self, of: u64, next: u64) -> InvalidationOutcome {
        if self.redis_generation == Some(of) {
            self.version += 1;
            self.prove_by(Some(next));
        }
        InvalidationOutcome::Distrusted
    }

    /// Entries that carry an earlier number are void once all nodes have acknowledged this.
    fn prove_by(&mut self, redis_generation: Option<u64>) {
        self.redis_generation = redis_generation;
        self.redis_generation_version = self.version;
        self.last_invalidated = self.version;
    }
}

#[cfg(test)]
mod tests;
