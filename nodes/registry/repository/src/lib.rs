//! Reads repositories from the store, and decides which manifests stay. No other crate scans tags or manifests.

mod blobs;
mod collect_events;
mod dates;
mod digest_ids;
mod fetched;
mod graph;
mod hold_period;
mod holdings;
mod holds;
mod image_state;
mod implied;
mod inventory;
pub mod links;
mod listing;
pub mod manifests;
mod migrate;
mod mirrored;
mod node_files;
mod notes;
mod present;
mod pull_times;
mod records;
mod references;
mod refusal;
mod revisions;
mod settings;
pub mod small_files;
mod store_clock;
mod store_copy;
mod stored;
mod tag_history;
mod tags;
mod undo_periods;
mod unsaved_pulls;
mod untagged_pulls;
mod view;
pub mod walk;

pub use blobs::BlobDirectory;
pub use collect_events::{CollectEvent, CollectOptions, HeldManifests};
pub use dates::{DatedEvent, ImageEvent, KeptUntil};
pub use digest_ids::{DigestId, DigestIds, DigestSet};
pub use fetched::FetchRecord;
pub use graph::ManifestGraph;
pub use hold_period::{HoldPeriod, HoldPeriods};
pub use holdings::{MirrorHoldings, UnmanagedContent};
pub use holds::{Depth, MarkRules, holds, manifests_to_delete, restorable_indexes};
pub use image_state::{ImageState, UntaggedCleanup};
pub use implied::halves;
pub use inventory::Inventory;
pub use migrate::{ConvertedNotes, NoteFiles, migrate};
pub use mirrored::{CachedContent, CachedLink, CachedManifest, CachedRepository, MirrorScope};
pub use node_files::{Departed, NodeFiles};
pub use notes::{ImageNote, NoteKind};
pub use present::PresentManifests;
pub use pull_times::{
    ManifestKey, ManifestUse, PullFiles, PullFormat, PullTimes, has_had_retention,
};
pub use records::{HoldRecords, JournalFacts, RecordedEvent, RecordedTag, UnsavedUse};
pub use references::ManifestRefs;
pub use refusal::{CollectError, CollectRefusal, DamagedEntry};
pub use revisions::{
    has_at_least, last_change, layer_digests, list_revisions, read_revisions, revision_times,
    revisions_like,
};
pub use settings::{hold_periods, mirror_scope};
pub use store_clock::store_time;
pub use store_copy::StoreCopy;
pub use stored::StoredRepository;
pub use tag_history::{keep_moved_since, read_index};
pub use tags::{TagEntry, list_tags, read_tags, tag_names, tag_names_of_each};
pub use undo_periods::{UndoPeriod, UndoPeriods};
pub use unsaved_pulls::UnsavedPulls;
pub use untagged_pulls::TaggedPeriod;
pub use view::{Hold, ImpliedManifests, RepositoryView, Revision, Roots};
