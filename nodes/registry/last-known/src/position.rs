//! How far the entries of a node reflect the deletions, collections and moved tags of its cluster.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The state of the metadata service that the entries reflect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterPosition {
    /// The version of the announced deletions.
    pub(crate) deletions: Option<u64>,
    /// The version of the condemned objects.
    pub(crate) collection: u64,
    /// A node of an early release deletes without an announcement.
    pub(crate) has_silent_node: bool,
    /// The term, the leader and the number in the relay of tags.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tags: Option<(u64, u64, u64)>,
    /// The node has stopped while its store worked, and has not read the relay since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_down: bool,
    /// The lease under which the cache has reported all condemned objects up to that version.
    #[serde(skip)]
    pub(crate) epoch: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct ClusterFollower {
    /// Locked before the entries.
    pub(crate) position: Mutex<ClusterPosition>,
    /// Locked during a catch-up, which all waiting pulls share. Contains the beginning and outcome of the last one.
    pub(crate) caught_up: tokio::sync::Mutex<Option<(Instant, bool)>>,
}
