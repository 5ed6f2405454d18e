//! The steps of an eviction pass, which the node that leads the garbage collection runs in their order here.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_content::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_repository::{
    CachedContent, CachedLink, CachedRepository, CollectError, DigestId, Inventory, ManifestKey,
    MirrorScope,
};
use roadstead_storage_driver::{Driver, Optional as _};

use super::pins::PinnedImages;
use super::plan::{MirrorPlan, UsedRepository};
use super::schedule::{EvictionSchedule, PassSummary, SpaceChange};
use super::scheduler_state::read_scheduler_state;
use super::{Evictor, evicted_data};
use crate::waiting::WaitRecord;

/// Pulls of content that the last listing did not find are kept for this time: it may have been stored since.
const KEPT_PULLS: Duration = Duration::from_hours(1);

/// Another node saves its pulls within five minutes. Until then, a layer that it has stored counts as pulled.
const PULLS_SAVED_WITHIN: Duration = Duration::from_mins(6);

/// The state of a pass between its steps.
#[derive(Debug, Default)]
pub struct EvictionPass {
    /// The evictions by operators before the pass.
    requested: u64,
    /// In the whole storage.
    blobs: usize,
    content: CachedContent,
    planned_at: Timestamp,
    /// One for each mirror.
    plans: Vec<MirrorPlan>,
}

impl Evictor {
    pub fn is_due(&self, schedule: &EvictionSchedule) -> bool {
        let caches = &self.caches;
        let [completed, requested] =
            [&caches.completed, &caches.requested].map(|it| it.load(Ordering::Relaxed));
        let change = if completed < requested || caches.is_exceeded() {
            SpaceChange::Urgent
        } else if caches.mirrors.iter().any(|it| it.space.has_grown()) {
            SpaceChange::Grown
        } else {
            SpaceChange::Unchanged
        };
        self.is_enabled() && schedule.is_due(change)
    }

    /// Reads the pulls of all nodes and the content of all mirrors. May be cancelled.
    pub async fn begin_pass(
        &self,
        store: &dyn Driver,
        inventory: &mut Inventory,
    ) -> Result<EvictionPass, CollectError> {
        let caches = &self.caches;
        self.merge_pulls(store).await?;
        let requested = caches.requested.load(Ordering::Relaxed);
        for mirror in &caches.mirrors {
            mirror.space.begin_measurement();
        }
        let (content, _) = caches
            .read_content(store, inventory, &caches.repositories)
            .await?;
        Ok(EvictionPass {
            requested,
            blobs: content.blobs,
            content,
            ..EvictionPass::default()
        })
    }

    /// Removes the links of images that expired or were not used for longest, and lists their [`evicted_data`].
    /// `inventory` is that of [`begin_pass`](Self::begin_pass).
    pub async fn evict_unused(
        &self,
        store: &dyn Driver,
        inventory: &Inventory,
        pass: &mut EvictionPass,
    ) -> Result<(), RegistryError> {
        pass.planned_at = self.content.backend.metadata.now_for_ages().await?;
        let _removal = self.caches.removals.write().await;
        let mut pins = PinnedImages::with_fallbacks(&self.content).await?;
        // Without its former image, a waiting tag would count as new, and get the upstream's at once.
        let (waiting, ended) = WaitRecord::read_all(store).await?;
        for wait in waiting.into_iter().filter(|it| it.until > pass.planned_at) {
            pins.keep(wait.image.repository, wait.served);
        }
        for path in ended {
            let _or_next_pass = store.remove_if_exists(&path).await;
        }
        let sentence = "Mirrors evict nothing, since a pin is damaged; the log names its file";
        let problems = &self.content.backend.health().problems;
        problems.set("damaged pins", pins.unreadable, sentence);
        let content = std::mem::take(&mut pass.content);
        pass.plans = self.plan(content, &pins, inventory, pass.planned_at).await;
        let unlinked = pass.plans.iter().flat_map(|plan| &plan.unlinked);
        let unlinked: Vec<_> = unlinked.map(|id| inventory.digest(*id)).collect();
        let listed = evicted_data::write(store, &unlinked).await;
        if listed.unless_refused()?.is_none() {
            self.unlisted.lock().extend(unlinked);
        }
        for (mirror, plan) in self.caches.mirrors.iter().zip(&pass.plans) {
            for links in &plan.evicted {
                tracing::info!(
                    repository = %links.repository,
                    manifests = links.manifests.len(),
                    layers = links.layers.len(),
                    "evicting cached images that expired or were not used for longest"
                );
                self.remove_links(links, inventory).await?;
            }
            mirror.count_evicted(plan.freed);
        }
        Ok(())
    }

    /// Takes over the measured sizes once the data is removed, and schedules the next pass. `has_leftover`: evicted data
    /// is left, which a client was reading.
    pub fn end_pass(
        &self,
        pass: &EvictionPass,
        has_leftover: bool,
        schedule: &mut EvictionSchedule,
    ) {
        let (caches, now) = (&self.caches, pass.planned_at);
        caches.completed.store(pass.requested, Ordering::Relaxed);
        for (mirror, plan) in caches.mirrors.iter().zip(&pass.plans) {
            mirror.space.end_measurement(plan.kept, now);
        }
        let next_expiry = pass.plans.iter().filter_map(|plan| plan.next_expiry).min();
        schedule.passed(PassSummary {
            blobs: pass.blobs,
            next_expiry: next_expiry.map(|at| Duration::from_millis(at.0.saturating_sub(now.0))),
            ttl: caches.shortest_ttl(),
            is_exceeded: caches.is_exceeded(),
            has_leftover,
        });
    }

    /// Merges the pulls of all nodes. A `proxy` may have taken over the cache of a CNCF registry, and imports its times once.
    pub(crate) async fn merge_pulls(&self, store: &dyn Driver) -> Result<(), CollectError> {
        let caches = &self.caches;
        let imports = caches.repositories == MirrorScope::All
            && !caches.has_scheduler_state.load(Ordering::Relaxed);
        let imported = match caches.shortest_ttl().filter(|_| imports) {
            Some(ttl) => read_scheduler_state(store, ttl).await?,
            None => HashMap::new(),
        };
        self.pulls.merge(store, imported).await?;
        caches.has_scheduler_state.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Decides for each mirror what is evicted. Forgets the pulls of content that is gone.
    pub(crate) async fn plan(
        &self,
        content: CachedContent,
        pins: &PinnedImages,
        inventory: &Inventory,
        now: Timestamp,
    ) -> Vec<MirrorPlan> {
        let (mirrors, mut listed) = (&self.caches.mirrors, HashSet::new());
        let mut by_mirror: Vec<_> = mirrors.iter().map(|it| (it.rules, Vec::new())).collect();
        for repository in content.repositories {
            if let Some(at) = self.caches.mirror_at(&repository.name) {
                let mut used = self.with_pulls(repository, inventory, now, &mut listed);
                mirrors[at].pin(&mut used, pins, inventory);
                by_mirror[at].1.push(used);
            }
            // A million digests take a second.
            tokio::task::yield_now().await;
        }
        self.pulls.forget_before(now.minus(KEPT_PULLS), &listed);
        let sizes = content.sizes;
        let planning = tokio::task::spawn_blocking(move || {
            let mirrors = by_mirror.iter();
            let plans = mirrors.map(|(rules, used)| MirrorPlan::new(used, &sizes, *rules, now));
            plans.collect::<Vec<_>>()
        });
        // Without a result, the runtime ends.
        planning.await.unwrap_or_default()
    }

    /// Content without a recorded pull counts as last used when it was stored. Adds the other keys to `recorded`.
    pub(super) fn with_pulls(
        &self,
        content: CachedRepository,
        inventory: &Inventory,
        now: Timestamp,
        recorded: &mut HashSet<ManifestKey>,
    ) -> UsedRepository {
        let mut last_use = |link: &CachedLink| {
            let key = ManifestKey::mirrored(&content.name, &inventory.digest(link.name));
            let pulled = self.pulls.last_pull(key).map(Timestamp::from);
            recorded.extend(pulled.and(Some(key)));
            pulled.or(link.written).unwrap_or(now).min(now)
        };
        UsedRepository {
            manifests: content
                .manifests
                .iter()
                .map(|it| last_use(&it.link))
                .collect(),
            layers: content.layers.iter().map(last_use).collect(),
            pulled: self.pulled_blobs(&content, inventory, now),
            content,
            is_pinned: false,
            pinned: Vec::new(),
        }
    }

    /// The blobs that clients have asked for, also those that are still arriving.
    fn pulled_blobs(
        &self,
        content: &CachedRepository,
        inventory: &Inventory,
        now: Timestamp,
    ) -> HashSet<DigestId> {
        let named = content
            .manifests
            .iter()
            .flat_map(|manifest| &manifest.children);
        let stored = content.layers.iter().map(|layer| &layer.name);
        let mut pulled: HashSet<DigestId> = named.chain(stored).copied().collect();
        pulled.retain(|blob| {
            let key = ManifestKey::mirrored(&content.name, &inventory.digest(*blob));
            self.pulls.last_pull(key).is_some()
        });

        if !self.content.backend.lease.is_single_registry() {
            let saved_until = Some(now.minus(PULLS_SAVED_WITHIN));
            let recent = content
                .layers
                .iter()
                .filter(|layer| layer.written > saved_until);
            pulled.extend(recent.map(|layer| layer.name));
        }
        pulled
    }
}
