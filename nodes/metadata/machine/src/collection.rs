//! Online garbage collection: the condemned objects, the coordinator, and which nodes have acknowledged them.
//!
//! ```text
//!  (idle) ──Condemn──▶ condemned ──every live node acknowledged──▶ settled ──the wait is over, Reap──▶ reaping
//!    ▲                  │ ▲  │                                                                          │
//!    │                  │ └──┘ Condemn: more of it, to be acknowledged anew                             │
//!    └──────Finish──────┴──────────────────────────────────────────────────────────────────Finish──────┘
//!
//!  of an object:   condemned ──Reap──▶ being reaped ──Removed, or Finish──▶ gone, and may be pushed again
//! ```
//! Data without a link does not wait: clients are only told of linked content. `CondemnUnlinked` adds such data to the
//! run, or begins one, and `ReapUnlinked` follows the acknowledgements at once. The wait of other objects goes on.
//!
//! The machine does not read the store. It decides what may be removed and when: nothing that a node vetoed or rescued,
//! and nothing before every node has known for the whole wait that it is condemned. It cannot fence a write to the
//! store that was allowed earlier and happens later; `registry/gc/src/online/DESIGN.md` says what does.

mod command;
mod list;
mod run;

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_oci::{Digest, Name};
use serde::{Deserialize, Serialize};

use crate::cluster::{Nodes, holds_lease};
use crate::time::{TimeJump, Timestamp};
pub use command::{CollectCommand, CollectOutcome};
pub use list::{CondemnedList, ListFile};
pub use run::CollectionRun;

/// Condemned objects at most: about 15 MB of state with names of usual length.
pub const MAX_CONDEMNED: usize = 100_000;

/// Objects in one command at most, so that an entry stays below a few hundred kilobytes.
pub const MAX_GC_OBJECTS: usize = 1000;

/// The epoch of a single node without a cluster. It has no lease, and counts as live while no node holds one.
pub const SINGLE_NODE_EPOCH: u64 = 0;

/// A unit of removal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum GcObject {
    /// The link of a manifest in a repository.
    Revision { repository: Name, digest: Digest },
    /// The link of a blob in a repository.
    Layer { repository: Name, digest: Digest },
    /// The bytes of a blob or manifest.
    Data { digest: Digest },
}

/// The coordinator and the current run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectionState {
    /// The coordinator's term; unique.
    term: u64,
    /// The coordinator's lease.
    holder: Option<u64>,
    /// Version of the condemned set.
    version: u64,
    run: Option<CollectionRun>,
}

/// Orders the states of a collection: a later one is greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CollectionStamp {
    pub version: u64,
    /// No run is in progress.
    pub is_over: bool,
    /// The coordinator's term.
    pub term: u64,
}

fn is_live(epoch: u64, nodes: &Nodes) -> bool {
    (epoch == SINGLE_NODE_EPOCH && nodes.is_empty()) || holds_lease(epoch, nodes)
}

fn live(nodes: &Nodes) -> BTreeSet<u64> {
    if nodes.is_empty() {
        return BTreeSet::from([SINGLE_NODE_EPOCH]);
    }
    nodes.values().map(|node| node.epoch).collect()
}

/// Only data can be without a link.
fn data_of(mut objects: Vec<GcObject>) -> Vec<GcObject> {
    objects.retain(|object| matches!(object, GcObject::Data { .. }));
    objects
}

impl CollectionState {
    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    /// The coordinator's lease, in the current term.
    pub fn holder(&self) -> Option<u64> {
        self.holder
    }

    pub fn stamp(&self) -> CollectionStamp {
        CollectionStamp {
            version: self.version,
            is_over: self.run.is_none(),
            term: self.term,
        }
    }

    pub fn run(&self) -> Option<&CollectionRun> {
        self.run.as_ref()
    }

    pub fn list(&self) -> Option<&CondemnedList> {
        self.run()?.list()
    }

    pub(crate) fn set_list(&mut self, list: Option<CondemnedList>) {
        if let Some(run) = &mut self.run {
            run.list = list;
        }
    }

    /// Whether this is the current term, and its coordinator holds its lease.
    pub fn is_led_in(&self, term: u64, nodes: &Nodes) -> bool {
        self.term == term && self.holder.is_some_and(|holder| is_live(holder, nodes))
    }

    pub(crate) fn apply(
        &mut self,
        command: CollectCommand,
        now: Timestamp,
        nodes: &Nodes,
    ) -> CollectOutcome {
        let term = match &command {
            CollectCommand::Condemn { term, .. }
            | CollectCommand::CondemnUnlinked { term, .. }
            | CollectCommand::CondemnList { term, .. }
            | CollectCommand::Reap { term, .. }
            | CollectCommand::ReapListed { term, .. }
            | CollectCommand::ReapUnlinked { term, .. }
            | CollectCommand::Finish { term, .. }
            | CollectCommand::Removed { term, .. } => Some(*term),
            _ => None,
        };
        if term.is_some_and(|term| !self.is_led_in(term, nodes)) {
            return CollectOutcome::Fenced;
        }
        match command {
            CollectCommand::Begin { epoch } => self.begin(epoch, nodes),
            CollectCommand::Condemn {
                after,
                objects,
                wait,
                ..
            } => self.condemn(after, objects, Some(wait), nodes),
            CollectCommand::CondemnUnlinked { after, objects, .. } => {
                self.condemn(after, data_of(objects), None, nodes)
            }
            CollectCommand::Acknowledge {
                epoch,
                version,
                vetoes,
            } => self.acknowledge(epoch, version, &vetoes, now),
            CollectCommand::Rescue { version, objects } => self.rescue(version, &objects),
            CollectCommand::Reap {
                version, objects, ..
            } => self.reap(version, objects, |run| run.is_ripe(now)),
            CollectCommand::CondemnList {
                after, file, wait, ..
            } => self.condemn_list(after, file, wait, nodes),
            CollectCommand::ConfirmList { epoch, digest } => self.confirm_list(epoch, &digest),
            CollectCommand::ReapListed {
                version,
                after,
                objects,
                ..
            } => self.reap_listed(version, after, objects, now),
            CollectCommand::ReapUnlinked {
                version, objects, ..
            } => self.reap(version, data_of(objects), CollectionRun::is_acknowledged),
            CollectCommand::Finish { version, .. } => self.finish(version),
            CollectCommand::Removed {
                version, objects, ..
            } => self.removed(version, &objects),
        }
    }

    /// Follows a change of the node list: an ended lease is not awaited any more. A new node reads the condemned set
    /// before it uses its lease, so it is never awaited.
    pub(crate) fn follow(&mut self, nodes: &Nodes, now: Timestamp) {
        if let Some(run) = &mut self.run {
            if let Some(list) = &mut run.list {
                list.follow(
                    &nodes.values().map(|node| node.epoch).collect(),
                    run.settled.is_some(),
                );
            }
            run.awaited.retain(|epoch| is_live(*epoch, nodes));
            run.settle(now);
        }
    }

    pub(crate) fn jump(&mut self, jump: TimeJump) {
        if let Some(run) = &mut self.run {
            run.settled = run.settled.map(|settled| jump.start(settled));
        }
    }

    fn begin(&mut self, epoch: u64, nodes: &Nodes) -> CollectOutcome {
        if !is_live(epoch, nodes) {
            return CollectOutcome::Fenced;
        }
        if self.holder != Some(epoch) {
            if self.holder.is_some_and(|holder| is_live(holder, nodes)) {
                return CollectOutcome::Busy;
            }
            self.holder = Some(epoch);
            self.term += 1;
        }
        CollectOutcome::Began { term: self.term }
    }

    /// Without a wait, the objects do not delay the others of the run.
    fn condemn(
        &mut self,
        after: u64,
        objects: Vec<GcObject>,
        wait: Option<Duration>,
        nodes: &Nodes,
    ) -> CollectOutcome {
        // One coordinator proposes one command after the other, so this repeats the answer that it missed.
        if self.version == after + 1 {
            return CollectOutcome::Condemned {
                version: self.version,
            };
        }
        if self.version != after {
            return CollectOutcome::Fenced;
        }
        let before = self.run.as_ref().map_or(0, |run| run.condemned.len());
        let is_reaping = self.run.as_ref().is_some_and(|run| !run.reaping.is_empty());
        if is_reaping || objects.len() > MAX_GC_OBJECTS || before + objects.len() > MAX_CONDEMNED {
            return CollectOutcome::TooMany;
        }
        self.version += 1;
        let run = self.run.get_or_insert_with(|| CollectionRun {
            since: after + 1,
            condemned: BTreeSet::new(),
            reaping: BTreeSet::new(),
            awaited: BTreeSet::new(),
            settled: None,
            wait: Duration::ZERO,
            list: None,
        });
        run.condemned.extend(objects);
        run.awaited = live(nodes);
        if let Some(wait) = wait {
            run.wait = run.wait.max(wait);
            run.settled = None;
        }
        CollectOutcome::Condemned {
            version: self.version,
        }
    }

    fn condemn_list(
        &mut self,
        after: u64,
        file: ListFile,
        wait: Duration,
        nodes: &Nodes,
    ) -> CollectOutcome {
        let is_repeated = self.list().is_some_and(|list| list.file == file);
        if !is_repeated {
            if self.run.is_some() || self.version != after {
                return CollectOutcome::Fenced;
            }
            self.condemn(after, Vec::new(), Some(wait), nodes);
            self.set_list(Some(CondemnedList::new(file, live(nodes))));
        }
        CollectOutcome::Condemned {
            version: self.version,
        }
    }

    fn confirm_list(&mut self, epoch: u64, digest: &Digest) -> CollectOutcome {
        let list = self.run.as_mut().and_then(|run| run.list.as_mut());
        let Some(list) = list.filter(|list| list.file.digest == *digest) else {
            return CollectOutcome::Stale;
        };
        list.confirm(epoch);
        CollectOutcome::Acknowledged
    }

    fn acknowledge(
        &mut self,
        epoch: u64,
        version: u64,
        vetoes: &[GcObject],
        now: Timestamp,
    ) -> CollectOutcome {
        let known = self.run.as_mut().filter(|_| self.version == version);
        let Some(run) = known.filter(|run| run.awaits(epoch)) else {
            return CollectOutcome::Stale;
        };
        run.awaited.remove(&epoch);
        if let Some(list) = &mut run.list {
            list.acknowledge(epoch);
        }
        run.rescue(vetoes);
        run.settle(now);
        CollectOutcome::Acknowledged
    }

    fn rescue(&mut self, version: u64, objects: &[GcObject]) -> CollectOutcome {
        let Some(run) = self.run.as_mut().filter(|run| run.since <= version) else {
            return CollectOutcome::Stale;
        };
        let gone: Vec<GcObject> = objects
            .iter()
            .filter(|object| run.reaping.contains(object))
            .cloned()
            .collect();
        if !gone.is_empty() {
            return CollectOutcome::Gone { objects: gone };
        }
        run.rescue(objects);
        CollectOutcome::Rescued
    }

    fn reap(
        &mut self,
        version: u64,
        objects: Vec<GcObject>,
        is_ripe: impl Fn(&CollectionRun) -> bool,
    ) -> CollectOutcome {
        if objects.len() > MAX_GC_OBJECTS {
            return CollectOutcome::TooMany;
        }
        let Some(run) = self.run.as_mut().filter(|_| self.version == version) else {
            return CollectOutcome::Fenced;
        };
        if !is_ripe(run) {
            return CollectOutcome::Early;
        }
        let mut taken = Vec::new();
        for object in objects {
            if run.condemned.remove(&object) {
                run.reaping.insert(object.clone());
            }
            if run.reaping.contains(&object) {
                taken.push(object);
            }
        }
        CollectOutcome::Reaping { objects: taken }
    }

    fn reap_listed(
        &mut self,
        version: u64,
        after: u64,
        mut objects: Vec<GcObject>,
        now: Timestamp,
    ) -> CollectOutcome {
        if objects.len() > MAX_GC_OBJECTS {
            return CollectOutcome::TooMany;
        }
        let Some(run) = self.run.as_mut().filter(|_| self.version == version) else {
            return CollectOutcome::Fenced;
        };
        let is_ripe = run.is_ripe(now);
        let Some(list) = run
            .list
            .as_mut()
            .filter(|list| is_ripe && list.is_known_to_all())
        else {
            return CollectOutcome::Early;
        };

        let is_next = list.reaped == after;
        objects
            .retain(|object| run.reaping.contains(object) || (is_next && !list.is_rescued(object)));
        for object in &objects {
            list.reaped += u64::from(run.reaping.insert(object.clone()));
        }
        CollectOutcome::Reaping { objects }
    }

    fn removed(&mut self, version: u64, objects: &[GcObject]) -> CollectOutcome {
        let Some(run) = self.run.as_mut().filter(|_| self.version == version) else {
            return CollectOutcome::Fenced;
        };
        for object in objects {
            run.reaping.remove(object);
        }
        CollectOutcome::Removed
    }

    fn finish(&mut self, version: u64) -> CollectOutcome {
        if self.version != version {
            return CollectOutcome::Fenced;
        }
        self.run = None;
        CollectOutcome::Finished
    }
}

#[cfg(test)]
mod tests;
