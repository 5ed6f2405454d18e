//! The commands for imports, mirrors and replication, and their replies. Without I/O.
//!
//! The features carry them out, and `admin` carries them there, so neither depends on the other. They travel as JSON between
//! processes of different releases: add variants and fields, and change none.

mod import;
mod mirror;
mod replication;

pub use import::{ImageReply, ImageStatus, ImportBatch};
pub use mirror::image_name::{ImageName, ImageNameError};
pub use mirror::platform::{ImagePlatform, PlatformError, WantedPlatform};
pub use mirror::{
    CachedImage, ImageOutcome, ImageResult, MirrorCommand, MirrorReply, MirrorSpaceStatus,
    MirrorTraffic, UnmanagedRepository, WaitingImage,
};
pub use replication::{Request, RequestOutcome};
