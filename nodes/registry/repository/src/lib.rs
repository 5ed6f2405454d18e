//! Reads a repository from the store. No other crate scans tags or manifests.

mod revisions;
mod tags;

pub use revisions::read_revisions;

pub use tags::{TagEntry, read_tags};
