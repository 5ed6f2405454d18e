//! The content that is known not to match its digest.
//!
//! Each process keeps the recorded digests in memory, so that a request for other content costs no call to the store. A
//! request for a recorded digest asks the store, so that a replacement by any process shows at once.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_oci::{Digest, Manifest};
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{Driver, Optional as _, RateBudget, StoreError};
use roadstead_util::unix_seconds;

use crate::content;
use crate::files::{self, HashedFile};
use crate::sizes::StatedSizes;

/// Interval at which a registry calls [`DamageRecords::refresh`]: one small read, for which a bucket charges.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// After this time, all registries that can read the store know a new record.
pub const KNOWN_WITHIN: Duration = Duration::from_secs(4);
/// A request waits this long for the records after a pause in their reading. An outage of the store ends the wait.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(5);
/// Files of the records' directory that are listed, which bounds the memory.
const MOST_FILES: usize = 200_000;
/// Recorded content up to this size is hashed for each request: a replacement may have its size and its time.
const ALWAYS_HASHED: u64 = 1 << 20;
/// Remembered sizes of sound content for which clients state another size.
const PROVEN_SIZES: usize = 4096;

/// What the store holds under a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentState {
    Sound,
    Missing,
    /// Two reads gave the same wrong bytes.
    Damaged,
}

/// The records of a store.
#[derive(derive_more::Debug)]
#[debug("DamageRecords({:?})", self.count())]
pub struct DamageRecords {
    store: Arc<dyn Driver>,
    may_write: bool,
    /// Drops what caches know about content, since some of it is gone or has been replaced.
    on_change: Box<dyn Fn() + Send + Sync>,
    recorded: Mutex<HashSet<Digest>>,
    /// The length of `recorded`: most requests read no more.
    count: AtomicUsize,
    broken: AtomicUsize,
    /// Held while the records are read, so that an older listing does not replace a newer record.
    loaded: tokio::sync::Mutex<Option<LoadedChange>>,
    /// Whether a request has asked since [`Self::take_use`].
    is_used: AtomicBool,
    /// Whether the next request has to read the records first.
    is_paused: AtomicBool,
    catching_up: tokio::sync::Mutex<()>,
    stated: StatedSizes,
    proven: Mutex<HashMap<Digest, u64>>,
}

/// The content of [`own::DAMAGE_CHANGE`] when the records were read.
type LoadedChange = Option<String>;

impl DamageRecords {
    pub fn new(
        store: Arc<dyn Driver>,
        may_write: bool,
        on_change: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        Self {
            store,
            may_write,
            on_change: Box::new(on_change),
            recorded: Mutex::default(),
            count: AtomicUsize::new(0),
            broken: AtomicUsize::new(0),
            loaded: tokio::sync::Mutex::default(),
            is_used: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            catching_up: tokio::sync::Mutex::default(),
            stated: StatedSizes::default(),
            proven: Mutex::default(),
        }
    }

    /// Reads the records, if they have changed.
    pub async fn refresh(&self) -> Result<(), StoreError> {
        let store = &*self.store;
        let change = files::CHANGE.load_lenient(store).await?;
        let mut loaded = self.loaded.lock().await;
        if loaded.as_ref() == Some(&change) {
            return Ok(());
        }
        let entries = store.list(&own::DAMAGED, None, MOST_FILES).await;
        let entries = entries.optional()?.unwrap_or_default();
        let broken = files::BROKEN.load_lenient(store).await?;
        self.broken
            .store(broken.unwrap_or_default(), Ordering::Relaxed);
        if loaded.is_some() {
            (self.on_change)();
        }
        let digests = entries
            .iter()
            .filter_map(|entry| files::recorded_digest(&entry.name));
        self.update(|recorded| *recorded = digests.collect());
        *loaded = Some(change);
        Ok(())
    }

    /// For a report. A store in which no damage was ever announced costs one request.
    pub async fn read_announced(&self) -> Result<(), StoreError> {
        self.loaded.lock().await.get_or_insert(None);
        self.refresh().await
    }

    /// Whether a request has needed the records since the last call.
    pub fn take_use(&self) -> bool {
        self.is_used.swap(false, Ordering::SeqCst)
    }

    /// To be called in place of each [`refresh`](Self::refresh) that an idle registry leaves out.
    pub fn pause(&self) {
        self.is_paused.store(true, Ordering::SeqCst);
    }

    /// Reads the records, if a refresh was left out. Call it before [`is_recorded`](Self::is_recorded).
    pub async fn catch_up(&self) {
        if !self.is_used.load(Ordering::SeqCst) {
            self.is_used.store(true, Ordering::SeqCst);
        }
        if self.is_paused.load(Ordering::SeqCst) {
            Box::pin(self.end_pause()).await;
        }
    }

    /// A failure is that of a periodic refresh: the request goes on with what is known.
    async fn end_pause(&self) {
        let _one_for_all = self.catching_up.lock().await;
        if self.is_paused.load(Ordering::SeqCst) {
            let refreshing = RequestBudget::scope(None, self.refresh());
            let _repeated_soon = tokio::time::timeout(CATCH_UP_WITHIN, refreshing).await;
            self.is_paused.store(false, Ordering::SeqCst);
        }
    }

    fn update(&self, change: impl FnOnce(&mut HashSet<Digest>)) {
        let mut recorded = self.recorded.lock();
        change(&mut recorded);
        self.count.store(recorded.len(), Ordering::SeqCst);
    }

    /// The number of records.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    /// The number of missing files and broken links that the last verification found.
    pub fn broken_references(&self) -> usize {
        self.broken.load(Ordering::Relaxed)
    }

    pub(crate) fn digests(&self) -> Vec<Digest> {
        self.recorded.lock().iter().cloned().collect()
    }

    /// Whether this process knows a record, which may be out of date.
    pub fn is_recorded(&self, digest: &Digest) -> bool {
        self.count() > 0 && self.recorded.lock().contains(digest)
    }

    /// Whether the content is known to be damaged. Call it before a cache is asked for the content.
    pub async fn is_damaged(&self, digest: &Digest) -> Result<bool, StoreError> {
        self.catch_up().await;
        if !self.is_recorded(digest) {
            return Ok(false);
        }
        Box::pin(self.is_still_damaged(digest)).await
    }

    /// Another registry or an operator may have replaced the file, and left the record.
    async fn is_still_damaged(&self, digest: &Digest) -> Result<bool, StoreError> {
        let Some(record) = files::record_of(digest)?.load_lenient(&*self.store).await? else {
            self.forget(digest);
            return Ok(false);
        };
        if record.size > ALWAYS_HASHED
            && let Some(now) = self.store.stat_optional(&layout::blob_data(digest)).await?
            && now.size == record.size
            && now.modified.map(unix_seconds) == record.modified
        {
            return Ok(true);
        }
        Ok(self.examine(digest).await? == ContentState::Damaged)
    }

    /// Remembers for a while which sizes a manifest states.
    pub fn remember_sizes(&self, manifest: &Manifest) {
        for child in manifest.children() {
            self.stated
                .insert(&child.descriptor().digest, child.descriptor().size);
        }
    }

    /// Whether stored content is empty, or has another size than `stated` or, without that, a recent manifest.
    pub fn is_size_suspect(&self, digest: &Digest, stored: u64, stated: Option<u64>) -> bool {
        if stored == 0 {
            return Digest::of(digest.algorithm(), b"") != *digest;
        }
        let differs = stated.map_or_else(
            || self.stated.contradicts(digest, stored),
            |it| it != stored,
        );
        differs && self.proven.lock().get(digest) != Some(&stored)
    }

    /// Whether content with a suspect size is damaged. Its bytes decide, since the manifest may be wrong.
    pub async fn has_wrong_size(
        &self,
        digest: &Digest,
        stored: u64,
        stated: Option<u64>,
    ) -> Result<bool, StoreError> {
        if !self.is_size_suspect(digest, stored, stated) {
            return Ok(false);
        }
        let (state, size) = Box::pin(self.examine_within(digest, None)).await?;
        if state == ContentState::Sound {
            let mut proven = self.proven.lock();
            if proven.len() >= PROVEN_SIZES {
                proven.clear();
            }
            proven.insert(digest.clone(), size);
        }
        Ok(state == ContentState::Damaged)
    }

    /// Hashes the content, and writes or removes its record. An error proves nothing about it.
    pub async fn examine(&self, digest: &Digest) -> Result<ContentState, StoreError> {
        Ok(Box::pin(self.examine_within(digest, None)).await?.0)
    }

    /// Also returns the size.
    pub(crate) async fn examine_within(
        &self,
        digest: &Digest,
        budget: Option<&RateBudget>,
    ) -> Result<(ContentState, u64), StoreError> {
        let read = || content::hash(&*self.store, digest, budget);
        let (first, last) = match read().await {
            Ok(Some(sound)) if sound.found == *digest => (None, Some(sound)),
            Ok(None) => (None, None),
            Ok(wrong) => (wrong, read().await?),
            // A bucket fails the readers of an object that is replaced or collected.
            Err(_failed) => (None, read().await?),
        };
        let size = last.as_ref().map_or(0, |last| last.size);
        let state = match last {
            None => ContentState::Missing,
            Some(last) if last.found == *digest => ContentState::Sound,
            Some(last) if first.as_ref() == Some(&last) => {
                self.record(digest, &last).await;
                return Ok((ContentState::Damaged, size));
            }
            Some(_) => {
                let cause = "two reads gave different results";
                return Err(StoreError::other(format!("reading {digest}"), cause));
            }
        };
        self.remove_record(digest).await;
        Ok((state, size))
    }

    async fn record(&self, digest: &Digest, damaged: &HashedFile) {
        if !self.may_write {
            return;
        }
        match self.write_record(digest, damaged).await {
            Ok(()) => {
                let _no_older_listing = self.loaded.lock().await;
                self.update(|recorded| recorded.extend([digest.clone()]));
            }
            Err(error) => {
                tracing::error!(%error, %digest, "could not record that content is damaged, so registries still serve it");
            }
        }
    }

    async fn write_record(&self, digest: &Digest, damaged: &HashedFile) -> Result<(), StoreError> {
        let (store, file) = (&*self.store, files::record_of(digest)?);
        if file.load_lenient(store).await?.as_ref() == Some(damaged) {
            return Ok(());
        }
        if let Err(error) = content::keep_copy(store, digest, damaged).await {
            tracing::warn!(%error, %digest, "could not keep a copy of damaged content");
        }
        file.save(store, damaged).await?;
        tracing::error!(
            %digest,
            "stored content does not match its digest, and is no longer served: push the image again; `roadstead verify` lists the affected tags"
        );
        self.announce().await;
        Ok(())
    }

    fn forget(&self, digest: &Digest) {
        (self.on_change)();
        self.update(|recorded| {
            recorded.remove(digest);
        });
    }

    /// Call it when the right bytes have been stored.
    pub async fn remove_record(&self, digest: &Digest) {
        self.catch_up().await;
        if !self.is_recorded(digest) {
            return;
        }
        self.forget(digest);
        if self.may_write {
            let removal = async {
                self.store
                    .remove_if_exists(&files::record_of(digest)?.path)
                    .await
            };
            match Box::pin(removal).await {
                Ok(()) => tracing::info!(%digest, "damaged content has been replaced or removed"),
                Err(error) => {
                    tracing::warn!(%error, %digest, "could not remove the record of content that is no longer damaged");
                }
            }
            Box::pin(self.announce()).await;
        }
    }

    /// Makes all registries read the records again, and drop their caches. Returns whether that succeeded.
    pub async fn announce(&self) -> bool {
        (self.on_change)();
        if !self.may_write {
            return false;
        }
        let change = uuid::Uuid::new_v4().to_string();
        let saved = files::CHANGE.save(&*self.store, &change).await;
        if let Err(error) = &saved {
            tracing::warn!(%error, "could not tell other processes about damaged content; `roadstead verify` repeats that");
        }
        saved.is_ok()
    }
}
