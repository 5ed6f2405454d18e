//! The pull-through cache: images of other registries, which are fetched when a client first asks for them, and kept.
//!
//! [`Mirrors`] serves pulls, [`Eviction`] decides what to remove, and [`MirrorAdmin`] carries out the commands of operators.

mod admin;
mod error;
mod eviction;
mod image_name;
mod last_pulls;
mod node_files;
mod pull;
mod traffic;

pub use admin::{
    ImageOutcome, ImageResult, MirrorAdmin, MirrorCommand, MirrorReply, MirrorRequestError,
    MirrorStoreRequest, PlatformError, WantedPlatform,
};
pub use error::MirrorError;
pub use eviction::pins::PinnedImages;
pub use eviction::plan::CachedAmount;
pub use eviction::requested::{CachedImage, ReadRepositories, TaggedImages};
pub use eviction::schedule::{EvictionPass, EvictionSchedule, SpaceChange};
pub use eviction::unmanaged::{MirrorContent, UnmanagedRepository, read_unmanaged};
pub use eviction::{
    EvictedRepository, Eviction, EvictionPlan, Evictor, MirrorSpaceStatus, evicted_data,
    read_mirror_space,
};
pub use image_name::{ImageName, ImageNameError};
pub use last_pulls::MirrorUsage;
pub use last_pulls::last_uses::{LastUses, UseKey};
pub use pull::{Mirror, MirroredRepository, Mirrors, RepositoryRoute, RequestedContent, Upstreams};
pub use roadstead_upstream::PullError;
pub use traffic::{MirrorTraffic, TrafficAccount};
