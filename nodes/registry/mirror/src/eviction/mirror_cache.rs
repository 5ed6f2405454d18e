//! The cache of one mirror: its rules, its pins and its space.

use parking_lot::Mutex;
use roadstead_commands::{MirrorSpaceStatus, UnmanagedRepository};
use roadstead_config::MirrorSettings;
use roadstead_oci::{GlobKind, Globs, Name};
use roadstead_repository::{CachedRepository, Inventory, MirrorScope};

use super::pins::PinnedImages;
use super::plan::{CachedAmount, KeepRules, UsedRepository};
use super::space::SpaceAccount;
use crate::traffic::TrafficAccount;

#[derive(Debug)]
pub(crate) struct MirrorCache {
    pub(super) repositories: MirrorScope,
    pub(super) rules: KeepRules,
    pinned: Globs,
    /// Empty for `proxy`.
    pub(super) prefix: String,
    upstream: String,
    pub(super) space: SpaceAccount,
    pub(crate) traffic: TrafficAccount,
    /// As of the last reading of all mirrors by this process.
    pub(super) unmanaged: Mutex<Vec<UnmanagedRepository>>,
    evicted: Mutex<CachedAmount>,
}

impl MirrorCache {
    pub(super) fn new(settings: &MirrorSettings) -> Self {
        let prefix = settings.prefix.as_ref();
        Self {
            repositories: prefix.map_or(MirrorScope::All, |prefix| {
                MirrorScope::Below(vec![prefix.clone()])
            }),
            rules: KeepRules {
                ttl: settings.ttl,
                max_size: settings.max_size,
            },
            pinned: Globs::new(GlobKind::Repository, &settings.pinned),
            prefix: prefix.map_or_default(Name::to_string),
            upstream: settings.remote_url.to_string(),
            space: SpaceAccount::new(settings.max_size),
            traffic: TrafficAccount::default(),
            unmanaged: Mutex::default(),
            evicted: Mutex::default(),
        }
    }

    pub(super) fn count_evicted(&self, freed: CachedAmount) {
        let mut evicted = self.evicted.lock();
        *evicted = evicted.with(freed);
    }

    pub(super) fn status(&self) -> MirrorSpaceStatus {
        let CachedAmount { images, bytes } = self.space.amount();
        let evicted = *self.evicted.lock();
        MirrorSpaceStatus {
            mirror: self.prefix.clone(),
            upstream: self.upstream.clone(),
            images,
            bytes,
            limit: self.rules.max_size,
            traffic: self.traffic.total(),
            unmanaged: self.unmanaged.lock().clone(),
            evicted_images: evicted.images,
            evicted_bytes: evicted.bytes,
        }
    }

    /// Patterns are written for the names in the mirrored registry.
    pub(super) fn is_pinned(&self, repository: &Name) -> bool {
        let name = repository.as_str();
        let upstream = name.strip_prefix(&self.prefix).unwrap_or(name);
        let upstream = upstream.trim_start_matches('/');
        self.pinned.matches(upstream)
    }

    /// Marks what the configuration or an operator has pinned.
    pub(super) fn pin(
        &self,
        repository: &mut UsedRepository,
        pins: &PinnedImages,
        inventory: &Inventory,
    ) {
        let CachedRepository {
            name, manifests, ..
        } = &repository.content;
        repository.is_pinned = self.is_pinned(name) || pins.has_all_of(name);
        let manifests = manifests.iter().map(|manifest| manifest.link.name);
        repository.pinned = pins.among(name, manifests, inventory);
    }
}
