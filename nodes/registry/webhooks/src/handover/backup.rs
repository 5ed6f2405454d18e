//! The copy of one queue in the storage.

use std::ops::Range;
use std::sync::Arc;

use futures::future::try_join_all;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use uuid::Uuid;

use super::batch::{self, BATCH_BYTES, Batch, Series};
use super::{HandoverError, HandoverOptions};
use crate::outbox::{self, Extent, Outbox, Position, QueueKey, QueuedEvent};

/// Concurrent removals: a recovered endpoint empties many batches at once.
const REMOVALS: usize = 16;

/// The events that an update copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those that already waited at the last update.
    Waiting,
    All,
}

/// A batch that the storage has confirmed.
#[derive(Debug)]
struct StoredBatch {
    path: StorePath,
    positions: Range<u64>,
    bytes: usize,
}

/// Each method may be cancelled at any point: that may leave needless files, but loses no event.
pub(super) struct Backup {
    store: Arc<dyn Driver>,
    copies: bool,
    pub(super) outbox: Outbox,
    pub(super) queue: usize,
    pub(super) endpoint: String,
    /// Of the queue in the storage.
    name: String,
    pub(super) series: Series,
    /// The series that this disk's last process wrote, and the positions of it that the disk has seen.
    pub(super) previous: Option<Batch>,
    /// The opening of the local file that the series belongs to; 0 before the first.
    opening: u64,
    /// In the order of their positions.
    stored: Vec<StoredBatch>,
    /// Files that may exist and are not needed: delivered, replaced, or written without an answer.
    obsolete: Vec<StorePath>,
    /// The end of the queue at the last update.
    seen: u64,
}

impl Backup {
    /// To be called before events are added.
    pub(super) async fn open(
        options: &HandoverOptions,
        outbox: Outbox,
        queue: usize,
        key: &QueueKey,
    ) -> Self {
        let (node, extent) = (options.node, outbox.extent(queue).await);
        let mut backup = Self {
            store: Arc::clone(&options.store),
            copies: options.copies,
            outbox,
            queue,
            endpoint: outbox::shown_name(&key.0),
            name: batch::queue_name(key),
            series: Series { node, number: 0 },
            previous: None,
            opening: 0,
            stored: Vec::new(),
            obsolete: Vec::new(),
            seen: 0,
        };
        // After a disk error, the next update tries again.
        if let Some(extent) = extent.filter(|_| options.copies)
            && let Ok(previous) = backup.begin_series(extent.opening).await
        {
            let positions = 0..extent.end;
            backup.previous = previous.map(|series| Batch { series, positions });
        }
        backup
    }

    /// Copies events, and then removes the files that are no longer needed.
    pub(super) async fn update(&mut self, scope: Scope) -> Result<(), HandoverError> {
        self.copy(scope, scope == Scope::Waiting).await
    }

    /// Copies events, and removes all copied ones from the queue: they are now for another node to deliver.
    pub(super) async fn hand_over(&mut self, scope: Scope) -> Result<(), HandoverError> {
        self.copy(scope, false).await?;
        let (Some(first), Some(last)) = (self.stored.first(), self.stored.last()) else {
            return Ok(());
        };
        let events = last.positions.end - first.positions.start;
        let last = self.position(last.positions.end - 1);
        // First, so that the next process on this disk does not take the batches for copies of its own queue.
        self.begin_series(self.opening).await?;
        self.outbox.delivered(self.queue, last).await;
        tracing::info!(
            endpoint = self.endpoint,
            events,
            "notifications: handed over undelivered events to the other nodes"
        );
        Ok(())
    }

    /// Leaves the stored batches to the takeover. Returns the series that the disk had before.
    async fn begin_series(&mut self, opening: u64) -> Result<Option<Series>, HandoverError> {
        let (node, number) = (self.series.node, self.series.number + 1);
        let series = (node.as_u128(), number);
        let replaced = self.outbox.replace_series(self.name.clone(), series).await;
        let previous = replaced.ok_or(HandoverError::Disk)?;
        (self.series.number, self.opening) = (number, opening);
        self.stored.clear();
        Ok(previous.map(|(node, number)| Series {
            node: Uuid::from_u128(node),
            number,
        }))
    }

    /// With `merges`, a small last batch is replaced by a longer one, so that a trickle of events does not make a file each.
    async fn copy(&mut self, scope: Scope, merges: bool) -> Result<(), HandoverError> {
        if !self.copies {
            return Ok(());
        }
        let extent = self.outbox.extent(self.queue).await;
        let Extent { opening, head, end } = extent.ok_or(HandoverError::Disk)?;
        if opening != self.opening {
            self.begin_series(opening).await?;
        }
        let seen = std::mem::replace(&mut self.seen, end);
        // Events that were set aside have waited already, and their old copies are about to be removed.
        let is_urgent = scope == Scope::All || outbox::is_set_aside(&self.endpoint);
        let due = if is_urgent { end } else { seen.min(end) };
        self.trim(head).await?;
        loop {
            let from = self.stored.last().map_or(head, |last| last.positions.end);
            if from >= due || !self.append(from..end, merges).await? {
                break;
            }
        }
        Ok(self.remove_obsolete().await?)
    }

    /// Gives up the copies of delivered events, which a takeover would repeat.
    async fn trim(&mut self, head: u64) -> Result<(), HandoverError> {
        let delivered = self.stored.partition_point(|it| it.positions.end <= head);
        let paths = self.stored.drain(..delivered).map(|it| it.path);
        self.obsolete.extend(paths);
        let Some(first) = self.stored.first().filter(|it| it.positions.start < head) else {
            return Ok(());
        };
        let rest = self.read(head..first.positions.end).await?;
        let shorter = self.write(&rest).await?;
        let replaced = self.stored.splice(..1, shorter).map(|it| it.path);
        self.obsolete.extend(replaced);
        Ok(())
    }

    /// Stores one more batch. Returns false if the events were delivered meanwhile.
    async fn append(&mut self, missing: Range<u64>, merges: bool) -> Result<bool, HandoverError> {
        let small = self.stored.last().filter(|it| it.bytes < BATCH_BYTES / 2);
        let mut events = match small.filter(|_| merges) {
            Some(last) => self.read(last.positions.start..missing.end).await?,
            None => Vec::new(),
        };
        let newest = events.last().map(|it| it.position.sequence);
        let is_merged = newest.is_some_and(|newest| newest >= missing.start);
        if !is_merged {
            events = self.read(missing).await?;
        }
        let Some(batch) = self.write(&events).await? else {
            return Ok(false);
        };
        if is_merged {
            self.obsolete.extend(self.stored.pop().map(|it| it.path));
        }
        self.stored.push(batch);
        Ok(true)
    }

    /// The events at these positions that are still queued, as far as they fit into a batch.
    async fn read(&self, positions: Range<u64>) -> Result<Vec<QueuedEvent>, HandoverError> {
        let from = self.position(positions.start);
        let read = self.outbox.read(self.queue, from, BATCH_BYTES).await;
        let mut events = read.ok_or(HandoverError::Disk)?;
        events.retain(|event| event.position.sequence < positions.end);
        Ok(events)
    }

    async fn write(&mut self, events: &[QueuedEvent]) -> Result<Option<StoredBatch>, StoreError> {
        let (Some(first), Some(last)) = (events.first(), events.last()) else {
            return Ok(None);
        };
        let positions = first.position.sequence..last.position.after().sequence;
        let series = self.series;
        let batch = Batch { series, positions };
        let (path, content) = (batch.path(&self.name)?, batch::encode(events));
        if !self.obsolete.contains(&path) {
            self.obsolete.push(path.clone());
        }
        let bytes = content.len();
        self.store.put_one(&path, content).await?;
        self.obsolete.retain(|it| *it != path);
        Ok(Some(StoredBatch {
            path,
            positions: batch.positions,
            bytes,
        }))
    }

    async fn remove_obsolete(&mut self) -> Result<(), StoreError> {
        while !self.obsolete.is_empty() {
            let rest = self.obsolete.len().saturating_sub(REMOVALS);
            let paths = self.obsolete[rest..].iter();
            try_join_all(paths.map(|path| self.store.remove_if_exists(path))).await?;
            self.obsolete.truncate(rest);
        }
        Ok(())
    }

    fn position(&self, sequence: u64) -> Position {
        Position {
            opening: self.opening,
            sequence,
        }
    }
}
