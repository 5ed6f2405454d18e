//! The thread that owns the queues.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::{mpsc, oneshot};

use super::store::{QueueChange, QueueStore, QueueStoreError};
use super::{Message, NotStored, Position, PublishedState, QueuedEvent, Visit, queued_events};
use crate::event::time_of;
use crate::stats::EndpointCounters;

/// Messages in a batch at most, so that none waits long for a large commit.
const BATCH: usize = 256;

/// Events and bytes in one answer to a deliverer.
const READ_EVENTS: usize = 64;
const READ_BYTES: usize = 1 << 20;

/// Reopens the file after a failure.
pub(super) type Reopen = Box<dyn FnMut() -> Result<QueueStore, QueueStoreError> + Send>;

type Durable = oneshot::Sender<Result<(), NotStored>>;

/// A deliverer that waits for the events from a position on.
type WaitingDeliverer = (Position, oneshot::Sender<Vec<QueuedEvent>>);

pub(crate) enum RunningWriter {
    Thread(std::thread::JoinHandle<()>),
    Task(tokio::task::JoinHandle<()>),
}

impl RunningWriter {
    /// Waits for the end of the writer, and returns whether it has panicked.
    pub(crate) async fn has_panicked(self) -> bool {
        match self {
            Self::Thread(thread) => {
                let ended = tokio::task::spawn_blocking(move || thread.join()).await;
                !matches!(ended, Ok(Ok(())))
            }
            Self::Task(task) => task.await.is_err(),
        }
    }
}

pub(crate) struct QueueWriter {
    /// `None` after an error: the next turn reopens it.
    store: Option<QueueStore>,
    again: Reopen,
    opening: u64,
    queue: mpsc::Receiver<Message>,
    deliverers: Vec<Option<WaitingDeliverer>>,
    tallies: Vec<Arc<EndpointCounters>>,
    shown: Arc<PublishedState>,
    /// There are unsynced events.
    unsynced: bool,
    /// Dropped events of each queue since the last log line.
    unlogged: Vec<u64>,
    /// The disk error is logged.
    failing: bool,
}

impl QueueWriter {
    pub(super) fn new(
        store: QueueStore,
        again: Reopen,
        tallies: Vec<Arc<EndpointCounters>>,
        queue: mpsc::Receiver<Message>,
        shown: Arc<PublishedState>,
    ) -> Self {
        let mut writer = Self {
            store: None,
            again,
            opening: 0,
            queue,
            deliverers: tallies.iter().map(|_| None).collect(),
            unlogged: vec![0; tallies.len()],
            tallies,
            shown,
            unsynced: false,
            failing: false,
        };
        writer.opened(store);
        writer
    }

    pub(crate) fn start_thread(mut self) -> std::io::Result<RunningWriter> {
        let thread = std::thread::Builder::new().name("events".to_owned());
        let running = thread.spawn(move || {
            while let Some(first) = self.queue.blocking_recv() {
                self.turn_with_waiting(first);
            }
            self.finish();
        });
        running.map(RunningWriter::Thread)
    }

    /// The task blocks its runtime while it writes.
    pub(crate) fn start_task(mut self) -> RunningWriter {
        RunningWriter::Task(tokio::spawn(async move {
            while let Some(first) = self.queue.recv().await {
                self.turn_with_waiting(first);
            }
            self.finish();
        }))
    }

    fn turn_with_waiting(&mut self, first: Message) {
        let mut batch = vec![first];
        while batch.len() < BATCH
            && let Ok(next) = self.queue.try_recv()
        {
            batch.push(next);
        }
        self.turn(batch);
    }

    fn finish(mut self) {
        if self.unsynced {
            self.commit(&[], Vec::new(), true);
        }
        self.log_dropped();
    }

    /// Stores a batch, confirms it, and then answers waiting deliverers.
    fn turn(&mut self, batch: Vec<Message>) {
        self.reopen();
        let (mut changes, mut waiting, mut ticked) = (Vec::new(), Vec::new(), false);
        // Released after the changes are stored: the permits limit the memory.
        let mut rooms = Vec::new();
        let mut visits = Vec::new();
        for message in batch {
            match message {
                Message::Add {
                    event,
                    durable,
                    room,
                } => {
                    changes.push(event);
                    waiting.extend(durable);
                    rooms.push(room);
                }
                Message::Delivered(queue, position) if position.opening == self.opening => {
                    let sequence = position.sequence;
                    changes.push(QueueChange::Delivered { queue, sequence });
                }
                // A position from before a failure: the event is delivered again.
                Message::Delivered(..) => {}
                Message::Next(queue, from, answer) => self.deliverers[queue] = Some((from, answer)),
                Message::Visit(visit) => visits.push(visit),
                Message::Tick => ticked = true,
                Message::Close => self.queue.close(),
            }
        }
        let durable = !waiting.is_empty() || (ticked && self.unsynced);
        if durable || !changes.is_empty() {
            self.commit(&changes, waiting, durable);
        }
        drop(rooms);
        if ticked {
            self.log_dropped();
            self.show_oldest();
        }
        for visit in visits {
            self.visit(visit);
        }
        self.hand_out();
    }

    fn visit(&mut self, visit: Visit) {
        if let Some(store) = &self.store
            && let Err(error) = visit(store, self.opening)
        {
            self.failed(&[], &error);
        }
    }

    fn commit(&mut self, changes: &[QueueChange], waiting: Vec<Durable>, durable: bool) {
        let store = self.store.as_mut().ok_or(QueueStoreError::Closed);
        let outcome = match store.and_then(|it| it.apply(changes, durable)) {
            Ok(dropped) => {
                self.unsynced = !durable;
                self.account(changes, &dropped);
                Ok(())
            }
            Err(error) => {
                self.failed(changes, &error);
                Err(NotStored)
            }
        };
        for answer in waiting {
            let _nobody_waits = answer.send(outcome);
        }
    }

    /// Comes first in a turn, since the positions in its messages belong to one opening of the file.
    fn reopen(&mut self) {
        if self.store.is_some() {
            return;
        }
        match (self.again)() {
            Ok(store) => self.opened(store),
            Err(error) => self.failed(&[], &error),
        }
    }

    fn opened(&mut self, store: QueueStore) {
        if std::mem::take(&mut self.failing) {
            tracing::info!("notifications: events can be stored again");
        }
        self.opening += 1;
        self.unsynced = false;
        self.store = Some(store);
        self.show();
    }

    fn account(&mut self, changes: &[QueueChange], dropped: &[u64]) {
        for &queue in additions(changes).flatten() {
            self.tallies[queue].update(|metrics| metrics.events += 1);
        }
        for (queue, &count) in dropped.iter().enumerate() {
            self.unlogged[queue] += count;
            self.tallies[queue].update(|metrics| metrics.dropped += count);
        }
        self.show();
    }

    /// Publishes the first position of each queue.
    fn show(&self) {
        let Some(store) = &self.store else { return };
        for (queue, cursor) in store.cursors.iter().enumerate() {
            self.shown.heads[queue].store(cursor.head, Ordering::Release);
            self.tallies[queue].update(|metrics| metrics.pending = cursor.pending());

            let is_empty = cursor.pending() == 0;
            self.shown.empty[queue]
                .send_if_modified(|shown| std::mem::replace(shown, is_empty) != is_empty);
        }
        self.shown.opening.store(self.opening, Ordering::Release);
    }

    /// Publishes the time of the first event of each queue. A deliverer's read reports an error of the disk.
    fn show_oldest(&self) {
        let Some(store) = &self.store else { return };
        for (queue, tally) in self.tallies.iter().enumerate() {
            let first = store.read(queue, 0, 1, 0).unwrap_or_default().pop();
            *tally.oldest.lock() = first.and_then(|(_, envelope)| time_of(&envelope));
        }
    }

    /// Closes the file. Its state is unknown until it is reopened.
    fn failed(&mut self, changes: &[QueueChange], error: &QueueStoreError) {
        self.store = None;
        for &queue in additions(changes).flatten() {
            self.tallies[queue].update(|metrics| metrics.lost += 1);
        }
        let lost = additions(changes).count();
        if lost > 0 || !self.failing {
            tracing::error!(%error, lost, "notifications: events cannot be stored");
        }
        self.failing = true;
    }

    /// Logs dropped events, at most once a second for each queue.
    fn log_dropped(&mut self) {
        for (queue, unlogged) in self.unlogged.iter_mut().enumerate() {
            if let dropped @ 1.. = std::mem::take(unlogged) {
                let endpoint = &self.tallies[queue].name;
                tracing::warn!(
                    %endpoint, dropped,
                    "notifications: dropped events, since the disk or the endpoint's queue is full"
                );
            }
        }
    }

    /// Answers waiting deliverers that have events now.
    fn hand_out(&mut self) {
        let Some(store) = &self.store else { return };
        for (queue, deliverers) in self.deliverers.iter_mut().enumerate() {
            let Some((from, _)) = deliverers else {
                continue;
            };
            let from = if from.opening == self.opening {
                from.sequence
            } else {
                0
            };
            let found = match store.read(queue, from, READ_EVENTS, READ_BYTES) {
                Ok(found) => found,
                Err(error) => {
                    tracing::error!(%error, "notifications: queued events cannot be read");
                    self.failing = true;
                    self.store = None;
                    return;
                }
            };
            if let Some((_, answer)) = deliverers.take_if(|_| !found.is_empty()) {
                let _drained = answer.send(queued_events(self.opening, found));
            }
        }
    }
}

/// The queues of each added event.
fn additions(changes: &[QueueChange]) -> impl Iterator<Item = &Vec<usize>> {
    changes.iter().filter_map(|change| match change {
        QueueChange::Add { queues, .. } => Some(queues),
        QueueChange::Delivered { .. } => None,
    })
}
