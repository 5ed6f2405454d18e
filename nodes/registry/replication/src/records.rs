//! The records of this site: a log in the store, which the leader writes and every node can follow.

mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use futures::{StreamExt as _, stream};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use roadstead_config::ReplicationSettings;
use roadstead_content::{Backend, RegistryError};
use roadstead_journal::History;
use roadstead_metadata_client::{Timestamp, Unavailable};
use roadstead_oci::{Digest, Name, Tag};
use roadstead_storage_driver::layout::own::REPLICATION_LOG;
use roadstead_storage_driver::{Driver, Optional as _, Put, StoreError, StorePath};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::deletion_limit::fingerprint;
use crate::record::{Key, Record, WRITE_TIME};
use crate::version::Target;
pub(crate) use table::{Head, Line, LogFile, Table};

/// Far more than the largest file that a leader writes.
const LIMIT: usize = 64 << 20;

/// Files that are read or removed at a time.
const AT_ONCE: usize = 8;

/// A failed write ends the leadership, and the next leader compares everything: so it is tried a few times.
const ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Some stores report the time of a file in whole seconds.
const TIME_STEP: Duration = Duration::from_secs(1);

/// When a tag was pushed; a replicated one to its first site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OriginalPush {
    At(SystemTime),
    /// The tag was restored or repaired since.
    Restored(SystemTime),
    /// A listed peer tells no times: after the listing that lacked the tag, if there was one, and before its copy.
    Between(Option<SystemTime>, SystemTime),
}

/// Cheap to clone. It reads nothing before its first use. The log outlasts the section `replication`, with the push times.
#[derive(Debug, Clone)]
pub struct Records(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    store: Arc<dyn Driver>,
    table: RwLock<Table>,
    /// Held while the log is read. Has the start of the last reading that succeeded.
    reading: Mutex<Option<Instant>>,
    /// This process writes the log, so the table is current.
    is_leading: AtomicBool,
    written: watch::Sender<()>,
}

/// This process writes the log until this is dropped.
#[derive(Debug)]
pub(crate) struct Leading(Records);

impl Drop for Leading {
    fn drop(&mut self) {
        self.0.0.is_leading.store(false, Ordering::SeqCst);
    }
}

fn file_name(number: u64) -> String {
    format!("{number:020}")
}

fn path(number: u64) -> Result<StorePath, StoreError> {
    Ok(REPLICATION_LOG.join(&file_name(number))?)
}

fn unreadable(why: &str) -> StoreError {
    StoreError::other(format!("reading {REPLICATION_LOG}"), why.to_owned())
}

impl Records {
    pub fn new(store: Arc<dyn Driver>) -> Self {
        Self(Arc::new(Shared {
            store,
            table: RwLock::default(),
            reading: Mutex::default(),
            is_leading: AtomicBool::new(false),
            written: watch::Sender::default(),
        }))
    }

    pub(crate) fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.0.table.read()
    }

    pub(crate) fn table_mut(&self) -> RwLockWriteGuard<'_, Table> {
        self.0.table.write()
    }

    pub(crate) fn is_leading(&self) -> bool {
        self.0.is_leading.load(Ordering::SeqCst)
    }

    /// A blank record if there is none.
    pub(crate) fn get(&self, name: &Name, key: &Key) -> Record {
        self.table().get(name, key)
    }

    /// Whether a client has deleted it: at this site, or at a peer whose deletion was followed.
    pub(crate) fn is_deleted(&self, name: &Name, key: &Key) -> bool {
        self.get(name, key).state.target == Target::Deleted
    }

    /// The time for which a peer still keeps this tag because of a use.
    pub fn kept_by_peers(&self, name: &Name, tag: &Tag, now: SystemTime) -> Option<Duration> {
        let until = self
            .get(name, &Key::Tag(tag.clone()))
            .kept
            .into_values()
            .max()?;
        SystemTime::from(until).duration_since(now).ok()
    }

    /// Reports the writes of this process.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.0.written.subscribe()
    }

    /// The push time of a tag whose link has the time `file`. `None` if that time is all that is known.
    pub fn original_push(
        &self,
        history: &History,
        (tag, digest): (&Tag, &Digest),
        file: SystemTime,
    ) -> Option<OriginalPush> {
        let image = (&history.name, tag, digest);
        let Some(entry) = history.entry_of(tag, digest, file) else {
            return self.replicated_push(image, file);
        };
        // The file orders the pushes of one millisecond.
        let written = if entry.at == Timestamp::from(file) {
            file
        } else {
            entry.at.into()
        };
        let pushed = entry.pushed.map_or(written, SystemTime::from);
        let recorded = if entry.cause.is_restoration() {
            OriginalPush::Restored(pushed)
        } else {
            OriginalPush::At(pushed)
        };
        // A repeated push at a peer changes only the record.
        self.replicated_push(image, written.min(file))
            .or(Some(recorded))
    }

    /// `None` unless replication has written the tag.
    fn replicated_push(
        &self,
        (name, tag, digest): (&Name, &Tag, &Digest),
        file: SystemTime,
    ) -> Option<OriginalPush> {
        let record = self.get(name, &Key::Tag(tag.clone()));
        let record = record.fulfilled(Some(digest));
        let (time, listed) = (Timestamp(record.state.time), record.listed.as_ref());
        // Release 1.0.0 recorded no time for the link of a listed tag.
        let written = record
            .written
            .or_else(|| listed.map(|_| time.plus(WRITE_TIME)))?;
        let is_copy =
            record.digest() == Some(digest) && file <= SystemTime::from(written) + TIME_STEP;
        let time = record.push_time().min(written).into();
        is_copy.then(|| match listed {
            None => OriginalPush::At(time),
            Some(listed) => OriginalPush::Between(listed.after.map(SystemTime::from), time),
        })
    }

    /// The time by which a tag is shown and sorted, given that of its link. `None` if it may be of any age.
    pub fn push_time(
        &self,
        history: &History,
        tag: (&Tag, &Digest),
        file: Option<SystemTime>,
    ) -> Option<SystemTime> {
        match self.original_push(history, tag, file?) {
            None => file,
            Some(OriginalPush::At(time) | OriginalPush::Restored(time)) => Some(time),
            Some(OriginalPush::Between(earliest, latest)) => earliest.map(|_| latest),
        }
    }

    /// Reads what the leader has written. Callers that wait at the same time share one reading.
    pub async fn refresh(&self) -> Result<(), StoreError> {
        let (records, asked) = (self.clone(), Instant::now());
        if self.0.is_leading.load(Ordering::SeqCst) {
            return Ok(());
        }
        // A long first reading outlasts the request that began it.
        let reading = tokio::spawn(async move {
            let mut last = records.0.reading.lock().await;
            if records.0.is_leading.load(Ordering::SeqCst) || *last > Some(asked) {
                return Ok(());
            }
            let began = Instant::now();
            if !records.read_new().await? && records.load().await?.is_some() {
                return Err(unreadable(
                    "files are damaged or missing; at a site that no longer replicates, restore them from a backup, or remove the directory and with it the push times of copied tags",
                ));
            }
            *last = Some(began);
            Ok(())
        });
        reading.await.map_err(|it| unreadable(&it.to_string()))?
    }

    /// Refreshes the table if the log has a next file. Otherwise it costs no listing.
    pub(crate) async fn follow(&self) -> Result<(), StoreError> {
        let next = self.table().number + 1;
        if self.0.is_leading.load(Ordering::SeqCst) || self.read(next).await?.is_none() {
            return Ok(());
        }
        self.refresh().await
    }

    /// The numbers of the files from this one on.
    async fn numbers(&self, from: u64) -> Result<Vec<u64>, StoreError> {
        let after = from.checked_sub(1).map(file_name);
        let listing = self
            .0
            .store
            .list(&REPLICATION_LOG, after.as_deref(), usize::MAX)
            .await;
        let entries = listing.optional()?.unwrap_or_default();
        let names = entries.iter().filter(|it| it.name.len() == 20);
        Ok(names.filter_map(|it| it.name.parse().ok()).collect())
    }

    /// `None` if the file is missing or damaged.
    async fn read(&self, number: u64) -> Result<Option<LogFile>, StoreError> {
        let bytes = self.0.store.get_lenient(&path(number)?, LIMIT).await?;
        let bytes = bytes.unwrap_or_default();
        if LogFile::is_of_later_release(&bytes) {
            return Err(unreadable("a later release wrote it; upgrade this node"));
        }
        Ok(LogFile::decode(&bytes))
    }

    /// Adds the new files to the table. Returns `false` if they do not continue it.
    async fn read_new(&self) -> Result<bool, StoreError> {
        let (known, head) = {
            let table = self.table();
            (table.number, table.head.clone())
        };
        if known == 0 {
            return Ok(false);
        }
        let numbers = self.numbers(known).await?;
        if numbers.first() != Some(&known) {
            return Ok(false);
        }
        let new = stream::iter(known + 1..=numbers[numbers.len() - 1]);
        let mut files = new.map(|number| self.read(number)).buffered(AT_ONCE);
        let mut number = known;
        while let Some(file) = files.next().await {
            let continues =
                |it: &LogFile| (&it.head.writer, it.head.first) == (&head.writer, head.first);
            let Some(file) = file?.filter(continues) else {
                return Ok(false);
            };
            number += 1;
            self.table_mut().add(number, file);
        }
        Ok(true)
    }

    /// Replaces the table. If the log is damaged, returns the number of its last file instead.
    async fn load(&self) -> Result<Option<u64>, StoreError> {
        let mut table = Table::default();
        if let Some(&last) = self.numbers(0).await?.last() {
            let first = self.read(last).await?.map(|it| it.head.first);
            let Some(first) = first.filter(|it| *it <= last) else {
                return Ok(Some(last));
            };
            let files = stream::iter(first..=last)
                .map(|number| async move { self.read(number).await.map(|file| (number, file)) });
            let mut files = files.buffered(AT_ONCE);
            while let Some(file) = files.next().await {
                let (number, Some(file)) = file? else {
                    return Ok(Some(last));
                };
                table.add(number, file);
            }
        }
        *self.table_mut() = table;
        Ok(None)
    }

    /// Reads the log, and writes a file with a new writer: then the next write of any other leader fails.
    pub(crate) async fn lead(
        &self,
        backend: &Backend,
        settings: &ReplicationSettings,
    ) -> Result<Leading, RegistryError> {
        let _reading = self.0.reading.lock().await;
        *self.table_mut() = Table::default();
        if let Some(last) = self.load().await? {
            tracing::warn!(
                "replication: files in {REPLICATION_LOG} are damaged or missing, so the records begin anew; no image is deleted, but deleted images may return from peers"
            );
            self.table_mut().number = last;
        }
        let (mut head, number) = {
            let table = self.table();
            (table.head.clone(), table.number)
        };
        let random = || roadstead_util::hex(&uuid::Uuid::new_v4().as_bytes()[..6]);
        if head.first == 0 {
            head.first = number + 1;
        }
        if head.site != settings.site {
            (head.site, head.id) = (settings.site.clone(), random());
        }
        // Rules that return later are new, too: deletions have passed them by.
        for (name, deletion_limit) in &mut head.brakes {
            let mut peers = settings.peers.iter();
            if !peers.any(|it| it.name == *name && fingerprint(it) == deletion_limit.rules) {
                deletion_limit.rules.clear();
            }
        }
        // Without records, no earlier deletion can remove anything.
        if self.table().len() == 0 {
            for peer in &settings.peers {
                head.brakes.entry(peer.name.clone()).or_default().rules = fingerprint(peer);
            }
        }
        if !head.writer.is_empty() {
            tracing::debug!(target: "recovery", "took over the replication log");
        }
        (head.writer, head.is_compared) = (random(), false);
        self.append(backend, head, Vec::new()).await?;
        self.0.is_leading.store(true, Ordering::SeqCst);
        Ok(Leading(self.clone()))
    }

    /// Creates the next file, under this node's lease. After a failure the caller must not lead on.
    pub(crate) async fn append(
        &self,
        backend: &Backend,
        head: Head,
        lines: Vec<Line>,
    ) -> Result<(), RegistryError> {
        let (number, file) = (self.table().number + 1, LogFile { head, lines });
        let put = Put {
            path: path(number)?,
            content: file.encode().into(),
        };
        let mut attempts = 1;
        let stored = loop {
            match create(backend, &put).await {
                Err(_) if attempts < ATTEMPTS && backend.lease.is_held() => attempts += 1,
                stored => break stored?,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        if stored != put.content {
            return Err(Unavailable::because("another node has begun to replicate").into());
        }
        self.table_mut().add(number, file);
        self.0.written.send_replace(());
        Ok(())
    }

    /// Whether the store has the files of the table, and no later one.
    pub(crate) async fn is_intact(&self) -> Result<bool, StoreError> {
        let (first, last) = {
            let table = self.table();
            (table.head.first, table.number)
        };
        Ok(self.numbers(first).await?.into_iter().eq(first..=last))
    }

    pub(crate) async fn remove_before(&self, number: u64) -> Result<(), StoreError> {
        let mut old = self.numbers(0).await?;
        old.retain(|it| *it < number);
        let removals = stream::iter(old)
            .map(|it| async move { self.0.store.remove_if_exists(&path(it)?).await });
        let mut removals = removals.buffer_unordered(AT_ONCE);
        while let Some(removed) = removals.next().await {
            removed?;
        }
        Ok(())
    }
}

/// Writes a file unless it exists, and returns its content.
async fn create(backend: &Backend, put: &Put) -> Result<bytes::Bytes, RegistryError> {
    backend.create_record(put.clone()).await?;
    Ok(backend.store.get(&put.path, LIMIT).await?)
}
