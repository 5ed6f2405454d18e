//! Blobs, manifests, tags and uploads over a storage driver and the metadata service. Knows nothing of HTTP routes,
//! mirrored registries or jobs.
//!
//! [`Content`] has one of each service. All of them read and write through a [`Backend`].

mod abandoned_requests;
mod backend;
mod blobs;
mod blocklist;
mod cache_invalidation;
mod catalog;
mod changes;
pub mod client;
mod collection_tracker;
mod content;
mod error;
pub mod fetched;
mod images;
mod in_flight;
mod journal;
mod keys;
mod maintenance;
mod manifest_reader;
mod manifests;
mod memory_budget;
mod mirror_scope;
mod missing;
mod pauses;
mod pull_recorder;
mod receive;
mod reference_uploads;
mod referrers;
mod stripes;
mod tags;
mod upload_token;
mod uploads;
mod usage;
mod usage_report;
mod write_refusals;

pub use abandoned_requests::refuse_abandoned;
pub use backend::Backend;
pub use backend::gc_guard::{GcGuard, blob_objects, manifest_objects, object_digest};
pub use backend::links::{exists, link_digest};
pub use blobs::{Blobs, FoundBlob};
pub use blocklist::Blocklist;
pub use catalog::{Catalog, RepositoryFilter, RepositoryNames};
pub use changes::{
    Cause, ChangeListener, ChangeListeners, ContentChange, LinkChange, OPERATOR, Origin, TagUpdate,
};
pub use collection_tracker::{CollectionTracker, CollectionView, ObjectList};
pub use content::Content;
pub use error::{BlockedContent, RegistryError};
pub use images::{ImageReader, RepositoryImages, UntaggedImage};
pub use in_flight::{InFlightGuard, InFlightRequests, UploadActivity};
pub use journal::activity::{Activity, ActivityWatch};
pub use journal::batches::{Batch, PendingAction, PendingChange, PendingEdit, changes_in};
pub use journal::entry::JournalEntry;
pub use journal::history::History;
pub use journal::listing::JournalListing;
pub use journal::page::{HistoryPage, HistoryQuery};
pub use journal::rows::{Fate, HistoryRow, short_digest};
pub use journal::{Journal, now as journal_time};
pub use keys::SigningKeys;
pub use maintenance::{Maintenance, Reclaimed};
pub use manifest_reader::{ManifestContent, ManifestReader};
pub use manifests::push::{ManifestPush, PushedManifest};
pub use manifests::restore::{FormerManifests, ImageRestorer};
pub use manifests::{ManifestBody, Manifests, StoredManifest};
pub use memory_budget::{MemoryBudget, MemoryPermit, SMALL, Slots};
pub use mirror_scope::{hold_periods, mirror_scope};
pub use missing::Missing;
pub use pull_recorder::PullRecorder;
pub use receive::{ChunkObserver, hash, stage_up_to};
pub use reference_uploads::unfinished_bytes;
pub use referrers::{Referrers, ReferrersQuery, RepositorySubjects};
pub use roadstead_repository::{ManifestKey, UnsavedPulls};
pub use roadstead_verify::DamageRecords;
pub use roadstead_webhooks::Actor;
pub use tags::moves::TagMoves;
pub use tags::writer::{TagEdit, TagEditor};
pub use tags::{Page, Tags};
pub use upload_token::UploadState;
pub use uploads::session::{ResumePoint, UploadSession};
pub use uploads::{AppendedChunk, BlobObserver, Chunk, Uploads};
pub use usage::quotas::{Quotas, SpaceReservation};
pub use usage::{FreedBytes, HeldBytes, QuotaStatus, SpaceReport, UsageCounter};
pub use usage_report::{ContentId, ContentSizes, QuotaRefusal, SpaceUsage, UsageReport};
pub use write_refusals::{PushRefusal, WriteRefusals};
