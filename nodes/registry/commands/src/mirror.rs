//! `roadstead mirror`.

pub(crate) mod image_name;
pub(crate) mod platform;

use roadstead_oci::{Digest, Name};
use serde::{Deserialize, Serialize};

use image_name::ImageName;
use platform::WantedPlatform;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub enum MirrorCommand {
    /// The space of each mirror.
    Status,
    /// The cached images: all, those of a repository, or one.
    List {
        image: Option<ImageName>,
    },
    /// Compares tags with the upstream registry now.
    Refresh {
        images: Vec<ImageName>,
    },
    /// Downloads images with their layers.
    Prefetch {
        images: Vec<ImageName>,
        /// Of an index. Empty: the platform of the registry.
        platforms: Vec<WantedPlatform>,
    },
    Pin {
        images: Vec<ImageName>,
    },
    Unpin {
        images: Vec<ImageName>,
    },
    Evict {
        images: Vec<ImageName>,
    },
    /// Hands content over to its mirror that it is not known to have fetched.
    Adopt {
        images: Vec<ImageName>,
    },
    AdoptAll,
}

/// A part of the response to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "reply", rename_all = "snake_case")]
pub enum MirrorReply {
    Mirror(MirrorSpaceStatus),
    Cached(CachedImage),
    /// The command works on this image, which may take long.
    Progress {
        image: ImageName,
        text: String,
    },
    Result(ImageResult),
}

/// The outcome of a command for an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageResult {
    pub image: ImageName,
    pub outcome: ImageOutcome,
    /// A sentence for people.
    pub text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageOutcome {
    Unchanged,
    Updated,
    Prefetched,
    Pinned,
    Unpinned,
    Evicted,
    Adopted,
    Failed,
}

/// The space that a mirror takes, and its traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSpaceStatus {
    /// The path of its repositories; empty for `proxy`.
    pub mirror: String,
    /// The URL of the mirrored registry.
    pub upstream: String,
    pub images: u64,
    pub bytes: u64,
    /// `maxsize`.
    pub limit: Option<u64>,
    /// The sum over all nodes.
    #[serde(default)]
    pub traffic: MirrorTraffic,
    /// Not part of `images` and `bytes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmanaged: Vec<UnmanagedRepository>,
    /// Images and bytes that this process has evicted.
    #[serde(skip)]
    pub evicted_images: u64,
    #[serde(skip)]
    pub evicted_bytes: u64,
}

/// The traffic of a mirror since the start of its processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorTraffic {
    /// Manifests and blobs that clients got from the cache.
    pub hits: u64,
    /// Manifests and blobs that were not cached when a client pulled them.
    pub misses: u64,
    /// The sizes of all hits and misses.
    pub served_bytes: u64,
    /// Bytes received from the upstream registry.
    pub fetched_bytes: u64,
    /// Requests to the upstream registry that failed, hit its rate limit, or whose login it refused.
    pub upstream_errors: u64,
    /// `ratelimit-remaining`, if the upstream registry sends it.
    pub pulls_remaining: Option<u64>,
    /// The time of the last change of `pulls_remaining`, in milliseconds since 1970.
    pub pulls_remaining_at: u64,
}

impl MirrorTraffic {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The traffic of two nodes. They share one rate limit, so the newer value counts.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        let newer = std::cmp::max_by_key(self, other, |it| it.pulls_remaining_at);
        Self {
            hits: self.hits.saturating_add(other.hits),
            misses: self.misses.saturating_add(other.misses),
            served_bytes: self.served_bytes.saturating_add(other.served_bytes),
            fetched_bytes: self.fetched_bytes.saturating_add(other.fetched_bytes),
            upstream_errors: self.upstream_errors.saturating_add(other.upstream_errors),
            ..newer
        }
    }
}

/// A repository below a mirror with content that no mirror is known to have fetched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnmanagedRepository {
    pub repository: Name,
    /// 0 if it has only layers of that kind.
    pub images: u64,
}

/// An image that a mirror keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedImage {
    pub image: ImageName,
    /// `None` for a pinned image that is not stored.
    pub digest: Option<Digest>,
    /// With the layers that it shares with others.
    pub bytes: u64,
    pub unused_seconds: Option<u64>,
    pub pinned: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<WaitingImage>,
}

impl CachedImage {
    /// A pinned image that is not among the cached ones, so its size and last use are unknown.
    pub fn of_pin(image: ImageName, digest: Option<Digest>) -> Self {
        Self {
            image,
            digest,
            bytes: 0,
            unused_seconds: None,
            pinned: true,
            waiting: None,
        }
    }
}

/// The image that a cached tag gets when the mirror's `delay` is over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingImage {
    pub digest: Digest,
    pub seconds_left: u64,
}
