//! Last-known content: what a server in front of a bucket may still serve while the bucket fails.
//!
//! Pulls and pushes note the links that the store has confirmed, and background tasks keep the notes true. The bytes come
//! from the manifest cache and the disk cache. `DESIGN.md` has the reasons.

mod changes;
mod cluster;
mod file;
mod graph;
mod keeper;
mod last_known;
mod link;
mod moves;
mod notebook;
mod pinned;
mod pins;
mod position;
mod recheck;
mod relapses;
mod saver;
mod saving;
mod work_set;

pub use last_known::{LastKnown, NoteTicket, Stale};
pub use saver::{StartListing, StartListings};
pub use saving::discard_notes;
