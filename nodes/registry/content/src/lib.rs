//! Blobs, manifests, tags and uploads over a storage driver and the metadata service. Knows nothing of HTTP routes,
//! mirrored registries or jobs.
//!
//! [`Content`] has one of each service. All of them read and write through a [`Backend`].

mod abandoned_requests;
mod accounting;
mod backend;
mod blobs;
mod blocklist;
mod cache_invalidation;
mod changes;
pub mod client;
mod collection_tracker;
mod content;
pub mod fetched;
mod in_flight;
mod interrupted_changes;
mod interruptions;
mod keys;
mod maintenance;
mod manifests;
mod receive;
mod referrers;
mod stripes;
mod tags;
mod upload_token;
mod uploads;
mod whole_images;
mod withheld;

pub use abandoned_requests::{may_be_abandoned, refuse_abandoned};
pub use backend::gc_guard::{GcGuard, blob_objects, manifest_objects, object_digest};
pub use backend::links::{exists, link_digest};
pub use backend::open::{BackendParts, BackendRole};
pub use backend::{Backend, Caches, ContentRules, NodeHealth};
pub use blobs::{Blobs, FoundBlob};
pub use blocklist::Blocklist;
pub use changes::{
    ChangeListener, ChangeListeners, ContentChange, HistoryTurn, OPERATOR, Origin, TagUpdate,
};
pub use collection_tracker::{CollectionTracker, CollectionView, ObjectList};
pub use content::Content;
pub use in_flight::{InFlightGuard, InFlightRequests, UploadActivity};
pub use interrupted_changes::InterruptedChanges;
pub use keys::SigningKeys;
pub use maintenance::{Maintenance, Reclaimed};
pub use manifests::push::rules::{PushRules, References};
pub use manifests::push::{ManifestPush, PushedManifest};
pub use manifests::restore::{FormerManifests, ImageRestorer};
pub use manifests::{ManifestBody, Manifests, StoredManifest};
pub use receive::{ChunkObserver, hash, stage_up_to};
pub use referrers::{Referrers, ReferrersQuery, RepositorySubjects};
pub use roadstead_images::RegistryError;
pub use roadstead_journal::{Cause, LinkChange};
pub use roadstead_redirects::Download;
pub use roadstead_repository::{ManifestKey, UnsavedPulls};
pub use roadstead_verify::DamageRecords;
pub use roadstead_webhooks::Actor;
pub use tags::Tags;
pub use tags::editor::TagEditor;
pub use tags::immutable::Immutability;
pub use tags::moves::TagMoves;
pub use tags::removal_fence::RemovalFence;
pub use tags::repetitions::RepeatedChange;
pub use tags::writer::TagEdit;
pub use upload_token::UploadState;
pub use uploads::session::{ResumePoint, UploadSession};
pub use uploads::{AppendedChunk, BlobObserver, Chunk, Uploads};
pub use whole_images::{Completeness, StoredPlatform, WholeImages};
pub use withheld::WithheldBlobs;
