//! One run of a collection.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::GcObject;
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
}

impl CollectionRun {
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

    pub(super) fn settle(&mut self, now: Timestamp) {
        if self.is_acknowledged() {
            self.settled.get_or_insert(now);
        }
    }
}
