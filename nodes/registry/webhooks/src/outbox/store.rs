//! The queues in one file that survives a power cut at any point (redb: copy on write, checksums).

mod pulls;

use std::collections::HashMap;

use bytes::Bytes;
use redb::backends::InMemoryBackend;
use redb::{
    Database, Durability, ReadableDatabase as _, ReadableTable as _, Table, TableDefinition,
    WriteTransaction,
};
use roadstead_util::{Reserve, is_disk_full, open_database, system_clock};

use crate::event::is_expired;
use crate::options::{EventQueueLimits, QueueLocation};
use crate::outbox::{QueueKey, is_of_pulls, is_set_aside, shown_name};

/// One row: the version of the format.
const FORMAT: TableDefinition<'_, (), u32> = TableDefinition::new("format");
const VERSION: u32 = 1;

/// From an endpoint's name, with a number for equal names, to its queue.
const QUEUES: TableDefinition<'_, (&str, u32), QueueRow> = TableDefinition::new("queues");

/// The same for the events that are set aside.
const SET_ASIDE: TableDefinition<'_, (&str, u32), QueueRow> = TableDefinition::new("set aside");

/// The first number of a queue in [`SET_ASIDE`]. Both tables share [`EVENTS`], so their numbers must differ.
const FIRST_SET_ASIDE: u32 = 1 << 31;

/// The queue's number, its first position, the position after its last, and its bytes.
type QueueRow = (u32, u64, u64, u64);

/// From queue and position to the envelope.
const EVENTS: TableDefinition<'_, (u32, u64), &[u8]> = TableDefinition::new("events");

/// From a queue's name in the storage to the series of batches that copies it.
const SERIES: TableDefinition<'_, &str, SeriesRow> = TableDefinition::new("series");

/// The node's id, and its number for the series.
pub(crate) type SeriesRow = (u128, u64);

/// redb's page cache: enough for the pages of a commit and the heads of the queues.
const CACHE_BYTES: usize = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum QueueStoreError {
    #[error(transparent)]
    Database(Box<redb::Error>),
    #[error("another process has the file open")]
    InUse,
    #[error("I/O error: {0}")]
    Full(std::io::Error),
    #[error("the file is closed after a failure")]
    Closed,
    #[error("the file has the unknown format {0}")]
    Format(u32),
}

impl<E: Into<redb::Error>> From<E> for QueueStoreError {
    fn from(error: E) -> Self {
        match error.into() {
            redb::Error::DatabaseAlreadyOpen => Self::InUse,
            redb::Error::Io(error) if is_disk_full(&error) => Self::Full(error),
            other => Self::Database(Box::new(other)),
        }
    }
}

/// A change of the queues.
#[derive(Debug)]
pub(crate) enum QueueChange {
    /// An event for these queues.
    Add { queues: Vec<usize>, envelope: Bytes },
    /// Delivered events, up to this position.
    Delivered { queue: usize, sequence: u64 },
}

/// The extent of a queue in the file. Positions grow and are not reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cursor {
    number: u32,
    pub(crate) head: u64,
    next: u64,
    bytes: u64,
}

impl Cursor {
    pub(crate) fn pending(&self) -> u64 {
        self.next - self.head
    }
}

/// The open file. After an error it must be reopened, since the state of the last changes is unknown.
#[derive(Debug)]
pub(crate) struct QueueStore {
    database: Database,
    limits: EventQueueLimits,
    /// Of the file's disk; `None` in memory.
    reserve: Option<Reserve>,
    /// Whether each queue holds pulls.
    of_pulls: Vec<bool>,
    pub(crate) cursors: Vec<Cursor>,
}

impl QueueStore {
    /// Opens or creates the file, with a queue for each key. Other queues are deleted once their events have expired.
    pub(crate) fn open(
        home: &QueueLocation,
        keys: &[QueueKey],
        limits: EventQueueLimits,
    ) -> Result<Self, QueueStoreError> {
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES);
        let QueueLocation::File(path) = home else {
            let database = builder.create_with_backend(InMemoryBackend::new())?;
            return Self::over(database, keys, limits);
        };

        // The file is private: events contain user names and repositories.
        let mut store = Self::over(open_database(&builder, path)?, keys, limits)?;
        store.reserve = Some(Reserve::beside(path));
        Ok(store)
    }

    pub(crate) fn over(
        database: Database,
        keys: &[QueueKey],
        limits: EventQueueLimits,
    ) -> Result<Self, QueueStoreError> {
        let begin = database.begin_write()?;
        check_format(&begin)?;
        let cursors = settle(&begin, keys)?;
        begin.commit()?;
        Ok(Self {
            database,
            limits,
            reserve: None,
            of_pulls: keys.iter().map(|(name, _)| is_of_pulls(name)).collect(),
            cursors,
        })
    }

    /// Applies changes in order. They are on the disk when it returns, if `durable`, otherwise with the next durable ones.
    /// Returns the number of events that were dropped from each queue.
    pub(crate) fn apply(
        &mut self,
        changes: &[QueueChange],
        durable: bool,
    ) -> Result<Vec<u64>, QueueStoreError> {
        let mut write = self.database.begin_write()?;
        if !durable {
            write.set_durability(Durability::None)?;
        }
        let mut cursors = self.cursors.clone();
        let mut dropped = vec![0; cursors.len()];
        {
            let mut events = write.open_table(EVENTS)?;
            for change in changes {
                match change {
                    QueueChange::Add { queues, envelope } => {
                        for &queue in queues {
                            let cursor = &mut cursors[queue];
                            dropped[queue] += if self.refuses_pull(queue, cursor) {
                                1
                            } else {
                                add(&mut events, cursor, envelope, self.limits)?
                            };
                        }
                    }
                    QueueChange::Delivered { queue, sequence } => {
                        let cursor = &mut cursors[*queue];
                        while cursor.head <= *sequence && cursor.head < cursor.next {
                            remove_first(&mut events, cursor)?;
                        }
                    }
                }
            }
        }
        // Even an empty commit takes pages of a full disk.
        if !durable && cursors == self.cursors {
            write.abort()?;
            return Ok(dropped);
        }
        save(&write, &self.cursors, &cursors)?;
        write.commit()?;
        self.cursors = cursors;
        Ok(dropped)
    }

    /// Durable when it returns.
    pub(crate) fn replace_series(
        &self,
        queue: &str,
        series: SeriesRow,
    ) -> Result<Option<SeriesRow>, QueueStoreError> {
        let write = self.database.begin_write()?;
        let mut table = write.open_table(SERIES)?;
        let previous = table.insert(queue, series)?.map(|row| row.value());
        drop(table);
        write.commit()?;
        Ok(previous)
    }

    /// The events from a position on, with their positions: at most `count`, and `bytes` after the first one.
    pub(crate) fn read(
        &self,
        queue: usize,
        from: u64,
        count: usize,
        bytes: usize,
    ) -> Result<Vec<(u64, Bytes)>, QueueStoreError> {
        let cursor = &self.cursors[queue];
        let from = from.max(cursor.head);
        if from >= cursor.next {
            return Ok(Vec::new());
        }
        let read = self.database.begin_read()?;
        let events = read.open_table(EVENTS)?;
        let (mut found, mut room) = (Vec::new(), bytes);
        for item in events.range((cursor.number, from)..(cursor.number, cursor.next))? {
            let (sequence, envelope) = item?;
            let envelope = envelope.value();
            if found.len() == count || (!found.is_empty() && envelope.len() > room) {
                break;
            }
            room = room.saturating_sub(envelope.len());
            found.push((sequence.value().1, Bytes::copy_from_slice(envelope)));
        }
        Ok(found)
    }
}

type EventTable<'txn> = Table<'txn, (u32, u64), &'static [u8]>;
type QueueTable<'txn> = Table<'txn, (&'static str, u32), QueueRow>;

/// Appends an event, and drops the oldest ones if the queue is full. Returns the number of dropped events, including this one if
/// it is larger than the queue.
fn add(
    events: &mut EventTable<'_>,
    cursor: &mut Cursor,
    envelope: &Bytes,
    limits: EventQueueLimits,
) -> Result<u64, QueueStoreError> {
    let size = envelope.len() as u64;
    if size > limits.bytes || limits.events == 0 {
        return Ok(1);
    }
    let mut dropped = 0;
    while cursor.pending() > 0
        && (cursor.pending() >= limits.events || cursor.bytes > limits.bytes - size)
    {
        remove_first(events, cursor)?;
        dropped += 1;
    }
    events.insert((cursor.number, cursor.next), envelope.as_ref())?;
    cursor.next += 1;
    cursor.bytes += size;
    Ok(dropped)
}

fn remove_first(events: &mut EventTable<'_>, cursor: &mut Cursor) -> Result<(), QueueStoreError> {
    let removed = events.remove((cursor.number, cursor.head))?;
    let size = removed.map_or(0, |envelope| envelope.value().len() as u64);
    cursor.bytes = cursor.bytes.saturating_sub(size);
    cursor.head += 1;
    Ok(())
}

/// Writes changed cursors.
fn save(
    write: &WriteTransaction,
    before: &[Cursor],
    after: &[Cursor],
) -> Result<(), QueueStoreError> {
    for (before, after) in before.iter().zip(after) {
        if before == after {
            continue;
        }
        let is_set_aside = after.number >= FIRST_SET_ASIDE;
        let mut queues = write.open_table(if is_set_aside { SET_ASIDE } else { QUEUES })?;
        let known = rows(&queues)?;
        if let Some(((name, which), _)) = known.iter().find(|(_, it)| it.number == after.number) {
            insert(&mut queues, (name, *which), *after)?;
        }
    }
    Ok(())
}

fn rows(queues: &QueueTable<'_>) -> Result<HashMap<QueueKey, Cursor>, QueueStoreError> {
    let mut rows = HashMap::new();
    for item in queues.iter()? {
        let (key, row) = item?;
        let (number, head, next, bytes) = row.value();
        let (name, which) = key.value();
        let cursor = Cursor {
            number,
            head,
            next,
            bytes,
        };
        rows.insert((name.to_owned(), which), cursor);
    }
    Ok(rows)
}

fn insert(
    queues: &mut QueueTable<'_>,
    key: (&str, u32),
    cursor: Cursor,
) -> Result<(), QueueStoreError> {
    let row = (cursor.number, cursor.head, cursor.next, cursor.bytes);
    queues.insert(key, row)?;
    Ok(())
}

fn check_format(write: &WriteTransaction) -> Result<(), QueueStoreError> {
    let mut format = write.open_table(FORMAT)?;
    let found = format.get(())?.map(|version| version.value());
    match found {
        Some(VERSION) => Ok(()),
        Some(other) => Err(QueueStoreError::Format(other)),
        None => {
            format.insert((), VERSION)?;
            Ok(())
        }
    }
}

/// Creates missing queues, and deletes those without an endpoint unless they have a recent event: a mistyped setting
/// must not lose it.
fn settle(write: &WriteTransaction, keys: &[QueueKey]) -> Result<Vec<Cursor>, QueueStoreError> {
    let mut queues = write.open_table(QUEUES)?;
    let mut aside = write.open_table(SET_ASIDE)?;
    let mut events = write.open_table(EVENTS)?;
    move_set_aside(&mut queues, &mut aside, &mut events)?;
    let mut cursors = Vec::new();
    for key in keys {
        cursors.push(if is_set_aside(&key.0) {
            find_or_create(&mut aside, key, FIRST_SET_ASIDE, 0)?
        } else {
            find_or_create(&mut queues, key, 0, 0)?
        });
    }
    drop_unconfigured(&mut queues, &mut events, keys)?;
    drop_unconfigured(&mut aside, &mut events, keys)?;
    Ok(cursors)
}

/// A new queue gets an unused number from `first_number` on, and begins at the position `head`.
fn find_or_create(
    queues: &mut QueueTable<'_>,
    key: &QueueKey,
    first_number: u32,
    head: u64,
) -> Result<Cursor, QueueStoreError> {
    let known = rows(queues)?;
    if let Some(cursor) = known.get(key) {
        return Ok(*cursor);
    }
    let unused = known.values().map(|cursor| cursor.number + 1).max();
    let cursor = Cursor {
        number: unused.unwrap_or(first_number),
        head,
        next: head,
        bytes: 0,
    };
    insert(queues, (&key.0, key.1), cursor)?;
    Ok(cursor)
}

/// Some releases keep the events that are set aside among the other queues. At the first upgrade they keep their positions, by
/// which their copies in the storage are recognized.
fn move_set_aside(
    queues: &mut QueueTable<'_>,
    aside: &mut QueueTable<'_>,
    events: &mut EventTable<'_>,
) -> Result<(), QueueStoreError> {
    for (key, from) in rows(queues)? {
        if !is_set_aside(&key.0) {
            continue;
        }
        let mut to = find_or_create(aside, &key, FIRST_SET_ASIDE, from.head)?;
        for sequence in from.head..from.next {
            let removed = events.remove((from.number, sequence))?;
            let Some(envelope) = removed.map(|it| it.value().to_vec()) else {
                continue;
            };
            events.insert((to.number, to.next), envelope.as_slice())?;
            to.next += 1;
            to.bytes += envelope.len() as u64;
        }
        insert(aside, (&key.0, key.1), to)?;
        queues.remove((key.0.as_str(), key.1))?;
    }
    Ok(())
}

fn drop_unconfigured(
    queues: &mut QueueTable<'_>,
    events: &mut EventTable<'_>,
    keys: &[QueueKey],
) -> Result<(), QueueStoreError> {
    let mut unconfigured = rows(queues)?;
    unconfigured.retain(|key, _| !keys.contains(key));
    for ((name, which), cursor) in unconfigured {
        let of_the_queue = (cursor.number, 0)..=(cursor.number, u64::MAX);
        let newest = events
            .range(of_the_queue.clone())?
            .next_back()
            .transpose()?;
        if newest.is_some_and(|(_, newest)| !is_expired(newest.value(), system_clock()())) {
            tracing::warn!(
                endpoint = %shown_name(&name), events = cursor.pending(),
                "notifications: the endpoint is not configured any more; keeping its queue for 7 days in case it returns"
            );
            continue;
        }
        events.retain_in(of_the_queue, |_, _| false)?;
        queues.remove((name.as_str(), which))?;
        if cursor.pending() == 0 && (is_set_aside(&name) || is_of_pulls(&name)) {
            continue;
        }
        tracing::warn!(
            endpoint = %shown_name(&name), events = cursor.pending(),
            "notifications: the endpoint is not configured any more; dropping its queue"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests;
