//! One run of a collection.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{CondemnedList, GcObject};
use crate::time::Timestamp;

/// One run: the condemned objects and their progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectionRun {
    /// The version in which it began.
    pub(super) since: u64,
    pub(super) condemned: BTreeSet<GcObject>,
    pub(super) reaping: BTreeSet<GcObject>,
    /// Leases whose nodes have not acknowledged.
    pub(super) awaited: BTreeSet<u64>,
    /// When the last awaited node acknowledged or lost its lease. Data without a link does not change it.
    pub(super) settled: Option<Timestamp>,
    /// Time between that and the first removal: the push window, or the grace period if that is longer.
    pub(super) wait: Duration,
    /// Encoded after the whole state, since the encoding of this struct is frozen.
    #[serde(skip)]
    pub(super) list: Option<CondemnedList>,
}

impl CollectionRun {
    pub fn list(&self) -> Option<&CondemnedList> {
        self.list.as_ref()
    }

    /// The number of objects whose removal has not begun. For a list, it includes the rescued ones.
    pub fn backlog(&self) -> usize {
        let listed = self
            .list()
            .map_or(0, |list| list.file.objects.saturating_sub(list.reaped));
        self.condemned
            .len()
            .saturating_add(usize::try_from(listed).unwrap_or(usize::MAX))
    }

    /// The objects that were condemned by name, and not by a [list](Self::list).
    pub fn condemned(&self) -> &BTreeSet<GcObject> {
        &self.condemned
    }

    pub fn reaping(&self) -> &BTreeSet<GcObject> {
        &self.reaping
    }

    /// Leases whose nodes have not acknowledged.
    pub fn awaited(&self) -> &BTreeSet<u64> {
        &self.awaited
    }

    pub fn wait(&self) -> Duration {
        self.wait
    }

    pub fn awaits(&self, epoch: u64) -> bool {
        self.awaited.contains(&epoch)
    }

    /// Whether every node knows all condemned objects. The mark before the removal begins after that.
    pub fn is_acknowledged(&self) -> bool {
        self.awaited.is_empty()
    }

    /// When objects may be reaped, once every node has acknowledged. The second mark begins after that.
    pub fn reap_after(&self) -> Option<Timestamp> {
        let settled = self.settled.filter(|_| self.is_acknowledged());
        settled.map(|settled| settled.plus(self.wait))
    }

    pub(super) fn rescue(&mut self, objects: &[GcObject]) {
        for object in objects {
            self.condemned.remove(object);
        }
        if let Some(list) = &mut self.list {
            list.rescue(objects);
        }
    }

    pub(super) fn is_ripe(&self, now: Timestamp) -> bool {
        self.reap_after().is_some_and(|ripe| ripe <= now)
    }

    pub(super) fn settle(&mut self, now: Timestamp) {
        if self.is_acknowledged() {
            self.settled.get_or_insert(now);
        }
    }
}
