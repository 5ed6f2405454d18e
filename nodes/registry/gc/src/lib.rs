//! Garbage collection: finds and removes the manifests, links and blobs that nothing references.
//!
//! - [`mark()`] finds them while clients push, run after run; [`remove_objects`] removes them.
//! - The [`Coordinator`] at the leading node agrees on each removal with the [`Collector`] of every node.
//! - [`collect`] finds and removes at once, for a store that no registry serves.
//!
//! `roadstead_repository` reads the store and decides which manifests stay.

mod emptied;
mod extent;
mod mark;
mod notes;
mod offline;
mod online;
mod plan;
mod remove;

pub use extent::{MarkExtent, ObjectFilter, object_key};
pub use mark::mark;
pub use offline::{CollectSummary, carry_out_offline, collect};
pub use online::{Collector, Coordinator, carry_out, end_abandoned_uploads, open_uploads};
pub use plan::{GarbageReason, MarkPolicy, MarkResult, UnneededObject};
pub use remove::{TagIndexEntries, remove_objects};

#[cfg(test)]
mod tests;
