//! The traffic of each mirror, for metrics and for the status of a registry or a cluster.

use parking_lot::{Mutex, MutexGuard};
use roadstead_commands::MirrorTraffic;

/// The traffic of a mirror at this node, and the last reports of the other nodes.
#[derive(Debug, Default)]
pub(crate) struct TrafficAccount {
    own: Mutex<MirrorTraffic>,
    others: Mutex<MirrorTraffic>,
}

impl TrafficAccount {
    pub(crate) fn own(&self) -> MutexGuard<'_, MirrorTraffic> {
        self.own.lock()
    }

    /// Replaces the reports of all other nodes.
    pub(crate) fn merge_reports(&self, reports: impl Iterator<Item = MirrorTraffic>) {
        *self.others.lock() = reports.fold(MirrorTraffic::default(), MirrorTraffic::with);
    }

    pub(crate) fn total(&self) -> MirrorTraffic {
        let others = *self.others.lock();
        others.with(*self.own())
    }
}
