//! Keeps the events of pulls from taking the place of changes: on a full disk, and in a queue that has both.

use bytes::Bytes;
use redb::{ReadableDatabase as _, ReadableTable as _};

use super::{CACHE_BYTES, Cursor, EVENTS, QueueStore, QueueStoreError, add, remove_first, save};
use crate::event::is_pull;
use crate::outbox::{QueueKey, pull_queue_of};

/// Bytes of pulls that wait for an endpoint while the disk is full: enough for one that keeps up, and a small part of the
/// reserve.
const ON_A_FULL_DISK: u64 = 128 << 10;

impl QueueStore {
    /// Whether this is a queue of pulls that must not grow, since the rest of the disk is for changes and records.
    pub(super) fn refuses_pull(&self, queue: usize, cursor: &Cursor) -> bool {
        self.of_pulls[queue] && cursor.bytes >= ON_A_FULL_DISK && !self.has_room_for(0)
    }

    /// Moves the pulls out of the queues of changes, where releases up to 1.2.0 store them. On a disk without room for that,
    /// they are delivered from there.
    pub(crate) fn with_pulls_apart(mut self, keys: &[QueueKey]) -> Result<Self, QueueStoreError> {
        for (changes, key) in keys.iter().enumerate() {
            // Pages are often half empty.
            let needed = self.cursors[changes].bytes.saturating_mul(2);
            if let Some(pulls) = pull_queue_of(key, keys)
                && self.has_room_for(needed)
                && self.has_pull(changes)?
            {
                self.separate(changes, pulls)?;
            }
        }
        Ok(self)
    }

    /// Pages in the cache have yet to reach the disk.
    fn has_room_for(&self, bytes: u64) -> bool {
        let needed = bytes.saturating_add(CACHE_BYTES as u64);
        let reserve = self.reserve.as_ref();
        reserve.is_none_or(|reserve| reserve.has_room_for(needed))
    }

    fn has_pull(&self, queue: usize) -> Result<bool, QueueStoreError> {
        let Cursor {
            number, head, next, ..
        } = self.cursors[queue];
        let read = self.database.begin_read()?;
        let events = read.open_table(EVENTS)?;
        for item in events.range((number, head)..(number, next))? {
            let (_position, envelope) = item?;
            if is_pull(envelope.value()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds each event anew, since a queue has no gaps. One transaction keeps the order over a crash.
    fn separate(&mut self, changes: usize, pulls: usize) -> Result<(), QueueStoreError> {
        let write = self.database.begin_write()?;
        let mut events = write.open_table(EVENTS)?;
        let mut cursors = self.cursors.clone();

        let Cursor {
            number, head, next, ..
        } = cursors[changes];
        for position in head..next {
            let stored = events.get((number, position))?;
            let envelope = stored.map(|stored| Bytes::copy_from_slice(stored.value()));
            remove_first(&mut events, &mut cursors[changes])?;

            if let Some(envelope) = envelope {
                let queue = if is_pull(&envelope) { pulls } else { changes };
                add(&mut events, &mut cursors[queue], &envelope, self.limits)?;
            }
        }

        drop(events);
        save(&write, &self.cursors, &cursors)?;
        write.commit()?;
        self.cursors = cursors;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{EventQueueLimits, QueueLocation};
    use crate::outbox::QueueLayout;
    use crate::outbox::store::QueueChange;

    #[test]
    fn the_pulls_leave_a_queue_of_an_earlier_release_and_the_order_stays() {
        let directory = tempfile::tempdir().unwrap();
        let home = QueueLocation::File(directory.path().join("events.redb"));
        let limits = EventQueueLimits::default();
        let (layout, keys) = QueueLayout::of(&["a"]);
        let envelope = |name: &str| {
            let (action, id) = name.split_once(' ').unwrap();
            Bytes::from(format!(
                r#"{{"events":[{{"id":"{id}","action":"{action}"}}]}}"#
            ))
        };

        let mixed = ["pull 1", "push 2", "pull 3", "delete 4"].map(|name| QueueChange::Add {
            queues: vec![0],
            envelope: envelope(name),
        });
        let mut earlier = QueueStore::open(&home, &keys[..1], limits).unwrap();
        earlier.apply(&mixed, true).unwrap();
        drop(earlier);

        for _start in 0..2 {
            let store = QueueStore::open(&home, &keys, limits).unwrap();
            let store = store.with_pulls_apart(&keys).unwrap();
            let read = |queue| -> Vec<Bytes> {
                let found = store.read(queue, 0, 10, 1000).unwrap();
                found.into_iter().map(|(_, envelope)| envelope).collect()
            };
            assert_eq!(read(0), ["push 2", "delete 4"].map(envelope));
            assert_eq!(read(layout.pulls(0)), ["pull 1", "pull 3"].map(envelope));
        }
    }
}
