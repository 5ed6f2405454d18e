//! Reads a repository from the store. No other crate scans tags or manifests.

mod revisions;
mod tags;

pub use revisions::{last_change, list_revisions, read_revisions, revisions_like};

pub use tags::{TagEntry, list_tags, read_tags, tag_names, tag_names_of_each};
