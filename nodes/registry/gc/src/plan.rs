//! Decides what to remove: manifests first, then the links to layers, then blobs.

mod blobs;
mod incomplete;
mod layers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::{FutureExt as _, TryStreamExt as _};
use roadstead_journal::{Journal, JournalListing};
use roadstead_machine::{GcObject, Timestamp};
use roadstead_oci::{Digest, Name};
use roadstead_repository::walk::{self, side_by_side};
use roadstead_repository::{
    CollectError, CollectRefusal, DamagedEntry, Depth, DigestSet, HeldManifests, Hold, HoldPeriods,
    HoldRecords, ImageNote, Inventory, MarkRules, MirrorScope, RepositoryView, UnsavedUse, holds,
    keep_moved_since, restorable_indexes,
};
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Driver, Intercepted, StorePath};

use crate::extent::{MarkExtent, ObjectFilter, object_key};
use incomplete::FoundParts;

/// Which objects a mark finds.
#[derive(Debug, Clone)]
pub struct MarkPolicy<'a> {
    /// Whether untagged manifests are garbage, too.
    pub untagged: bool,
    /// Content that is younger than this stays.
    pub grace: Duration,
    /// By the clock of the store.
    pub now: SystemTime,
    /// Only objects among these: for the second mark of a run.
    pub only: Option<&'a dyn ObjectFilter>,
    /// The limit for each kind of object.
    pub limit: usize,
    /// Repositories that cache another registry.
    pub mirrors: &'a MirrorScope,
    pub periods: HoldPeriods,
    /// Manifests in use whose pulls are not in the store: a full bucket saves none.
    pub unsaved_uses: &'a [UnsavedUse],
    /// The journal of this process, which may have changes that a full bucket has refused.
    pub journal: Option<&'a Journal>,
    /// Without any repository, a mark usually refuses the store: they may lie on a disk that is not mounted. A bucket has
    /// no such disks, and none of its directories outlives its content. Its blobs then go only if it has a journal.
    pub may_be_empty: bool,
}

#[derive(Debug, Default)]
pub struct MarkResult {
    /// Manifests, then links, then blobs. All of them may be removed at once, except those of whole trees.
    pub unneeded: Vec<UnneededObject>,
    /// The result of a [survey](MarkExtent::Survey).
    pub keys: BTreeSet<u64>,
    /// Whether more objects are unneeded than the limit.
    pub has_more: bool,
    /// The number of digests that are needed.
    pub needed: usize,
    /// Links and manifests whose content was read, since no earlier mark had read it.
    pub read: u64,
    /// The repositories that have no link left once the unneeded objects are gone.
    pub emptied: Vec<StorePath>,
    pub damaged: Vec<DamagedEntry>,
    pub held: HeldManifests,
    /// Tags that the journal has and the storage lacks, and that no earlier collection has noted.
    pub missing_tags: Vec<ImageNote>,
    /// The repositories in which such a tag has returned.
    pub returned: Vec<Name>,
}

impl MarkResult {
    pub(crate) fn bytes(&self) -> u64 {
        self.unneeded.iter().map(|unneeded| unneeded.bytes).sum()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnneededObject {
    pub object: GcObject,
    pub modified: Option<SystemTime>,
    /// Freed by its removal.
    pub bytes: u64,
    pub reason: GarbageReason,
}

impl UnneededObject {
    pub(crate) fn key(&self) -> u64 {
        object_key(&self.object, self.modified)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum GarbageReason {
    /// No tag and no index references the manifest, and its subject is in no repository.
    #[display("no tag and no index references it")]
    Untagged,
    /// No manifest of the repository references the blob.
    #[display("no manifest of the repository references it")]
    UnreferencedInRepository,
    /// No manifest references the blob.
    #[display("no manifest references it")]
    Unreferenced,
}

#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) reason: GarbageReason,
    /// An index into [`RemovalPlan::repositories`]; 0 for blobs.
    pub(crate) repository: usize,
    pub(crate) digest: Digest,
    pub(crate) modified: Option<SystemTime>,
    pub(crate) bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct RemovalPlan {
    pub(crate) repositories: Arc<Vec<RepositoryView>>,
    /// For each of the repositories, and each of its manifests, whether it stays.
    pub(crate) kept: Vec<Vec<bool>>,
    pub(crate) revisions: Vec<Candidate>,
    pub(crate) layers: Vec<Candidate>,
    pub(crate) blobs: Vec<Candidate>,
    /// The result of the mark, with an empty `unneeded`: the plan has the objects as candidates.
    pub(crate) result: MarkResult,
}

impl RemovalPlan {
    pub(crate) async fn new(
        store: &dyn Driver,
        inventory: &mut Inventory,
        policy: &MarkPolicy<'_>,
        depth: Depth,
        extent: MarkExtent<'_>,
    ) -> Result<Self, CollectError> {
        // A backup holds the storage's lock or claim, as a collection does, and marks a target only while that is empty.
        if store.stat_optional(&own::BACKUP_MARK).await?.is_some() {
            return Err(CollectRefusal::BackupTarget.at(&own::SNAPSHOTS));
        }

        match Box::pin(Self::read(store, inventory, policy, depth, extent)).await {
            // SeaweedFS lists a directory for a while after its last object has gone. The empty listing may also be wrong,
            // so it is believed only if there is no blob to lose.
            Err(CollectError::Refused {
                refusal: CollectRefusal::DanglingPath,
                ..
            }) if policy.may_be_empty
                && policy.only.is_none()
                && store.stat_optional(&layout::blobs()).await?.is_none() =>
            {
                Ok(Self::default())
            }
            planned => planned,
        }
    }

    async fn read(
        store: &dyn Driver,
        inventory: &mut Inventory,
        policy: &MarkPolicy<'_>,
        depth: Depth,
        extent: MarkExtent<'_>,
    ) -> Result<Self, CollectError> {
        let rules = MarkRules {
            depth,
            untagged: policy.untagged,
            grace: policy.grace,
            now: policy.now,
        };

        let StoreContent {
            mut views,
            has_journal,
        } = Box::pin(read_views(store, inventory, policy, extent)).await?;
        let dangling = inventory.add_implied(store, &mut views).await?;
        let unreadable = views.iter().flat_map(|view| &view.unreadable).cloned();
        let damaged = unreadable.chain(dangling).collect();

        let holds = holds(&views, inventory, &rules);
        let held = HeldManifests::count(&views, &holds);
        let missing_tags = views
            .iter_mut()
            .flat_map(|view| std::mem::take(&mut view.roots.missing_tags))
            .collect();
        let returned = views
            .iter()
            .filter(|view| view.roots.has_returned_tags)
            .filter_map(|view| view.name.clone())
            .collect();

        let needed = deleted_indexes(&views, &holds, depth);
        let kept = holds
            .iter()
            .map(|holds| holds.iter().map(|hold| *hold != Hold::Released).collect());
        let plan = Self {
            repositories: Arc::new(views),
            kept: kept.collect(),
            result: MarkResult {
                damaged,
                held,
                missing_tags,
                returned,
                ..MarkResult::default()
            },
            ..Self::default()
        };

        let mut planner = Planner {
            store,
            inventory,
            rules,
            policy,
            extent,
            needed,
            has_journal,
            has_unneeded_links: false,
            parts: FoundParts::default(),
            plan,
        };
        planner.plan_manifests();
        planner.plan_layers().await?;
        planner.plan.result.needed = planner.needed.count();
        planner.plan_blobs().await?;
        planner.report_incomplete();

        planner.inventory.retain(&planner.plan.repositories);
        Ok(planner.plan)
    }

    /// The candidate as an object of the metadata service. `None` in a repository with an invalid name.
    pub(crate) fn object(&self, candidate: &Candidate) -> Option<GcObject> {
        let digest = candidate.digest.clone();
        let repository = || self.repositories.get(candidate.repository)?.name.clone();
        Some(match candidate.reason {
            GarbageReason::Unreferenced => GcObject::Data { digest },
            GarbageReason::UnreferencedInRepository => GcObject::Layer {
                repository: repository()?,
                digest,
            },
            GarbageReason::Untagged => GcObject::Revision {
                repository: repository()?,
                digest,
            },
        })
    }
}

/// The deleted indexes whose bytes stay. While clients push, such an index goes after its platforms, since a pull may rescue those.
fn deleted_indexes(views: &[RepositoryView], holds: &[Vec<Hold>], depth: Depth) -> DigestSet {
    let mut needed = DigestSet::default();
    let indexes = views
        .iter()
        .zip(holds)
        .flat_map(|(view, holds)| restorable_indexes(view, holds));
    for (id, hold) in indexes {
        if hold != Hold::Released || depth == Depth::TopOnly {
            needed.add(id);
        }
    }
    needed
}

struct StoreContent {
    views: Vec<RepositoryView>,
    has_journal: bool,
}

/// All repositories, with their records and manifests.
async fn read_views(
    store: &dyn Driver,
    inventory: &mut Inventory,
    policy: &MarkPolicy<'_>,
    extent: MarkExtent<'_>,
) -> Result<StoreContent, CollectError> {
    let mirrors = policy.mirrors;
    let listed = Intercepted::around(store, inventory.list_tree(store).await?);
    let paths = walk::repositories(&listed).await?;
    let mut views = inventory.read_repositories(&listed, paths, mirrors).await?;
    drop(listed);

    // Read the records after the tags. The loss of a tag is recorded before it happens, so the mark sees the tag or its record.
    let mut records = HoldRecords::without_pulls(store, &policy.periods).await?;
    if let Some(journal) = policy.journal {
        journal.migrate_in_memory().await?;
    }
    let journals = JournalListing::read(store, policy.journal).await?;
    let has_undo = !records.undo.history.present().is_zero();
    let has_journal = !journals.is_empty();
    if policy.untagged || has_undo || has_journal {
        records.read_pulls(store, &policy.periods).await?;
        records.add_unsaved_uses(policy.unsaved_uses, &policy.periods);
        journals
            .add_to(store, &records, mirrors, inventory, &mut views)
            .boxed()
            .await?;
    }
    drop((records, journals));

    // Where untagged manifests stay anyway, an unreadable tag keeps no layers, and needs no warning.
    for view in views
        .iter_mut()
        .filter(|view| policy.untagged && !view.is_mirror)
    {
        view.unreadable.splice(..0, view.unreadable_tags.drain(..));
    }

    inventory.read_manifests(store, &mut views).await?;

    let inventory = &*inventory;
    let reads = side_by_side(views.iter_mut().map(|view| async move {
        if policy.untagged
            && let MarkExtent::Survey { until } = extent
        {
            keep_moved_since(store, view, &inventory.digests, until).await?;
        }
        inventory.mark_fetched(store, view).await
    }));
    reads.try_collect::<()>().await?;
    Ok(StoreContent { views, has_journal })
}

struct Planner<'a> {
    store: &'a dyn Driver,
    inventory: &'a mut Inventory,
    rules: MarkRules,
    policy: &'a MarkPolicy<'a>,
    extent: MarkExtent<'a>,
    needed: DigestSet,
    has_journal: bool,
    /// There is a link that no manifest needs.
    has_unneeded_links: bool,
    parts: FoundParts,
    plan: RemovalPlan,
}

impl Planner<'_> {
    /// Whether clients may be pushing.
    fn is_online(&self) -> bool {
        self.rules.depth == Depth::TopOnly || matches!(self.extent, MarkExtent::Trees(_))
    }

    /// Plans the removal of a candidate, if the extent and the policy select it. Returns whether it did: otherwise the
    /// caller must keep the content to which a link leads.
    fn try_remove(&mut self, candidate: Candidate) -> bool {
        if let MarkExtent::Survey { until } = self.extent {
            let Some(object) = self.plan.object(&candidate) else {
                return false;
            };
            let modified = candidate.modified;
            if modified.is_some_and(|time| Timestamp::from(time) > until) {
                return false;
            }

            self.plan.result.keys.insert(object_key(&object, modified));
            // A directory without a file has no time. No run removes it, so the survey does not list it.
            if modified.is_some() {
                self.list(candidate);
            }
            return true;
        }

        if self.is_online() {
            let Some(object) = self.plan.object(&candidate) else {
                return false;
            };
            if let MarkExtent::Within(keys) | MarkExtent::Trees(Some(keys)) = self.extent
                && !keys.contains(&object_key(&object, candidate.modified))
            {
                return false;
            }
            let only = self.policy.only;
            if only.is_some_and(|only| !only.has(&object)) {
                return false;
            }
        }

        self.list(candidate)
    }

    /// Adds the candidate to the plan. Returns false if its kind has reached the limit.
    fn list(&mut self, candidate: Candidate) -> bool {
        let removals = match candidate.reason {
            GarbageReason::Untagged => &mut self.plan.revisions,
            GarbageReason::UnreferencedInRepository => &mut self.plan.layers,
            GarbageReason::Unreferenced => &mut self.plan.blobs,
        };

        let has_room = removals.len() < self.policy.limit;
        if has_room {
            removals.push(candidate);
        } else {
            self.plan.result.has_more = true;
        }
        has_room
    }

    fn plan_manifests(&mut self) {
        for (repository, view) in Arc::clone(&self.plan.repositories).iter().enumerate() {
            for (at, revision) in view.revisions.iter().enumerate() {
                if self.plan.kept[repository][at] {
                    self.needed.add(revision.name);
                    self.needed.add(revision.content);
                    continue;
                }

                let is_removed = self.try_remove(Candidate {
                    reason: GarbageReason::Untagged,
                    repository,
                    digest: self.inventory.digest(revision.name),
                    modified: revision.modified,
                    bytes: 0,
                });

                // A manifest outside the scope or the limit keeps its layers.
                self.plan.kept[repository][at] =
                    !is_removed && matches!(self.extent, MarkExtent::Trees(_));

                // If the link holds another digest than its path, that content stays until the link is gone: a request for the
                // content would not rescue the link.
                if !is_removed || (self.is_online() && revision.content != revision.name) {
                    self.needed.add(revision.content);
                }
            }
        }
    }
}
