//! Commands of a garbage collection, and their outcomes.

use std::time::Duration;

use roadstead_oci::Digest;
use serde::{Deserialize, Serialize};

use super::{GcObject, ListFile};

/// Terms and versions only grow. A command that names an earlier one has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CollectCommand {
    /// Makes the node with this lease the coordinator, if the former one has lost its lease.
    Begin { epoch: u64 },
    /// Condemns objects that are unmarked and old enough. `after` is the previous version; further commands add to the
    /// run.
    Condemn {
        term: u64,
        after: u64,
        objects: Vec<GcObject>,
        wait: Duration,
    },
    /// The node with this lease knows the condemned objects, and vetoes those that its requests in flight name.
    Acknowledge {
        epoch: u64,
        version: u64,
        vetoes: Vec<GcObject>,
    },
    /// A node that knew this version needs these objects.
    Rescue {
        version: u64,
        objects: Vec<GcObject>,
    },
    /// Removes these objects, found unmarked again after the run was settled, except those rescued meanwhile.
    Reap {
        term: u64,
        version: u64,
        objects: Vec<GcObject>,
    },
    /// Ends the run: all reaped objects are gone, and the other condemned ones stay.
    Finish { term: u64, version: u64 },
    /// These reaped objects are gone, and may be pushed again while others are being removed.
    Removed {
        term: u64,
        version: u64,
        objects: Vec<GcObject>,
    },
    /// Condemns data to which no link leads, without delaying the other objects of the run. Links are ignored.
    CondemnUnlinked {
        term: u64,
        after: u64,
        objects: Vec<GcObject>,
    },
    /// Removes data to which no link led after every node had acknowledged, except what was rescued meanwhile.
    ReapUnlinked {
        term: u64,
        version: u64,
        objects: Vec<GcObject>,
    },
    /// Begins a run with the objects in a file of the storage.
    CondemnList {
        term: u64,
        after: u64,
        file: ListFile,
        wait: Duration,
    },
    /// The node with this lease has read the file: before it acknowledges the run, or before it uses a new lease.
    ConfirmList { epoch: u64, digest: Digest },
    /// As `Reap`, for objects that the coordinator has found in the file.
    ReapListed {
        term: u64,
        version: u64,
        /// The number of objects that were reaped before. With it, a late repetition takes no object again.
        after: u64,
        objects: Vec<GcObject>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CollectOutcome {
    Began {
        term: u64,
    },
    /// Another node is the coordinator, and holds its lease.
    Busy,
    /// The lease or the term has ended, or the run has a later version.
    Fenced,
    /// More than [`MAX_GC_OBJECTS`](super::MAX_GC_OBJECTS) in a command, or [`MAX_CONDEMNED`](super::MAX_CONDEMNED) in all; or reaping has begun.
    TooMany,
    Condemned {
        version: u64,
    },
    Acknowledged,
    Rescued,
    /// These objects are being removed: they do not exist, and can be pushed again afterwards.
    Gone {
        objects: Vec<GcObject>,
    },
    /// The run that the caller knew is over: it has to read the state again.
    Stale,
    /// A node has not acknowledged or may not know the list, or the wait is not over.
    Early,
    /// The coordinator is to remove these objects from the store.
    Reaping {
        objects: Vec<GcObject>,
    },
    Finished,
    Removed,
}

impl CollectCommand {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Begin { .. } => "begin_collection",
            Self::Condemn { .. } => "condemn",
            Self::Acknowledge { .. } => "acknowledge",
            Self::Rescue { .. } => "rescue",
            Self::Reap { .. } => "reap",
            Self::Finish { .. } => "finish_collection",
            Self::Removed { .. } => "removed",
            Self::CondemnUnlinked { .. } => "condemn_unlinked",
            Self::ReapUnlinked { .. } => "reap_unlinked",
            Self::CondemnList { .. } => "condemn_list",
            Self::ConfirmList { .. } => "confirm_list",
            Self::ReapListed { .. } => "reap_listed",
        }
    }
}

impl CollectOutcome {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Began { .. } => "began",
            Self::Busy => "busy",
            Self::Fenced => "fenced",
            Self::TooMany => "too_many",
            Self::Condemned { .. } => "condemned",
            Self::Acknowledged => "acknowledged",
            Self::Rescued => "rescued",
            Self::Gone { .. } => "gone",
            Self::Stale => "stale",
            Self::Early => "early",
            Self::Reaping { .. } => "reaping",
            Self::Finished => "finished",
            Self::Removed => "removed",
        }
    }
}
