//! Finds out why each manifest of a repository is kept, for reports. It applies the rule of the garbage collection.

pub(crate) mod history;
mod states;

use std::collections::HashMap;
use std::slice;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use roadstead_config::Config;
use roadstead_journal::{Journal, JournalListing, missing_in_all};
use roadstead_oci::{Digest, Name, References};
use roadstead_pulls::PullRecorder;
use roadstead_repository::{
    CollectError, DigestId, Hold, HoldPeriods, HoldRecords, ImageNote, ImageState, Inventory,
    ManifestGraph, ManifestKey, MarkRules, MirrorScope, PresentManifests, RepositoryView,
    UntaggedCleanup, hold_periods, holds, mirror_scope, walk,
};
use roadstead_storage_driver::{Driver, StoreError};
use roadstead_tag_rules::LeftoverRules;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::error::RegistryError;
use crate::manifest_reader::ManifestReader;

/// Manifests that are read at a time.
const AT_ONCE: usize = 16;

/// The timeout in which a server reads the other repositories for one page of the web UI.
const OTHERS_WITHIN: Duration = Duration::from_secs(10);

type StoreHolds = HashMap<ManifestKey, Hold>;

/// The memory of a server, which spares a report the reading of manifests.
pub trait ReferenceIndex: std::fmt::Debug + Send + Sync {
    /// `None` if the repository is not known in time.
    fn of_repository(self: Arc<Self>, name: &Name) -> BoxFuture<'_, Option<KnownReferences>>;
}

/// The subject of a manifest, and the manifests in it, if they are known.
pub type KnownReferences = Box<dyn Fn(&Digest) -> Option<References> + Send>;

/// Reads repositories for one report. The records of retention are read only once.
#[derive(Debug)]
pub struct ImageReader {
    pub store: Arc<dyn Driver>,
    pub manifests: ManifestReader,
    pub present: PresentManifests,
    pub index: Option<Arc<dyn ReferenceIndex>>,
    /// Whether the report needs the layers of each manifest. If not, manifests that the subject index knows are not read again.
    needs_layers: bool,
    /// The holds in the whole store, or else the hold to print in place of `Released`.
    all_holds: OnceCell<Result<StoreHolds, Hold>>,
    mirrors: MirrorScope,
    periods: HoldPeriods,
    /// `gc.untagged`
    collects_untagged: bool,
    leftover_rules: LeftoverRules,
    records: OnceCell<HoldRecords>,
    /// In a server: its pulls count before they are saved, as they do for its collections.
    pub pulls: Option<Arc<PullRecorder>>,
    pub journal: Arc<Journal>,
    /// Once it is read, it spares each repository its own listings.
    journals: OnceCell<JournalListing>,
}

#[derive(Debug)]
pub struct RepositoryImages {
    pub inventory: Inventory,
    pub view: RepositoryView,
    /// Why each of `view.revisions` is kept, in the same order. Filled by [`ImageReader::decide`].
    pub holds: Vec<Hold>,
    /// A tag or a manifest cannot be read, or leads nowhere: it could refer to any manifest.
    pub is_damaged: bool,
    graph: ManifestGraph,
    cleanup: UntaggedCleanup,
}

/// A manifest without a tag that is no part or referrer of another manifest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UntaggedImage {
    pub pushed: Option<SystemTime>,
    pub digest: Digest,
    pub state: ImageState,
    pub subjects: Vec<Digest>,
}

impl ImageReader {
    pub fn new(store: &Arc<dyn Driver>, manifests: &ManifestReader, config: &Config) -> Self {
        let retention = config.retention.as_ref();
        let rules = retention.map_or_default(|settings| settings.rules.as_slice());
        Self {
            store: Arc::clone(store),
            manifests: manifests.clone(),
            present: PresentManifests::default(),
            index: None,
            needs_layers: true,
            all_holds: OnceCell::new(),
            mirrors: mirror_scope(config),
            periods: hold_periods(config),
            collects_untagged: config.gc.untagged,
            leftover_rules: LeftoverRules::new(rules),
            records: OnceCell::new(),
            pulls: None,
            journal: Arc::new(Journal::new(Arc::clone(store))),
            journals: OnceCell::new(),
        }
    }

    pub async fn records(&self) -> Result<&HoldRecords, RegistryError> {
        Ok(self.try_records().await?)
    }

    pub async fn try_records(&self) -> Result<&HoldRecords, CollectError> {
        let read = || async {
            self.journal.converted().await?.check_complete()?;

            let unsaved = self.pulls.as_ref().map(|pulls| pulls.unsaved_uses());
            let mut records = HoldRecords::read(&*self.store, &self.periods).await?;
            records.add_unsaved_uses(&unsaved.unwrap_or_default(), &self.periods);
            Ok(records)
        };
        self.records.get_or_try_init(read).boxed().await
    }

    /// The images of the missing tags in all repositories.
    pub async fn missing_images(&self) -> Result<Vec<Digest>, RegistryError> {
        let missing = Box::pin(missing_in_all(&*self.store, &self.mirrors)).await?;
        Ok(missing
            .into_iter()
            .map(|(_name, lost)| lost.digest)
            .collect())
    }

    /// Lists the journals of all repositories. Call it before reading most of them.
    pub async fn journals(&self) -> Result<&JournalListing, StoreError> {
        let read = || JournalListing::read(&*self.store, Some(&self.journal));
        self.journals.get_or_try_init(read).boxed().await
    }

    pub async fn stored_notes(&self, name: &Name) -> Result<Vec<ImageNote>, CollectError> {
        match self.journals.get() {
            Some(journals) => journals.notes(&*self.store, name).await,
            None => self.journal.notes(name).await,
        }
    }

    async fn add_dates(&self, images: &mut RepositoryImages) -> Result<(), RegistryError> {
        let Some(name) = &images.view.name else {
            return Ok(());
        };

        let records = self.records().await?;
        let history = match self.journals.get() {
            Some(journals) => journals.history(&*self.store, name).await?,
            None => self.journal.read(name, None).await?,
        };

        let mut facts = history.facts(&images.view, self.stored_notes(name).await?);
        facts.own_clock_ahead = self.journal.own_clock_ahead();
        records.add_to(&mut images.view, &mut images.inventory.digests, facts);
        Ok(())
    }

    /// As [`report`](Self::report), and finds the deleted images even if all present ones have a tag.
    pub async fn report_with_deleted(
        &self,
        name: &Name,
    ) -> Result<RepositoryImages, RegistryError> {
        let mut images = self.report(name).await?;

        let records = self.records().await?;
        let may_have_vanished = images.view.revisions.is_empty();
        let may_have_deleted = may_have_vanished
            || self
                .journals
                .get()
                .is_none_or(|journals| journals.may_keep_deleted(name, records));

        // If a manifest lacks a tag, `decide` has taken these steps already.
        if may_have_deleted && !images.view.is_mirror && !images.has_untagged() {
            self.add_dates(&mut images).boxed().await?;
            self.add_implied(&mut images).await?;
        }
        Ok(images)
    }

    async fn add_implied(&self, images: &mut RepositoryImages) -> Result<(), RegistryError> {
        let views = slice::from_mut(&mut images.view);
        let added = images.inventory.add_implied(&*self.store, views).await;

        match added {
            Ok(dangling) => images.is_damaged |= !dangling.is_empty(),
            Err(error) => images.view.unreadable.push(error.into_entry()?),
        }
        Ok(())
    }

    /// Reads a repository, and finds why each manifest is kept. If all manifests have a tag, none is read.
    pub async fn read(&self, name: &Name) -> Result<RepositoryImages, RegistryError> {
        let mut images = self.list(name, true).await?;
        if !images.has_untagged() {
            images.apply_rule();
            return Ok(images);
        }

        if !self.needs_layers {
            self.load_indexed(&mut images.inventory, &images.view).await;
        }
        self.decide(&mut images).await?;
        Ok(images)
    }

    /// As `read`, but also checks whether an index in another repository keeps an image that looks like garbage here.
    pub async fn report(&self, name: &Name) -> Result<RepositoryImages, RegistryError> {
        let mut images = self.read(name).await?;

        for (revision, hold) in images.view.revisions.iter().zip(&mut images.holds) {
            if *hold != Hold::Released {
                continue;
            }

            let key = ManifestKey::of(name, &images.inventory.digest(revision.name));
            let read = || self.read_all_in_time();
            match self.all_holds.get_or_try_init(read).await? {
                Ok(all) => {
                    // The manifest has no tag here, so a tag in another repository counts only as `Attached`.
                    if let Some(hold_in_store) = all.get(&key) {
                        *hold = Hold::Attached.min(*hold_in_store);
                    }
                }
                Err(substitute) => *hold = *substitute,
            }
        }
        Ok(images)
    }

    /// The holds in the whole store. After damage or a timeout, the inner error is the hold to print in place of `Released`.
    async fn read_all_in_time(&self) -> Result<Result<StoreHolds, Hold>, RegistryError> {
        let wait = if self.index.is_some() {
            OTHERS_WITHIN
        } else {
            Duration::MAX
        };
        let records = self.records().await?;

        match timeout(wait, Box::pin(self.read_all(records))).await {
            Ok(Ok(all)) => Ok(Ok(all)),
            Ok(Err(CollectError::Refused { .. })) => Ok(Err(Hold::Damage)),
            Ok(Err(error)) => Err(RegistryError::from(error)),
            Err(_elapsed) => Ok(Err(Hold::Unused)),
        }
    }

    async fn read_all(&self, records: &HoldRecords) -> Result<StoreHolds, CollectError> {
        let store = &*self.store;
        let mirrors = &self.mirrors;
        let mut inventory = Inventory::default();

        let paths = walk::repositories(store).await?;
        let mut views = inventory.read_repositories(store, paths, mirrors).await?;
        let journals = self.journals().await?;
        journals
            .add_to(store, records, mirrors, &mut inventory, &mut views)
            .boxed()
            .await?;

        for view in &mut views {
            inventory.mark_fetched(store, view).await?;
            self.load_indexed(&mut inventory, view).await;
        }
        inventory.read_manifests(store, &mut views).await?;
        inventory.add_implied(store, &mut views).await?;

        let holds_by_view = holds(&views, &inventory, &MarkRules::PLAIN);
        let mut all = StoreHolds::new();
        for (view, view_holds) in views.iter().zip(holds_by_view) {
            let Some(name) = &view.name else {
                continue;
            };
            let keys = view
                .revisions
                .iter()
                .map(|revision| ManifestKey::of(name, &inventory.digest(revision.name)));
            all.extend(keys.zip(view_holds));
        }
        Ok(all)
    }

    /// As `read`, but skips the manifests that the subject index knows. The result lacks the layers of those.
    pub async fn read_indexed(&self, name: &Name) -> Result<RepositoryImages, RegistryError> {
        let mut images = self.list(name, false).await?;
        self.load_indexed(&mut images.inventory, &images.view).await;
        self.decide(&mut images).await?;
        Ok(images)
    }

    async fn load_indexed(&self, inventory: &mut Inventory, view: &RepositoryView) {
        if let Some(index) = &self.index
            && let Some(name) = &view.name
            && let Some(references_of) = Arc::clone(index).of_repository(name).await
        {
            for revision in &view.revisions {
                if let Some(references) = references_of(&inventory.digest(revision.content)) {
                    inventory.remember(revision.content, &references);
                }
            }
        }
    }

    /// Reads only the tags and the untagged manifests. `decide` reads the rest.
    pub async fn read_untagged(&self, name: &Name) -> Result<RepositoryImages, RegistryError> {
        let mut images = self.list(name, false).await?;
        let inventory = &mut images.inventory;
        let view = &images.view;

        let unread = inventory.unread(view.without_tag().map(|revision| revision.content));
        self.load(inventory, &unread).await?;

        images.graph = ManifestGraph::new(slice::from_ref(view), inventory);
        Ok(images)
    }

    async fn list(&self, name: &Name, is_strict: bool) -> Result<RepositoryImages, RegistryError> {
        let mut inventory = Inventory::default();
        let reading = inventory.read_repository(&*self.store, name, &self.mirrors, is_strict);
        let view = Box::pin(reading).await?;

        Ok(RepositoryImages {
            graph: ManifestGraph::default(),
            is_damaged: view.has_unreadable(),
            holds: Vec::new(),
            cleanup: self.cleanup(name),
            inventory,
            view,
        })
    }

    fn cleanup(&self, name: &Name) -> UntaggedCleanup {
        if self.collects_untagged {
            UntaggedCleanup::Collection
        } else if self.leftover_rules.removes_untagged(name) {
            UntaggedCleanup::Retention
        } else {
            UntaggedCleanup::None
        }
    }

    /// Reads the remaining manifests, and finds the holds.
    pub async fn decide(&self, images: &mut RepositoryImages) -> Result<(), RegistryError> {
        let store = &*self.store;
        self.add_dates(images).boxed().await?;

        let revisions = images.view.revisions.iter();
        let unread = images
            .inventory
            .unread(revisions.map(|revision| revision.content));
        self.load(&mut images.inventory, &unread).await?;
        images
            .inventory
            .read_manifests(store, slice::from_mut(&mut images.view))
            .await?;

        // Skips mirrors: missing manifests are normal there, and a collection keeps all that a mirror has.
        if !images.view.is_mirror {
            self.add_implied(images).await?;
        }

        images.graph = ManifestGraph::new(slice::from_ref(&images.view), &images.inventory);
        images.is_damaged |= images.view.has_unreadable();

        // Other repositories are listed only for a referrer to which no tag leads.
        images.apply_rule();
        for id in images.absent_subjects() {
            let subject = images.inventory.digest(id);
            if self.present.contains(store, &subject).await? {
                images.view.roots.subjects.push((Hold::Attached, id));
            }
        }

        // Again, since the subjects that were found keep their referrers.
        images.apply_rule();
        Ok(())
    }

    /// Reads within the registry's limits of memory. Damaged manifests are left to the inventory.
    async fn load(&self, inventory: &mut Inventory, ids: &[DigestId]) -> Result<(), RegistryError> {
        for chunk in ids.chunks(AT_ONCE) {
            let digests: Vec<_> = chunk.iter().map(|id| inventory.digest(*id)).collect();
            let read = try_join_all(
                digests
                    .iter()
                    .map(|digest| self.manifests.references(digest)),
            );
            for (id, references) in chunk.iter().zip(read.await?) {
                if let Some(references) = references {
                    inventory.remember(*id, &references);
                }
            }

            // Cached files are read without a wait, and requests share this thread.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

impl RepositoryImages {
    fn has_untagged(&self) -> bool {
        self.view.without_tag().next().is_some()
    }

    fn apply_rule(&mut self) {
        let views = slice::from_ref(&self.view);
        self.holds = holds(views, &self.inventory, &MarkRules::PLAIN).concat();
    }

    /// The subjects that the repository's referrers name and that it lacks. Skips referrers that a tag is known to keep.
    pub fn absent_subjects(&self) -> Vec<DigestId> {
        let linked = self.view.linked();

        let mut absent = Vec::new();
        for (at, revision) in self.view.revisions.iter().enumerate() {
            if self.holds.get(at) == Some(&Hold::Tagged) {
                continue;
            }
            let subjects = self.inventory.refs(revision.content).subjects();
            absent.extend(subjects.iter().copied().filter(|id| !linked.contains(id)));
        }
        absent
    }

    /// These manifests, the manifests that they list, and all referrers of those, recursively.
    pub fn below(&self, mut roots: Vec<Digest>) -> Vec<Digest> {
        let known = &self.inventory.digests;
        let ids = roots.iter().filter_map(|root| known.find(root));
        let below = self.graph.below(ids);

        roots.extend(below.into_iter().map(|id| known.digest(id)));
        roots.sort_unstable();
        roots.dedup();
        roots
    }
}
