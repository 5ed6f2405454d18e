//! Reads a repository from the store. No other crate scans tags or manifests.

pub mod blobs;
mod digest_ids;
mod fetched;
mod holdings;
mod implied;
mod in_use;
mod inventory;
pub mod links;
mod manifests;
mod mirrored;
mod node_files;
mod present;
mod pull_times;
mod reachable;
mod references;
mod refusal;
mod removed_tags;
mod revisions;
mod store_copy;
mod stored;
mod tags;
pub mod walk;

pub use blobs::BlobDirectory;
pub use digest_ids::{DigestId, DigestIds, DigestSet};
pub use fetched::FetchRecord;
pub use holdings::{MirrorHoldings, UnmanagedContent};
pub use implied::halves;
pub use inventory::{Inventory, Scope, revision_link};
pub use mirrored::{CachedContent, CachedLink, CachedManifest, CachedRepository, MirrorScope};
pub use node_files::{Departed, NodeFiles};
pub use present::PresentManifests;
pub use pull_times::{ManifestKey, ManifestUse, PullFormat, PullTimes};
pub use reachable::{
    Depth, ImpliedManifests, MarkRules, Repository, Revision, UnreadableEntry, kept_manifests,
};
pub use references::ManifestRefs;
pub use refusal::{CollectError, CollectRefusal, DamagedEntry};
pub use removed_tags::{
    RemovedTag, RemovedTagList, are_listed, record_removed_tags, removed_tags, store_time,
};
pub use revisions::{last_change, list_revisions, read_revisions, revisions_like};
pub use store_copy::StoreCopy;
pub use stored::{StoredLink, StoredRepository};
pub use tags::{TagEntry, list_tags, read_tags, tag_names, tag_names_of_each};
