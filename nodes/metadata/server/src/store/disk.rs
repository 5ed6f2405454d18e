//! The layout of the database file, and how it is loaded.

use std::path::Path;

use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use roadstead_machine::Machine;
use roadstead_util::{open_database, random_bytes};

use super::{LogCache, MemberStoreError, Snapshot, StoredState};
use crate::types::{EncodingError, Incarnation, LogId, RaftEntry, Vote, decode, encode};

pub(super) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// Single values by name.
pub(super) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

pub(super) const VOTE: &str = "vote";
pub(super) const PURGED: &str = "purged";
pub(super) const SNAPSHOT_META: &str = "snapshot-meta";
pub(super) const SNAPSHOT_STATE: &str = "snapshot-state";
const MEMBER: &str = "member";
const INCARNATION: &str = "incarnation";

/// Short enough to read, and apart from configured ids. The rare second member with an id is refused.
const DRAWN_IDS: std::ops::Range<u64> = 100_000..1_000_000;

/// Page cache of redb. The log is in memory anyway: this holds the pages that a commit touches.
const CACHE_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Disk {
    pub(super) database: Database,
}

impl Disk {
    pub(super) fn open(path: &Path) -> Result<Self, MemberStoreError> {
        // The state includes the secret that signs upload sessions.
        let opened = open_database(&builder(), path);
        let database = opened.map_err(|error| match error {
            redb::DatabaseError::DatabaseAlreadyOpen => MemberStoreError::InUse,
            other => other.into(),
        })?;
        Self::with(database)
    }

    pub(super) fn on(backend: impl redb::StorageBackend) -> Result<Self, MemberStoreError> {
        Self::with(builder().create_with_backend(backend)?)
    }

    fn with(database: Database) -> Result<Self, MemberStoreError> {
        let write = database.begin_write()?;
        write.open_table(LOG)?;
        write.open_table(META)?;
        write.commit()?;
        Ok(Self { database })
    }

    /// Binds the file to a member, and creates its incarnation once; without `id`, its id, too.
    pub(super) fn settle(&self, id: Option<u64>) -> Result<(u64, Incarnation), MemberStoreError> {
        if let (Some(member), Some(incarnation)) = (self.value(MEMBER)?, self.value(INCARNATION)?) {
            if id.is_some_and(|id| id != member) {
                return Err(MemberStoreError::OtherMember(member));
            }
            return Ok((member, incarnation));
        }
        let incarnation: Incarnation = random_bytes().map_err(MemberStoreError::Randomness)?;
        let [a, b, c, d, ..] = incarnation;
        let drawn = u64::from(u32::from_be_bytes([a, b, c, d])) % (DRAWN_IDS.end - DRAWN_IDS.start);
        let id = id.unwrap_or(DRAWN_IDS.start + drawn);
        let write = self.database.begin_write()?;
        {
            let mut meta = write.open_table(META)?;
            let form = |source| MemberStoreError::Form {
                what: MEMBER,
                source,
            };
            meta.insert(MEMBER, encode(&id).map_err(form)?.as_slice())?;
            meta.insert(INCARNATION, encode(&incarnation).map_err(form)?.as_slice())?;
        }
        write.commit()?;
        Ok((id, incarnation))
    }

    /// Loads log and state.
    pub(super) fn load(&self) -> Result<(LogCache, StoredState), MemberStoreError> {
        let mut log = LogCache {
            purged: self.value::<LogId>(PURGED)?,
            vote: self.value::<Vote>(VOTE)?,
            ..LogCache::default()
        };
        let mut state = StoredState::default();
        if let Some(snapshot) = self.snapshot()? {
            state.machine = Machine::decode(&snapshot.state).map_err(MemberStoreError::State)?;
            state.applied = snapshot.meta.last_log_id;
            state.membership = snapshot.meta.last_membership;
            log.snapshot = snapshot.state.len() as u64;
        }
        let applied = state.applied.map(|id| id.index);
        let read = self.database.begin_read()?;
        let first = log.purged.map_or(0, |id| id.index + 1);
        for (next, item) in (first..).zip(read.open_table(LOG)?.range(first..)?) {
            let (index, bytes) = item?;
            if index.value() != next {
                return Err(MemberStoreError::Gap(index.value()));
            }
            let form = |source| MemberStoreError::Form {
                what: "log entry",
                source,
            };
            let entry: RaftEntry = decode(bytes.value()).map_err(form)?;
            let length = bytes.value().len() as u64;
            if Some(index.value()) > applied {
                log.since_snapshot += length;
            }
            log.entries.insert(index.value(), (entry, length));
        }
        Ok((log, state))
    }

    pub(super) fn snapshot(&self) -> Result<Option<Snapshot>, MemberStoreError> {
        let Some(meta) = self.value(SNAPSHOT_META)? else {
            return Ok(None);
        };
        let state = self.bytes(SNAPSHOT_STATE)?.ok_or(MemberStoreError::Form {
            what: SNAPSHOT_STATE,
            source: EncodingError::Empty,
        })?;
        Ok(Some(Snapshot { meta, state }))
    }

    fn value<T: serde::de::DeserializeOwned>(
        &self,
        name: &'static str,
    ) -> Result<Option<T>, MemberStoreError> {
        let form = |source| MemberStoreError::Form { what: name, source };
        let bytes = self.bytes(name)?;
        bytes.map(|bytes| decode(&bytes).map_err(form)).transpose()
    }

    fn bytes(&self, name: &str) -> Result<Option<Vec<u8>>, MemberStoreError> {
        let read = self.database.begin_read()?;
        let found = read.open_table(META)?.get_owned(name)?;
        Ok(found.map(|bytes| bytes.value().to_vec()))
    }
}

fn builder() -> redb::Builder {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    builder
}
