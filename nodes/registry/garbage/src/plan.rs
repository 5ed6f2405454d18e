//! Decides what to remove: manifests first, then the links to layers, then blobs.

mod blobs;
mod incomplete;
mod layers;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use roadstead_machine::{GcObject, Timestamp};
use roadstead_oci::Digest;
use roadstead_repository::{
    CollectError, DamagedEntry, Depth, DigestSet, Inventory, MarkRules, MirrorScope, Repository,
    Scope, are_listed, kept_manifests,
};
use roadstead_storage_driver::Driver;

use crate::extent::{MarkExtent, keep_moved_since, object_key};
use incomplete::FoundParts;

/// Which objects a mark finds.
#[derive(Debug, Clone)]
pub struct MarkPolicy<'a> {
    /// Untagged manifests, besides unreferenced content.
    pub untagged: bool,
    /// Content of a lower age stays.
    pub grace: Duration,
    /// By the clock of the store.
    pub now: SystemTime,
    /// Only objects among these: for the second mark of a run.
    pub only: Option<&'a BTreeSet<GcObject>>,
    /// The limit for each kind of object.
    pub limit: usize,
    /// Repositories that cache another registry.
    pub mirrors: &'a MirrorScope,
    /// Without any repository, a mark usually refuses the store: they may lie on a disk that is not mounted. A bucket has
    /// no such disks, and none of its directories outlives its content.
    pub may_be_empty: bool,
}

impl MarkPolicy<'_> {
    pub(crate) fn rules(&self, depth: Depth) -> MarkRules {
        MarkRules {
            depth,
            untagged: self.untagged,
            grace: self.grace,
            now: self.now,
        }
    }
}

/// An object to remove.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    kind: RemovalKind,
    /// An index into [`RemovalPlan::repositories`]; 0 for blobs.
    pub(crate) repository: usize,
    pub(crate) digest: Digest,
    pub(crate) modified: Option<SystemTime>,
    pub(crate) bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RemovalKind {
    Revision,
    Layer,
    Data,
}

#[derive(Debug)]
pub(crate) struct RemovalPlan {
    pub(crate) repositories: Vec<Repository>,
    /// For each of the repositories, and each of its manifests, whether it stays.
    pub(crate) kept: Vec<Vec<bool>>,
    pub(crate) revisions: Vec<Candidate>,
    pub(crate) layers: Vec<Candidate>,
    pub(crate) blobs: Vec<Candidate>,
    /// In a survey, in place of the candidates.
    pub(crate) keys: BTreeSet<u64>,
    /// Whether more objects could go than the policy's limit.
    pub(crate) has_more: bool,
    /// Digests that are needed.
    pub(crate) needed: usize,
    /// Links and manifests whose content was read.
    pub(crate) read: u64,
    pub(crate) damaged: Vec<DamagedEntry>,
}

impl RemovalPlan {
    pub(crate) async fn new(
        store: &dyn Driver,
        inventory: &mut Inventory,
        policy: &MarkPolicy<'_>,
        depth: Depth,
        extent: MarkExtent<'_>,
    ) -> Result<Self, CollectError> {
        let rules = policy.rules(depth);
        let listing = inventory.read_repositories(store, Scope::All(policy.mirrors));
        let (mut repositories, links_read) = listing.await?;
        if rules.untagged || are_listed(store).await? {
            inventory.add_removed_tags(store, &mut repositories).await?;
            for repository in &mut repositories {
                repository.consider_unreadable_tags(&rules);
            }
        }
        let manifests_read = inventory.read_manifests(store, &mut repositories).await?;
        for repository in &mut repositories {
            repository.keep_images_in_use(&inventory.manifests);
            if let (MarkExtent::Survey { until }, true) = (extent, rules.untagged) {
                let digests = &mut inventory.digests;
                Box::pin(keep_moved_since(store, repository, digests, until)).await?;
            }
        }
        inventory.mark_fetched(store, &mut repositories).await?;
        let dangling = inventory.add_implied(store, &mut repositories).await?;
        let damaged = repositories.iter().flat_map(|it| &it.unreadable);
        let damaged = damaged.filter(|it| !it.may_be_a_push(&rules));
        let damaged =
            damaged.map(|it| DamagedEntry::without_repair(it.path.clone(), it.refusal.clone()));
        let damaged = damaged.chain(dangling).collect();
        let kept = kept_manifests(&repositories, &inventory.manifests, &rules);
        let mut planner = Planner {
            store,
            inventory,
            rules,
            policy,
            extent,
            needed: DigestSet::default(),
            has_unneeded_links: false,
            parts: FoundParts::default(),
            plan: Self {
                repositories,
                kept,
                revisions: Vec::new(),
                layers: Vec::new(),
                blobs: Vec::new(),
                keys: BTreeSet::new(),
                has_more: false,
                needed: 0,
                read: links_read + manifests_read,
                damaged,
            },
        };
        planner.plan_manifests();
        planner.plan_layers().await?;
        planner.plan.needed = planner.needed.count();
        planner.plan_blobs().await?;
        planner.report_incomplete();
        planner.inventory.retain(&planner.plan.repositories);
        Ok(planner.plan)
    }

    /// `None` for content of a repository with an invalid name.
    pub(crate) fn object(&self, candidate: &Candidate) -> Option<GcObject> {
        let digest = candidate.digest.clone();
        let repository = || self.repositories.get(candidate.repository)?.name.clone();
        Some(match candidate.kind {
            RemovalKind::Data => GcObject::Data { digest },
            RemovalKind::Layer => GcObject::Layer {
                repository: repository()?,
                digest,
            },
            RemovalKind::Revision => GcObject::Revision {
                repository: repository()?,
                digest,
            },
        })
    }
}

struct Planner<'a> {
    store: &'a dyn Driver,
    inventory: &'a mut Inventory,
    rules: MarkRules,
    policy: &'a MarkPolicy<'a>,
    extent: MarkExtent<'a>,
    needed: DigestSet,
    /// There is a link that no manifest needs.
    has_unneeded_links: bool,
    parts: FoundParts,
    plan: RemovalPlan,
}

impl Planner<'_> {
    /// Whether clients may be pushing.
    fn is_online(&self) -> bool {
        self.rules.depth == Depth::TopOnly
    }

    /// Plans a removal, if the object is selected. Returns whether it was planned: the target of a link that stays is
    /// needed.
    fn try_remove(&mut self, candidate: Candidate) -> bool {
        if let MarkExtent::Survey { until } = self.extent {
            let modified = candidate.modified;
            let object = self.plan.object(&candidate);
            let object =
                object.filter(|_| modified.is_none_or(|time| Timestamp::from(time) <= until));
            let key = object.map(|object| object_key(&object, modified));
            self.plan.keys.extend(key);
            return key.is_some();
        }
        if self.is_online() {
            let Some(object) = self.plan.object(&candidate) else {
                return false;
            };
            if let MarkExtent::Within(keys) = self.extent
                && !keys.contains(&object_key(&object, candidate.modified))
            {
                return false;
            }
            let only = self.policy.only;
            if only.is_some_and(|only| !only.contains(&object)) {
                return false;
            }
        }
        let removals = match candidate.kind {
            RemovalKind::Revision => &mut self.plan.revisions,
            RemovalKind::Layer => &mut self.plan.layers,
            RemovalKind::Data => &mut self.plan.blobs,
        };
        let has_room = removals.len() < self.policy.limit;
        if has_room {
            removals.push(candidate);
        } else {
            self.plan.has_more = true;
        }
        has_room
    }

    fn plan_manifests(&mut self) {
        let mut removable = Vec::new();
        for (repository, content) in self.plan.repositories.iter().enumerate() {
            for (at, revision) in content.revisions.iter().enumerate() {
                let is_kept = self.plan.kept[repository][at];
                if is_kept {
                    self.needed.add(revision.name);
                }
                // Content under another digest goes after its link: requests for that digest do not name the link.
                if is_kept || (self.is_online() && revision.content != revision.name) {
                    self.needed.add(revision.content);
                }
                if !is_kept {
                    let candidate = Candidate {
                        kind: RemovalKind::Revision,
                        repository,
                        digest: self.inventory.digests.digest(revision.name),
                        modified: revision.modified,
                        bytes: 0,
                    };
                    removable.push((revision.content, candidate));
                }
            }
        }
        for (content, candidate) in removable {
            if !self.try_remove(candidate) {
                self.needed.add(content);
            }
        }
    }
}
