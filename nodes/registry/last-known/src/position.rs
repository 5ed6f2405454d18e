//! How far the notes of a node reflect the deletions and collections of its cluster.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The state of the metadata service that the notes reflect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterPosition {
    /// The version of the announced deletions.
    pub(crate) deletions: Option<u64>,
    /// The version of the condemned objects.
    pub(crate) collection: u64,
    /// A node of an early release deletes without an announcement.
    pub(crate) has_silent_node: bool,
    /// The lease under which the cache has reported all condemned objects up to that version.
    #[serde(skip)]
    pub(crate) epoch: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct ClusterFollower {
    /// Locked before the notes.
    pub(crate) position: Mutex<ClusterPosition>,
    /// Locked during a catch-up, which all waiting pulls share. Contains the beginning and outcome of the last one.
    pub(crate) caught_up: tokio::sync::Mutex<Option<(Instant, bool)>>,
}
