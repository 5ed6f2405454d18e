//! Decides what to remove: manifests first, then the links to layers, then blobs.

mod blobs;
mod incomplete;
mod layers;

use std::collections::BTreeSet;
use std::time::SystemTime;

use roadstead_machine::GcObject;
use roadstead_oci::Digest;
use roadstead_storage_driver::Driver;

use crate::digest_ids::DigestSet;
use crate::inventory::{Inventory, RepositoryListing, Scope};
use crate::mark::DamagedEntry;
use crate::mirrored::MirrorScope;
use crate::reachable::{self, Depth, MarkRules, Repository};
use crate::refusal::CollectError;
use crate::removed_tags;
use incomplete::FoundParts;

/// The objects that a caller asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Selection<'a> {
    pub(crate) only: Option<&'a BTreeSet<GcObject>>,
    /// The limit for each kind of object.
    pub(crate) limit: usize,
    /// Whether a store without repositories is complete.
    pub(crate) may_be_empty: bool,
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
    /// Whether more objects could go than the selection's limit.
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
        rules: MarkRules,
        selection: Selection<'_>,
        mirrors: &MirrorScope,
    ) -> Result<Self, CollectError> {
        let listing = read_repositories(store, inventory, &rules, mirrors).await?;
        let (mut repositories, links_read) = (listing.repositories, listing.read);
        let manifests_read = inventory.read_manifests(store, &mut repositories).await?;
        for repository in &mut repositories {
            repository.keep_images_in_use(&inventory.manifests);
        }
        inventory.mark_fetched(store, &mut repositories).await?;
        let dangling = inventory.add_implied(store, &mut repositories).await?;
        let damaged = repositories.iter().flat_map(|it| &it.unreadable);
        let damaged = damaged.filter(|it| !it.may_be_a_push(&rules));
        let damaged = damaged.map(DamagedEntry::new).chain(dangling).collect();
        let kept = reachable::kept_manifests(&repositories, &inventory.manifests, &rules);
        let mut planner = Planner {
            store,
            inventory,
            rules,
            selection,
            needed: DigestSet::default(),
            has_unneeded_links: false,
            parts: FoundParts::default(),
            plan: Self {
                repositories,
                kept,
                revisions: Vec::new(),
                layers: Vec::new(),
                blobs: Vec::new(),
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
        let Planner {
            inventory, plan, ..
        } = planner;
        inventory.retain(&plan.repositories);
        Ok(plan)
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

/// Reads the repositories, with the removed tags if those matter.
async fn read_repositories(
    store: &dyn Driver,
    inventory: &mut Inventory,
    rules: &MarkRules,
    mirrors: &MirrorScope,
) -> Result<RepositoryListing, CollectError> {
    let mut listing = inventory
        .read_repositories(store, Scope::All(mirrors))
        .await?;
    if rules.untagged || removed_tags::are_listed(store).await? {
        let repositories = &mut listing.repositories;
        inventory.add_removed_tags(store, repositories).await?;
        for repository in repositories {
            repository.consider_unreadable_tags(rules);
        }
    }
    Ok(listing)
}

struct Planner<'a> {
    store: &'a dyn Driver,
    inventory: &'a mut Inventory,
    rules: MarkRules,
    selection: Selection<'a>,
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
        if self.is_online() {
            let Some(object) = self.plan.object(&candidate) else {
                return false;
            };
            let only = self.selection.only;
            if only.is_some_and(|only| !only.contains(&object)) {
                return false;
            }
        }
        let removals = match candidate.kind {
            RemovalKind::Revision => &mut self.plan.revisions,
            RemovalKind::Layer => &mut self.plan.layers,
            RemovalKind::Data => &mut self.plan.blobs,
        };
        let has_room = removals.len() < self.selection.limit;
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
