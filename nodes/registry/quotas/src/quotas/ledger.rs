//! A node's copy of the count and of the changes since, and its own changes on their way to the store.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_config::{Config, QuotaSettings};
use roadstead_images::UsageReport;
use roadstead_oci::Name;
use roadstead_repository::{MirrorScope, mirror_scope};
use roadstead_storage_driver::layout::own::QUOTAS;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use roadstead_util::Live;
use tokio::time::Instant;

use super::change::{Change, hash_of};
use super::count::QuotaCount;

/// The largest count that is read, in bytes: tens of millions of blobs.
const LIMIT: usize = 1 << 30;

/// Listings after which a reader gives up: each time, a merge replaced a file before it was read.
const ATTEMPTS: usize = 8;

/// Changes that stay in memory while the store refuses them.
const MOST_UNSAVED: usize = 10_000;

#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) store: Arc<dyn Driver>,
    pub(super) config: Live<Config>,
    pub(super) mirrors: MirrorScope,
    pub(super) state: Mutex<LedgerState>,
    /// Held while the store is read, or a new count replaces it. Has the repositories by their hashes.
    pub(super) reading: tokio::sync::Mutex<HashMap<String, Name>>,
}

/// A count, with the sum below each prefix that a quota has asked for.
#[derive(Debug)]
pub(super) struct Totals {
    pub(super) count: QuotaCount,
    mirrors: MirrorScope,
    reports: Mutex<HashMap<Option<Name>, Arc<UsageReport>>>,
}

impl Totals {
    fn new(count: QuotaCount, mirrors: &MirrorScope) -> Self {
        Self {
            count,
            mirrors: mirrors.clone(),
            reports: Mutex::default(),
        }
    }

    pub(super) fn report(&self, quota: &QuotaSettings) -> Arc<UsageReport> {
        let add_up = || Arc::new(self.count.report(quota.prefix.as_ref(), &self.mirrors));
        let mut reports = self.reports.lock();
        Arc::clone(reports.entry(quota.prefix.clone()).or_insert_with(add_up))
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StoredCount {
    pub(super) number: u64,
    pub(super) bytes: usize,
    pub(super) is_readable: bool,
}

#[derive(Debug)]
pub(super) struct LedgerState {
    /// The stored count, in which this node may have counted some repositories again.
    pub(super) totals: Arc<Totals>,
    pub(super) stored: StoredCount,
    /// The names in the last listing, and when that began.
    pub(super) files: Vec<String>,
    pub(super) listed_at: Option<Instant>,
    /// By file.
    pub(super) changes: BTreeMap<String, KnownChange>,
}

#[derive(Debug)]
pub(super) struct KnownChange {
    change: Change,
    saving: Saving,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Saving {
    Due,
    Begun,
    /// A later listing has the file, unless its count includes the change.
    Ended(Instant),
}

impl LedgerState {
    /// The changes that the count lacks.
    pub(super) fn unmerged(&self) -> impl Iterator<Item = &Change> {
        self.all()
            .filter(|change| !self.totals.count.merged.contains(&change.file))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Change> {
        self.changes.values().map(|known| &known.change)
    }

    /// Counts a change of this node. The next [`Ledger::save`] writes it.
    pub(super) fn add(&mut self, change: Change) {
        if self.changes.len() < self.files.len() + MOST_UNSAVED {
            self.changes.insert(
                change.file.clone(),
                KnownChange {
                    change,
                    saving: Saving::Due,
                },
            );
        }
    }
}

impl Ledger {
    pub(super) fn new(store: Arc<dyn Driver>, config: Live<Config>) -> Arc<Self> {
        let mirrors = mirror_scope(&config.get());
        let totals = Totals::new(QuotaCount::default(), &mirrors);
        let state = LedgerState {
            totals: Arc::new(totals),
            stored: StoredCount::default(),
            files: Vec::new(),
            listed_at: None,
            changes: BTreeMap::new(),
        };
        Arc::new(Self {
            store,
            mirrors,
            config,
            state: Mutex::new(state),
            reading: tokio::sync::Mutex::default(),
        })
    }

    /// Mirrors have limits of their own.
    pub(super) fn applies(&self, quota: &QuotaSettings, name: &Name) -> bool {
        quota.has(name) && !self.mirrors.contains(name)
    }

    /// Whether the count has all repositories that may have a quota.
    pub(super) fn covers_all(&self) -> bool {
        let prefixes = self.config.get().quotas.prefixes();
        let state = self.state.lock();
        prefixes
            .iter()
            .all(|prefix| state.totals.count.covers(prefix.as_ref()))
    }

    /// Adds up each quota now, so that no push has to while it holds the state.
    pub(super) fn totals_of(&self, count: QuotaCount) -> Arc<Totals> {
        let totals = Totals::new(count, &self.mirrors);
        for quota in self.quotas_among(totals.count.repositories.keys()) {
            totals.report(&quota);
        }
        Arc::new(totals)
    }

    /// The listed quotas, and the default in the namespaces of these repositories.
    pub(super) fn quotas_among<'a>(
        &self,
        names: impl Iterator<Item = &'a Name>,
    ) -> Vec<QuotaSettings> {
        let own = names.filter(|name| !self.mirrors.contains(name));
        self.config.get().quotas.all(own)
    }

    /// Writes the changes of this node. After a failure they count only here, until a later call succeeds.
    pub(super) async fn save(self: &Arc<Self>) {
        let mut writes = Vec::new();
        for known in self
            .state
            .lock()
            .changes
            .values_mut()
            .filter(|known| known.saving == Saving::Due)
        {
            known.saving = Saving::Begun;
            let content = known.change.repository.to_string().into();
            writes.extend(
                QUOTAS
                    .join(&known.change.file)
                    .map(|path| Put { path, content }),
            );
        }
        if writes.is_empty() {
            return;
        }

        // A task of its own, since the client may leave.
        let ledger = Arc::clone(self);
        let saving = tokio::spawn(async move {
            let saving = match ledger.store.put(writes.clone()).await {
                Ok(()) => Saving::Ended(Instant::now()),
                Err(error) => {
                    tracing::debug!(%error, "could not save a change of the quotas; other nodes count it later");
                    Saving::Due
                }
            };
            let mut state = ledger.state.lock();
            for write in writes {
                if let Some(known) = state.changes.get_mut(write.path.name()) {
                    known.saving = saving;
                }
            }
        });
        let _or_stopping = saving.await;
    }

    /// Takes back an upload that is refused after all.
    pub(super) async fn withdraw(&self, change: &Change) -> Result<(), StoreError> {
        self.store
            .remove_files(&[QUOTAS.join(&change.file)?])
            .await?;
        let _no_earlier_listing = self.reading.lock().await;
        self.state.lock().changes.remove(&change.file);
        Ok(())
    }

    /// Learns all that was saved before this call. It costs one listing, which callers at the same time share.
    pub(super) async fn refresh(&self) -> Result<(), StoreError> {
        let asked = Instant::now();
        let mut names = self.reading.lock().await;
        if self.state.lock().listed_at > Some(asked) {
            return Ok(());
        }

        for _ in 1..ATTEMPTS {
            match Box::pin(self.read(&mut names)).await {
                Err(StoreError::NotFound(_)) => {}
                read => return read,
            }
        }
        Box::pin(self.read(&mut names)).await
    }

    async fn read(&self, names: &mut HashMap<String, Name>) -> Result<(), StoreError> {
        let began = Instant::now();
        let entries = self.store.list_or_empty(&QUOTAS).await?;
        let files: Vec<String> = entries.into_iter().map(|entry| entry.name).collect();

        let mut stored = self.state.lock().stored;
        let mut totals = None;
        match files
            .iter()
            .filter_map(|file| QuotaCount::number_in(file))
            .max()
        {
            None => stored.is_readable = false,
            Some(number) if number == stored.number && stored.is_readable => {}
            Some(number) => {
                let content = self
                    .store
                    .get(&QUOTAS.join(&QuotaCount::file(number))?, LIMIT)
                    .await?;
                totals = QuotaCount::decode(&content).map(|count| self.totals_of(count));
                stored = StoredCount {
                    number,
                    bytes: content.len(),
                    is_readable: totals.is_some(),
                };
            }
        }

        if let Some(totals) = &totals {
            *names = hashes_in(&totals.count);
        }
        let changes = self.read_changes(&files, names).await?;

        let mut state = self.state.lock();
        state.changes.retain(|file, known| match known.saving {
            Saving::Ended(at) => at >= began || files.binary_search(file).is_ok(),
            Saving::Due | Saving::Begun => true,
        });
        for change in changes {
            state.changes.insert(
                change.file.clone(),
                KnownChange {
                    change,
                    saving: Saving::Ended(began),
                },
            );
        }
        if let Some(totals) = totals {
            state.totals = totals;
        }
        state.stored = stored;
        state.files = files;
        state.listed_at = Some(began);
        Ok(())
    }

    /// The changes that are new to this node. It reads one file for each repository that it does not know.
    async fn read_changes(
        &self,
        files: &[String],
        names: &mut HashMap<String, Name>,
    ) -> Result<Vec<Change>, StoreError> {
        let new: Vec<(&String, &str)> = {
            let state = self.state.lock();
            let unknown = files
                .iter()
                .filter(|file| !state.changes.contains_key(*file));
            unknown
                .filter_map(|file| Some((file, Change::repository_hash(file)?)))
                .collect()
        };

        let mut seen = HashSet::new();
        let unnamed = new
            .iter()
            .filter(|(_, hash)| !names.contains_key(*hash) && seen.insert(*hash));
        let paths: Vec<StorePath> = unnamed
            .filter_map(|(file, _)| QUOTAS.join(file).ok())
            .collect();
        if !paths.is_empty() {
            for content in self.store.get_each(&paths, Name::MAX_LEN).await? {
                let name = match content {
                    Err(StoreError::TooLarge { .. }) => continue,
                    content => String::from_utf8_lossy(&content?).parse::<Name>(),
                };
                names.extend(name.map(|name| (hash_of(&name), name)));
            }
        }
        Ok(new
            .into_iter()
            .filter_map(|(file, hash)| Change::parse(file, names.get(hash)?))
            .collect())
    }
}

pub(super) fn hashes_in(count: &QuotaCount) -> HashMap<String, Name> {
    count
        .repositories
        .keys()
        .map(|name| (hash_of(name), name.clone()))
        .collect()
}
