//! Last-known content: what a server in front of a bucket may still serve while the bucket fails.
//!
//! Pulls and pushes record the links that the store has confirmed, and background tasks keep the entries true. The bytes come
//! from the manifest cache and the disk cache. `DESIGN.md` has the reasons.

mod changes;
mod cluster;
mod file;
mod flapping;
mod graph;
mod last_known;
mod link;
mod moves;
mod pinned;
mod pins;
mod position;
mod recheck;
mod saver;
mod saving;
mod state;
mod table;
mod work_set;

pub use last_known::{LastKnown, Stale};
pub use saver::{StartListing, StartListings};
pub use saving::discard_saved_links;
pub use table::ReadStamp;
