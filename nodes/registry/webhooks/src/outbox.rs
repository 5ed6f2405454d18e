//! The queues of all endpoints, and the thread that owns them. It writes concurrent events in batches, with one sync for each.

mod names;
mod store;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use crate::options::{EventQueueLimits, QueueLocation};
use crate::stats::EndpointCounters;
use store::{QueueChange, QueueStore, SeriesRow};

pub(crate) use names::{
    QueueKey, QueueLayout, is_of_pulls, is_set_aside, pull_queue_of, shown_name,
};
pub(crate) use store::QueueStoreError;
pub(crate) use writer::{QueueWriter, RunningWriter};

/// Queued messages to the thread at most.
const WAITING_MESSAGES: usize = 4096;

/// Bytes of envelopes in these messages at most, so that a slow disk does not exhaust the memory.
const WAITING_BYTES: usize = 64 << 20;

/// Bytes of one envelope at most. Manifests are smaller, and its references come from there.
pub(crate) const MAX_ENVELOPE: usize = 16 << 20;

/// Why the queues cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("the queue of notifications ({home}): {source}")]
pub struct QueueOpenError {
    home: String,
    pub(crate) source: QueueStoreError,
}

/// The event is not stored, or that is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NotStored;

/// The position of an event in its queue. It is valid until the file is reopened: a failure may lose unsynced events, whose
/// positions are then reused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) opening: u64,
    pub(crate) sequence: u64,
}

impl Position {
    pub(crate) fn after(self) -> Self {
        Self {
            sequence: self.sequence + 1,
            ..self
        }
    }
}

/// The positions of the events in a queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent {
    pub(crate) opening: u64,
    pub(crate) head: u64,
    /// After the last event.
    pub(crate) end: u64,
}

impl Extent {
    pub(crate) fn first(self) -> Position {
        Position {
            opening: self.opening,
            sequence: self.head,
        }
    }
}

/// Runs in the thread, with the file and the number of its opening.
type Visit = Box<dyn FnOnce(&QueueStore, u64) -> Result<(), QueueStoreError> + Send>;

/// An event in a queue.
#[derive(Debug, Clone)]
pub(crate) struct QueuedEvent {
    pub(crate) position: Position,
    pub(crate) envelope: Bytes,
}

fn queued_events(opening: u64, stored: Vec<(u64, Bytes)>) -> Vec<QueuedEvent> {
    let queued = |(sequence, envelope)| QueuedEvent {
        position: Position { opening, sequence },
        envelope,
    };
    stored.into_iter().map(queued).collect()
}

/// A message to the thread.
enum Message {
    Add {
        event: QueueChange,
        /// Notified when the event is on the disk. Without it, the event is synced with the next tick.
        durable: Option<oneshot::Sender<Result<(), NotStored>>>,
        /// Its share of the memory for waiting messages, until the event is stored.
        room: OwnedSemaphorePermit,
    },
    /// Removes the events of a queue up to this position.
    Delivered(usize, Position),
    /// Asks for the events of a queue from this position on, as soon as there are any.
    Next(usize, Position, oneshot::Sender<Vec<QueuedEvent>>),
    /// Runs after the changes of earlier messages. Dropped while the file is closed.
    Visit(Visit),
    /// Syncs unsynced events, and reopens the file after a failure.
    Tick,
    Close,
}

/// State that the thread publishes.
#[derive(Debug, Default)]
struct PublishedState {
    /// Counts how often the file was opened, from 1 on.
    opening: AtomicU64,
    /// The first position of each queue.
    heads: Vec<AtomicU64>,
    /// Whether each queue is empty.
    empty: Vec<watch::Sender<bool>>,
}

/// A handle to the queues. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Outbox {
    messages: mpsc::Sender<Message>,
    room: Arc<Semaphore>,
    shown: Arc<PublishedState>,
}

pub(crate) type StartWriter = fn(QueueWriter) -> std::io::Result<RunningWriter>;

impl Outbox {
    /// Opens the queues, and passes their writer to `start`. Blocks.
    pub(crate) fn open(
        home: QueueLocation,
        keys: Vec<QueueKey>,
        limits: EventQueueLimits,
        tallies: Vec<Arc<EndpointCounters>>,
        start: StartWriter,
    ) -> Result<(Self, RunningWriter), QueueOpenError> {
        let named = match &home {
            QueueLocation::File(path) => path.display().to_string(),
            QueueLocation::Memory => "in memory".to_owned(),
        };
        let failed = |source| QueueOpenError {
            home: named.clone(),
            source,
        };
        let mut store =
            QueueStore::open(&home, &keys, limits).and_then(|store| store.with_pulls_apart(&keys));
        if let Err(error @ QueueStoreError::Full(_)) = &store {
            tracing::warn!(%error, "notifications: events are queued in memory until the next start");
            store = QueueStore::open(&QueueLocation::Memory, &keys, limits);
        }
        let store = store.map_err(failed)?;
        let again = Box::new(move || QueueStore::open(&home, &keys, limits));
        let (outbox, writer) = Self::over(store, again, tallies);
        let running = start(writer).map_err(|error| failed(error.into()))?;
        Ok((outbox, running))
    }

    fn over(
        store: QueueStore,
        again: writer::Reopen,
        tallies: Vec<Arc<EndpointCounters>>,
    ) -> (Self, QueueWriter) {
        let (messages, received) = mpsc::channel(WAITING_MESSAGES);
        let shown = Arc::new(PublishedState {
            opening: AtomicU64::new(0),
            heads: tallies.iter().map(|_| AtomicU64::new(0)).collect(),
            empty: tallies.iter().map(|_| watch::Sender::new(true)).collect(),
        });
        let writer = QueueWriter::new(store, again, tallies, received, Arc::clone(&shown));
        let outbox = Self {
            messages,
            room: Arc::new(Semaphore::new(WAITING_BYTES)),
            shown,
        };
        (outbox, writer)
    }

    /// Stores an event, and returns when it is on the disk. Waits while the disk is slow.
    pub(crate) async fn add(&self, queues: Vec<usize>, envelope: Bytes) -> Result<(), NotStored> {
        self.add_all(queues, vec![envelope]).await
    }

    /// The same for several events, in their order and with shared syncs.
    pub(crate) async fn add_all(
        &self,
        queues: Vec<usize>,
        envelopes: Vec<Bytes>,
    ) -> Result<(), NotStored> {
        let mut submitted = Vec::new();
        for envelope in envelopes {
            let size = u32::try_from(envelope.len()).map_err(|_too_large| NotStored)?;
            let room = Arc::clone(&self.room).acquire_many_owned(size).await;
            let (durable, done) = oneshot::channel();
            let queues = queues.clone();
            let message = Message::Add {
                event: QueueChange::Add { queues, envelope },
                durable: Some(durable),
                room: room.map_err(|_never_closed| NotStored)?,
            };
            self.messages
                .send(message)
                .await
                .map_err(|_closed| NotStored)?;
            submitted.push(done);
        }
        for done in submitted {
            done.await.map_err(|_closed| NotStored)??;
        }
        Ok(())
    }

    /// Passes an event to the thread without waiting, if there is room.
    pub(crate) fn try_add(&self, queues: Vec<usize>, envelope: Bytes) -> Result<(), NotStored> {
        let size = u32::try_from(envelope.len()).map_err(|_too_large| NotStored)?;
        let room = Arc::clone(&self.room).try_acquire_many_owned(size);
        let message = Message::Add {
            event: QueueChange::Add { queues, envelope },
            durable: None,
            room: room.map_err(|_full| NotStored)?,
        };
        self.messages
            .try_send(message)
            .map_err(|_full_or_closed| NotStored)
    }

    /// The next events of a queue, as soon as there are any; `None` when the outbox is closed.
    pub(crate) async fn next(&self, queue: usize, from: Position) -> Option<Vec<QueuedEvent>> {
        let (answer, events) = oneshot::channel();
        let message = Message::Next(queue, from, answer);
        self.messages.send(message).await.ok()?;
        events.await.ok()
    }

    /// `None` after a disk error.
    pub(crate) async fn extent(&self, queue: usize) -> Option<Extent> {
        self.visit(move |store, opening| {
            let cursor = &store.cursors[queue];
            let (head, end) = (cursor.head, cursor.head + cursor.pending());
            Ok(Extent { opening, head, end })
        })
        .await
    }

    /// The queued events from a position on, without waiting for any: the first, and more up to `bytes`. `None` after a disk
    /// error.
    pub(crate) async fn read(
        &self,
        queue: usize,
        from: Position,
        bytes: usize,
    ) -> Option<Vec<QueuedEvent>> {
        let read = self.visit(move |store, opening| {
            let found = store.read(queue, from.sequence, usize::MAX, bytes)?;
            Ok((opening == from.opening).then(|| queued_events(opening, found)))
        });
        read.await?
    }

    /// Stores the series of batches that copies a queue, and returns the one before. `None` after a disk error.
    pub(crate) async fn replace_series(
        &self,
        queue: String,
        series: SeriesRow,
    ) -> Option<Option<SeriesRow>> {
        self.visit(move |store, _| store.replace_series(&queue, series))
            .await
    }

    async fn visit<T: Send + 'static>(
        &self,
        visit: impl FnOnce(&QueueStore, u64) -> Result<T, QueueStoreError> + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let message = Message::Visit(Box::new(move |store, opening| {
            let _cancelled = answer.send(visit(store, opening)?);
            Ok(())
        }));
        self.messages.send(message).await.ok()?;
        answered.await.ok()
    }

    /// Removes a delivered event, and all before it.
    pub(crate) async fn delivered(&self, queue: usize, position: Position) {
        let message = Message::Delivered(queue, position);
        // If the outbox is closed, the event stays and is delivered again.
        let _closed = self.messages.send(message).await;
    }

    /// Whether an event was dropped from a full queue.
    pub(crate) fn is_dropped(&self, queue: usize, position: Position) -> bool {
        self.shown.opening.load(Ordering::Acquire) == position.opening
            && self.shown.heads[queue].load(Ordering::Acquire) > position.sequence
    }

    /// Returns as soon as no event waits in this queue.
    pub(crate) async fn until_empty(&self, queue: usize) {
        let mut empty = self.shown.empty[queue].subscribe();
        let _sender_is_in_self = empty.wait_for(|is_empty| *is_empty).await;
    }

    /// Syncs unsynced events.
    pub(crate) async fn tick(&self) {
        let _closed = self.messages.send(Message::Tick).await;
    }

    /// Accepts no more events. The thread ends when all accepted ones are on the disk.
    pub(crate) async fn close(&self) {
        let _closed = self.messages.send(Message::Close).await;
    }
}

#[cfg(test)]
mod tests;
