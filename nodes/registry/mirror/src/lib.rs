//! The pull-through cache: images of other registries, which are fetched when a client first asks for them, and kept.
//!
//! [`Mirrors`] serves pulls, [`Evictor`] removes cached content, and [`MirrorAdmin`] carries out the commands of operators.
//! Replication gets its blobs by [`Downloads`], too.

mod admin;
mod error;
mod eviction;
mod platform;
mod pull;
mod remote_walk;
mod stored_images;
mod traffic;
mod waiting;

pub use admin::MirrorAdmin;
pub use error::{MirrorError, OperatorError};
pub use eviction::pass::EvictionPass;
pub use eviction::schedule::EvictionSchedule;
pub use eviction::unmanaged::read_unmanaged;
pub use eviction::{Evictor, evicted_data, read_mirror_space};
pub use pull::{
    BlobSource, DownloadEvent, Downloads, FETCHED_MANIFEST, MirroredRepository, Mirrors,
    RemoteBlobs, RepositoryRoute, RequestedContent, Upstreams, merged_referrers,
};
pub use remote_walk::{ImageTooLarge, RemoteWalk, WalkStep};
pub use roadstead_upstream::{PullError, basic_login, docker_login};
