//! Evicts the content of mirrors: what was not used for `ttl`, and the least recently used images above `maxsize`.
//!
//! ```text
//! read the mirrors ──▶ decide ──▶ list the data ──▶ remove the links ──▶ remove the data ──▶ remove the list
//! ```
//! The node that leads the garbage collection evicts (`collect/eviction.rs`). Links go through the announced removals
//! of the API. The collection then removes the data to which no link leads, without its grace period. After a crash,
//! the list tells the next node which data to look at.

pub mod evicted_data;
mod image_graph;
mod kept_mirror;
pub(crate) mod pins;
pub(crate) mod plan;
mod removal;
pub(crate) mod requested;
pub(crate) mod schedule;
mod shared_space;
mod space;
mod takeover;
pub(crate) mod unmanaged;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_config::{Config, DriverKind};
use roadstead_content::{BlobObserver, mirror_scope};
use roadstead_garbage::{
    CachedContent, CachedLink, CachedRepository, DigestId, Marker, MirrorScope,
};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_util::Clock;

use crate::last_pulls::{EarlierCaches, MirrorUsage, UseKey, use_key};
use crate::traffic::TrafficAccount;
use kept_mirror::KeptMirror;
pub use kept_mirror::MirrorSpaceStatus;
use pins::PinnedImages;
pub(crate) use plan::CachedAmount;
use plan::{KeepRules, MirrorPlan, UsedRepository};
pub use removal::Evictor;
use schedule::SpaceChange;
pub use shared_space::read_mirror_space;

/// The cached content of this registry's mirrors.
pub struct Eviction {
    pub usage: MirrorUsage,
    pub repositories: MirrorScope,
    /// A directory keeps the empty directories of repositories, and listing it costs no money.
    pub is_directory: bool,
    /// Held while images are chosen and removed, and while a pin is written: so a pin holds from its answer on.
    pub removals: tokio::sync::Mutex<()>,
    /// Repositories that keep a name which Docker Hub knows only with `library/`.
    pub(crate) short_names: HashSet<String>,
    earlier: tokio::sync::RwLock<EarlierCaches>,
    is_read_only: bool,
    /// Evictions by operators, and those whose data is gone.
    requested: AtomicU64,
    completed: AtomicU64,
    mirrors: Vec<KeptMirror>,
}

/// The content that one pass evicts.
#[derive(Debug, Default)]
pub struct EvictionPlan {
    pub links: Vec<EvictedRepository>,
    /// Data to which the mirrors have no link afterwards. Other repositories may have one.
    pub unlinked: Vec<Digest>,
    /// When the next content expires, if it is not used before.
    pub next_expiry: Option<Timestamp>,
    /// The kept and the evicted content of each mirror.
    kept: Vec<CachedAmount>,
    freed: Vec<CachedAmount>,
}

impl EvictionPlan {
    /// The content of each mirror before the plan is carried out.
    pub fn cached(&self) -> impl Iterator<Item = CachedAmount> {
        let mirrors = self.kept.iter().zip(&self.freed);
        mirrors.map(|(kept, freed)| kept.with(*freed))
    }
}

/// The links of a repository that go.
#[derive(Debug)]
pub struct EvictedRepository {
    pub name: Name,
    pub manifests: Vec<Digest>,
    pub layers: Vec<Digest>,
}

impl Eviction {
    pub(crate) fn new(config: &Config, clock: Clock) -> Self {
        let mirrors = config.proxy.iter().chain(&config.mirrors);
        Self {
            usage: MirrorUsage::new(clock),
            repositories: mirror_scope(config),
            is_directory: matches!(config.storage.driver, DriverKind::Filesystem { .. }),
            removals: tokio::sync::Mutex::default(),
            short_names: HashSet::new(),
            earlier: tokio::sync::RwLock::default(),
            requested: AtomicU64::default(),
            completed: AtomicU64::default(),
            is_read_only: config.storage.read_only,
            mirrors: mirrors.map(KeptMirror::new).collect(),
        }
    }

    /// Whether there are mirrors to look after. Their content is counted also if they keep all of it.
    pub fn is_enabled(&self) -> bool {
        !self.is_read_only && !self.mirrors.is_empty()
    }

    /// The space of each mirror.
    pub fn space(&self) -> Vec<MirrorSpaceStatus> {
        self.mirrors.iter().map(KeptMirror::space).collect()
    }

    /// The evictions by operators. Their data is removed soon.
    pub fn requested(&self) -> u64 {
        self.requested.load(Ordering::Relaxed)
    }

    /// Whether a pass has something to do at once.
    fn is_urgent(&self) -> bool {
        self.is_exceeded() || self.completed.load(Ordering::Relaxed) < self.requested()
    }

    /// Brings the next pass forward.
    pub(crate) fn request_pass(&self) {
        self.requested.fetch_add(1, Ordering::Relaxed);
    }

    fn mirror(&self, repository: &Name) -> Option<&KeptMirror> {
        self.mirror_at(repository).map(|at| &self.mirrors[at])
    }

    /// Of nested prefixes, the longest counts, as for requests.
    fn mirror_at(&self, repository: &Name) -> Option<usize> {
        let mirrors = self.mirrors.iter().enumerate();
        let above = mirrors.filter(|(_, it)| it.repositories.contains(repository));
        let nearest = above.max_by_key(|(_, it)| it.prefix.as_ref().map(|it| it.as_str().len()));
        nearest.map(|(at, _)| at)
    }

    /// The traffic of a repository's mirror, which nodes report together with its space.
    pub fn traffic(&self, repository: &Name) -> Option<&TrafficAccount> {
        self.mirror(repository).map(|mirror| &mirror.traffic)
    }

    /// Counts a pull of a manifest or a layer from a mirror.
    pub fn used(&self, repository: &Name, digest: &Digest) {
        if self.is_enabled() {
            self.usage.record(repository, digest);
        }
    }

    /// Whether a mirror may store another blob of this size. While it may not, blobs are only passed on to clients.
    pub fn has_room(&self, repository: &Name, bytes: u64) -> bool {
        let mirror = self.mirror(repository);
        mirror.is_none_or(|mirror| mirror.space.has_room(bytes))
    }

    /// Whether any mirror has more content than it may.
    pub fn is_exceeded(&self) -> bool {
        self.mirrors.iter().any(|mirror| mirror.space.is_exceeded())
    }

    /// The shortest `ttl`.
    pub fn shortest_ttl(&self) -> Option<Duration> {
        self.mirrors
            .iter()
            .filter_map(|mirror| mirror.rules.ttl)
            .min()
    }

    /// The `ttl` of the CNCF registry's cache, if this registry may have taken one over.
    pub fn cncf_ttl(&self) -> Option<Duration> {
        let is_proxy = self.repositories == MirrorScope::All;
        self.shortest_ttl().filter(|_| is_proxy)
    }

    pub fn space_change(&self) -> SpaceChange {
        if self.is_urgent() {
            SpaceChange::Urgent
        } else if self.mirrors.iter().any(|mirror| mirror.space.has_grown()) {
            SpaceChange::Grown
        } else {
            SpaceChange::Unchanged
        }
    }

    pub fn begin_measurement(&self) {
        for mirror in &self.mirrors {
            mirror.space.begin_measurement();
        }
    }

    /// Takes over the sizes of a plan that has been carried out, after so many evictions by operators.
    pub fn end_measurement(&self, plan: &EvictionPlan, at: Timestamp, requested: u64) {
        self.completed.store(requested, Ordering::Relaxed);
        for (mirror, kept) in self.mirrors.iter().zip(&plan.kept) {
            mirror.space.end_measurement(*kept, at);
        }
    }

    /// Counts the images of a plan once their links are removed.
    pub fn count_evicted(&self, plan: &EvictionPlan) {
        for (mirror, freed) in self.mirrors.iter().zip(&plan.freed) {
            mirror.count_evicted(*freed);
        }
    }

    /// Decides what goes. Forgets the uses of content that is gone.
    pub async fn plan(
        &self,
        content: CachedContent,
        pins: &PinnedImages,
        marker: &Marker,
        now: Timestamp,
    ) -> EvictionPlan {
        let CachedContent {
            repositories,
            sizes,
            ..
        } = content;
        let mut kept = HashMap::new();
        let mut by_mirror: Vec<(KeepRules, Vec<UsedRepository>)> = Vec::new();
        by_mirror.extend(self.mirrors.iter().map(|it| (it.rules, Vec::new())));
        for repository in repositories {
            if let Some(at) = self.mirror_at(&repository.name) {
                let mut used = self.with_uses(repository, marker, now, &mut kept);
                self.mirrors[at].pin(&mut used, pins, marker);
                by_mirror[at].1.push(used);
            }
            // A million digests take a second.
            tokio::task::yield_now().await;
        }
        self.usage.uses().retain(&kept, now.minus(KEPT_USES));
        let planning = tokio::task::spawn_blocking(move || {
            let plan = |(rules, repositories): &(KeepRules, Vec<UsedRepository>)| {
                MirrorPlan::new(repositories, &sizes, *rules, now)
            };
            by_mirror.iter().map(plan).collect::<Vec<MirrorPlan>>()
        });
        // Without a result, the runtime ends.
        combine(planning.await.unwrap_or_default(), marker)
    }

    /// Content without a recorded use counts as last used when it was stored.
    fn with_uses(
        &self,
        content: CachedRepository,
        marker: &Marker,
        now: Timestamp,
        kept: &mut HashMap<UseKey, Timestamp>,
    ) -> UsedRepository {
        let key = |link: &CachedLink| use_key(&content.name, &marker.digest(link.name));
        let keys: Vec<UseKey> = content.manifests.iter().map(|it| key(&it.link)).collect();
        let layer_keys: Vec<UseKey> = content.layers.iter().map(key).collect();
        let uses = self.usage.uses();
        let last_use = |key: UseKey, link: &CachedLink| {
            let recorded = uses.find(key).or(link.written);
            recorded.unwrap_or(now).min(now)
        };
        let manifests = content.manifests.iter().zip(&keys);
        let manifests = manifests.map(|(manifest, key)| last_use(*key, &manifest.link));
        let manifests: Vec<Timestamp> = manifests.collect();
        let layers = content.layers.iter().zip(&layer_keys);
        let layers = layers.map(|(layer, key)| last_use(*key, layer)).collect();
        let recorded = keys.iter().chain(&layer_keys);
        kept.extend(recorded.filter_map(|key| Some((*key, uses.find(*key)?))));
        drop(uses);
        UsedRepository {
            content,
            is_pinned: false,
            pinned: Vec::new(),
            manifests,
            layers,
        }
    }
}

/// Uses of content that the last listing did not find are kept for this time: it may have been stored since.
const KEPT_USES: Duration = Duration::from_hours(1);

fn combine(plans: Vec<MirrorPlan>, marker: &Marker) -> EvictionPlan {
    let digests = |ids: Vec<DigestId>| -> Vec<Digest> {
        ids.into_iter().map(|id| marker.digest(id)).collect()
    };
    let mut combined = EvictionPlan::default();
    for plan in plans {
        let next = combined.next_expiry.into_iter().chain(plan.next_expiry);
        combined.next_expiry = next.min();
        combined.kept.push(plan.kept);
        combined.freed.push(plan.freed);
        combined.unlinked.extend(digests(plan.unlinked));
        let links = plan.evicted.into_iter().map(|links| EvictedRepository {
            name: links.repository,
            manifests: digests(links.manifests),
            layers: digests(links.layers),
        });
        combined.links.extend(links);
    }
    combined
}

impl BlobObserver for Eviction {
    /// Counts a blob, if it was stored for a mirror.
    fn stored(&self, repository: &Name, bytes: u64) {
        if let Some(mirror) = self.mirror(repository) {
            mirror.space.stored(bytes);
        }
    }
}

impl fmt::Debug for Eviction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Eviction")
            .field("repositories", &self.repositories)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
