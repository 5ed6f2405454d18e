//! Evicts the content of mirrors: what was not used for `ttl`, and above `maxsize` what no client has pulled, and then the least
//! recently used images.
//!
//! ```text
//! read the mirrors ──▶ decide ──▶ list the data ──▶ remove the links ──▶ remove the data ──▶ remove the list
//! ```
//! The node that leads the garbage collection evicts ([`pass`]). Links go through the announced removals of the API. The
//! collection then removes the data to which no link leads, without its grace period. After a crash, the next node
//! finds that data in the list.

pub mod evicted_data;
mod image_graph;
mod mirror_cache;
pub(crate) mod pass;
pub(crate) mod pins;
mod plan;
mod removal;
pub(crate) mod requested;
pub(crate) mod schedule;
mod scheduler_state;
mod shared_space;
mod space;
mod takeover;
pub(crate) mod unmanaged;
pub(crate) mod withdrawn_tags;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use roadstead_commands::MirrorSpaceStatus;
use roadstead_config::{Config, DriverKind};
use roadstead_content::{BlobObserver, Content};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_pulls::PullRecorder;
use roadstead_repository::{MirrorScope, PullFormat, mirror_scope};
use roadstead_util::Clock;
use tokio_util::sync::CancellationToken;

use mirror_cache::MirrorCache;
pub(crate) use plan::CachedAmount;
pub use shared_space::read_mirror_space;
use space::SpareRoom;
use takeover::CncfSchedule;

/// Records pulls from mirrors, and evicts their content. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Evictor {
    pub content: Arc<Content>,
    pub(crate) caches: Arc<MirrorCaches>,
    pub(crate) pulls: Arc<PullRecorder>,
    /// Evicted data that a full store could not list. After a restart, a collection removes it.
    pub unlisted: Arc<parking_lot::Mutex<Vec<Digest>>>,
}

impl Evictor {
    /// Call it once for the content.
    pub(crate) fn new(content: &Arc<Content>, clock: Clock) -> Self {
        let store = Arc::clone(&content.backend.store);
        let caches = Arc::new(MirrorCaches::new(
            &content.backend.config,
            Clock::clone(&clock),
        ));
        content.uploads.observe(Arc::<MirrorCaches>::clone(&caches));
        Self {
            content: Arc::clone(content),
            caches,
            unlisted: Arc::default(),
            pulls: Arc::new(PullRecorder::new(store, PullFormat::Mirror, clock)),
        }
    }

    /// Whether there are mirrors that may be changed. Their content is counted also if they keep all of it.
    pub fn is_enabled(&self) -> bool {
        !self.caches.is_read_only && !self.caches.mirrors.is_empty()
    }

    /// The repositories of all mirrors.
    pub fn repositories(&self) -> &MirrorScope {
        &self.caches.repositories
    }

    /// A directory keeps the empty directories of repositories, and listing it costs no money.
    pub fn is_directory(&self) -> bool {
        let driver = &self.content.backend.config.storage.driver;
        matches!(driver, DriverKind::Filesystem { .. })
    }

    /// Counts a pull of a manifest or a layer from a mirror.
    pub fn record_pull(&self, repository: &Name, digest: &Digest) {
        if self.is_enabled() {
            self.pulls.record_mirrored(repository, digest);
        }
    }

    /// Whether a mirror may store another blob of this size. While it may not, blobs are only passed on to clients.
    pub fn has_room(&self, repository: &Name, bytes: u64) -> bool {
        let mirror = self.caches.mirror(repository);
        mirror.is_none_or(|mirror| mirror.space.has_room(bytes))
    }

    /// Room for content that no client has asked for. `None` if that would displace other content.
    pub(crate) fn reserve_spare_room(&self, repository: &Name, bytes: u64) -> Option<SpareRoom> {
        self.caches.mirror(repository)?.space.reserve(bytes)
    }

    /// Saves this node's pulls, and exchanges the sizes of the mirrors with other nodes, until cancelled.
    pub async fn keep_reporting(&self, cancelled: &CancellationToken) {
        if self.is_enabled() {
            tokio::join!(
                self.pulls.keep_saving(cancelled),
                self.share_space(cancelled)
            );
        }
    }
}

/// The cached content of this registry's mirrors.
#[derive(Debug)]
pub(crate) struct MirrorCaches {
    pub(crate) clock: Clock,
    pub(crate) repositories: MirrorScope,
    /// Held while images are chosen and removed, and while a pin is written: so a pin holds from its answer on.
    /// Requested evictions share it, since each keeps to one repository.
    pub(crate) removals: tokio::sync::RwLock<()>,
    cncf_schedule: tokio::sync::RwLock<CncfSchedule>,
    /// Whether the times in the CNCF registry's state have been imported as pulls.
    has_scheduler_state: AtomicBool,
    is_read_only: bool,
    /// Evictions by operators, and those whose data is gone.
    requested: AtomicU64,
    completed: AtomicU64,
    mirrors: Vec<MirrorCache>,
}

impl MirrorCaches {
    fn new(config: &Config, clock: Clock) -> Self {
        let mirrors = config.proxy.iter().chain(&config.mirrors);
        Self {
            clock,
            repositories: mirror_scope(config),
            removals: tokio::sync::RwLock::default(),
            cncf_schedule: tokio::sync::RwLock::default(),
            has_scheduler_state: AtomicBool::default(),
            requested: AtomicU64::default(),
            completed: AtomicU64::default(),
            is_read_only: config.storage.read_only,
            mirrors: mirrors.map(MirrorCache::new).collect(),
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        (self.clock)().into()
    }

    /// The space of each mirror.
    pub(crate) fn space(&self) -> Vec<MirrorSpaceStatus> {
        self.mirrors.iter().map(MirrorCache::status).collect()
    }

    /// Brings the next pass forward.
    pub(crate) fn request_pass(&self) {
        self.requested.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn mirror(&self, repository: &Name) -> Option<&MirrorCache> {
        self.mirror_at(repository).map(|at| &self.mirrors[at])
    }

    /// Of nested prefixes, the longest counts, as for requests.
    fn mirror_at(&self, repository: &Name) -> Option<usize> {
        let mirrors = self.mirrors.iter().enumerate();
        let above = mirrors.filter(|(_, it)| it.repositories.contains(repository));
        above
            .max_by_key(|(_, it)| it.prefix.len())
            .map(|(at, _)| at)
    }

    /// Whether any mirror has more content than it may.
    fn is_exceeded(&self) -> bool {
        self.mirrors.iter().any(|mirror| mirror.space.is_exceeded())
    }

    fn shortest_ttl(&self) -> Option<Duration> {
        self.mirrors.iter().filter_map(|it| it.rules.ttl).min()
    }
}

impl BlobObserver for MirrorCaches {
    /// Counts a blob, if it was stored for a mirror.
    fn stored(&self, repository: &Name, bytes: u64) {
        if let Some(mirror) = self.mirror(repository) {
            mirror.space.stored(bytes);
        }
    }
}

#[cfg(test)]
mod tests;
