//! The registry: the HTTP API over a storage driver and the metadata service.
//!
//! [`http`] parses requests, calls a service of the [`Registry`] and writes the response. The services, such as uploads
//! and manifests, know nothing of HTTP.

mod abandoned_requests;
mod access_tokens;
mod backend;
mod blobs;
mod browse;
mod cache_invalidation;
mod catalog;
mod client;
mod collect;
mod content;
mod damage;
mod ended_sessions;
mod error;
pub mod health;
pub mod http;
mod keys;
mod link;
mod logins;
mod maintenance;
mod manifests;
mod memory_budget;
mod mirror;
mod mirror_scope;
mod missing;
mod own_files;
mod pauses;
mod receive;
mod referrers;
mod registry;
mod removal;
mod repair;
mod retention;
mod tags;
mod token;
mod uploads;
mod usage;
mod usage_report;
mod verification;

pub use access_tokens::{
    AccessTokenAdmin, AccessTokenCache, AccessTokenError, AccessTokenLog, CreatedAccessToken,
    NewAccessToken, RevokedAccessToken, TokenFiles, TokenList,
};
pub use backend::Backend;
pub use collect::{
    CollectObservers, Collector, DONE, FAILED, GcCommand, GcRequest, StoreRequest,
    StoreRequestError, cancel_collection,
};
pub use ended_sessions::EndedSessions;
pub use error::RegistryError;
pub use keys::SigningKeys;
pub use maintenance::{Maintenance, Reclaimed, first_purge};
pub use mirror::eviction::requested::CachedImage;
pub use mirror::eviction::unmanaged::{UnmanagedRepository, read_unmanaged};
pub use mirror::eviction::{MirrorSpaceStatus, read_mirror_space};
pub use mirror::operator::{
    ImageOutcome, ImageResult, MirrorAdmin, MirrorCommand, MirrorReply, MirrorRequestError,
    MirrorStoreRequest, PlatformError, WantedPlatform,
};
pub use mirror::traffic::MirrorTraffic;
pub use missing::Missing;
pub use repair::Repairer;
pub use retention::UntaggedDecision;
pub use retention::{
    ImageReference, InvalidRetentionCommand, RepositoryDecisions, RepositoryWalk, Retention,
    RetentionCommand, RetentionFingerprint, RetentionPlanner, TagSelection, retention_differences,
};
pub(crate) use roadstead_http_server::body;
pub use roadstead_http_server::body::{Body, BodyError};
pub use usage::{
    QuotaStatus, UntaggedBytes, UntaggedImage, UntaggedReport, UntaggedState, UsageCounter,
};

pub use content::Content;
pub use logins::Logins;
pub use mirror::image_name::{ImageName, ImageNameError};
pub use mirror::{Mirrors, Upstreams};
pub use mirror_scope::mirror_scope;
pub use registry::Registry;
pub use usage_report::{QuotaRefusal, SpaceUsage, UsageReport};
pub use verification::Verification;
