//! A cache of blob and manifest descriptors, of the bytes of manifests, and of hot tags.
//!
//! It has two tiers: the memory of this process, and Redis with the keys of the CNCF registry, for sizes. A failure of the cache
//! never fails a request, and the cache never reports deleted content: `DESIGN.md` has the reasons.

mod bounded_lru;
mod cache;
mod content;
mod memory;
mod options;
mod redis;

pub use self::redis::RedisTrial;
pub use cache::{Cache, CacheRemoval};
pub use content::{CacheKey, CachedDescriptor, ContentKind, Dropped, TagChange, TypedManifest};
pub use memory::{ReadGeneration, Stats};
pub use options::{
    CacheOptions, Descriptors, LeaseOptions, RedisOptions, RedisTimeLimits, TlsPem, TrustedWhile,
};
