//! The options and the output of a garbage collection, with or without a running registry.

use derive_more::Display;
use roadstead_oci::Digest;
use serde::{Deserialize, Serialize};

use crate::view::{Hold, RepositoryView};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CollectOptions {
    /// Prints the removals without carrying them out.
    pub dry_run: bool,
    /// Removes untagged manifests, too, unless they refer to a manifest that stays, or belong to a mirror.
    pub delete_untagged: bool,
}

/// An event in the output of a collection. Its text is that of the CNCF registry's `garbage-collect`, which scripts
/// read. Repositories are strings, since names may be invalid. Only a running registry says why an object is unneeded.
#[derive(Debug, Clone, PartialEq, Eq, Display, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CollectEvent {
    /// A heading with a repository's name. The manifests below it are printed without a reason.
    Repository(String),
    #[display("{_0}: marking manifest {_1} ")]
    NeededManifest(String, Digest),
    #[display("{_0}: marking blob {_1}")]
    NeededBlob(String, Digest),
    #[display("{}manifest {}", _2.as_ref().map_or_default(|_| format!("{_0}: ")), eligible(_1, _2.as_ref()))]
    UnneededManifest(String, Digest, Option<String>),
    #[display("{_0}: layer link {}", eligible(_1, _2.as_ref()))]
    UnneededLink(String, Digest, Option<String>),
    #[display("blob {}", eligible(_0, _1.as_ref()))]
    UnneededBlob(Digest, Option<String>),
    #[display(
        "\n{needed} blobs marked, {blobs} blobs and {manifests} manifests eligible for deletion"
    )]
    Marked {
        needed: usize,
        blobs: usize,
        manifests: usize,
        /// The size of the blobs, from a running registry.
        #[serde(skip_serializing_if = "Option::is_none")]
        bytes: Option<u64>,
    },
    #[display("waiting {seconds} s; content that clients request in this time stays")]
    Waiting { seconds: u64 },
    #[display("removing {unneeded}; {spared} are needed again")]
    Removing { unneeded: usize, spared: usize },
    #[display("{removed} removed, {bytes} bytes freed")]
    Removed { removed: usize, bytes: u64 },
    #[display(
        "{objects} objects with {bytes} bytes spared: clients uploaded or requested them in the last {seconds} s, and their pushes may be in progress"
    )]
    Spared {
        objects: usize,
        bytes: u64,
        seconds: u64,
    },
    #[display("{_0} bytes of abandoned uploads freed")]
    UploadsEnded(u64),
    /// From a dry run.
    #[display("{_0} bytes of unfinished uploads")]
    UploadsOpen(u64),
    #[display("{} untagged manifests stay", _0.unused + _0.restorable + _0.in_use)]
    Held(HeldManifests),
    #[display("the request is saved; the registry collects in the background")]
    Requested,
}

/// Numbers of manifests without a tag that stay, and that an operator could release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldManifests {
    pub unused: usize,
    pub restorable: usize,
    pub in_use: usize,
}

impl HeldManifests {
    /// Counts these manifests. `holds` has the hold of each manifest in `views`.
    pub fn count(views: &[RepositoryView], holds: &[Vec<Hold>]) -> Self {
        let deleted = |it: &RepositoryView| {
            let undoable = it.roots.undoable.keys();
            undoable.filter(|id| it.implied.all.contains(id)).count()
        };
        let mut held = Self {
            restorable: views.iter().map(deleted).sum(),
            ..Self::default()
        };
        for hold in holds.iter().flatten() {
            match hold {
                Hold::Unused => held.unused += 1,
                Hold::Dated(date) if date.is_in_use() => held.in_use += 1,
                Hold::Dated(_) => held.restorable += 1,
                _ => {}
            }
        }
        held
    }
}

fn eligible(digest: &Digest, reason: Option<&String>) -> String {
    match reason {
        Some(reason) => format!("eligible for deletion: {digest} ({reason})"),
        None => format!("eligible for deletion: {digest}"),
    }
}
