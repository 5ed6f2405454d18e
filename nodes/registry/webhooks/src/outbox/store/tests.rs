//! Queues keep their events in order and within limits, over restarts and power cuts.

use std::sync::{Arc, Mutex};

use redb::{BackendError, StorageBackend};

use super::*;

const LIMITS: EventQueueLimits = EventQueueLimits {
    events: 4,
    bytes: 100,
};

fn keys(names: &[&str]) -> Vec<QueueKey> {
    names.iter().map(|&name| (name.to_owned(), 0)).collect()
}

fn add(queues: &[usize], envelope: &str) -> QueueChange {
    QueueChange::Add {
        queues: queues.to_vec(),
        envelope: Bytes::copy_from_slice(envelope.as_bytes()),
    }
}

fn read(store: &QueueStore, queue: usize) -> Vec<String> {
    let found = store.read(queue, 0, 100, 1000).unwrap();
    let text = |(_, envelope): (u64, Bytes)| String::from_utf8(envelope.to_vec()).unwrap();
    found.into_iter().map(text).collect()
}

fn memory(names: &[&str]) -> QueueStore {
    QueueStore::open(&QueueLocation::Memory, &keys(names), LIMITS).unwrap()
}

#[test]
fn queues_are_independent() {
    let mut store = memory(&["a", "b"]);
    let changes = [add(&[0, 1], "1"), add(&[1], "2"), add(&[0, 1], "3")];
    assert_eq!(store.apply(&changes, true).unwrap(), [0, 0]);
    assert_eq!(read(&store, 0), ["1", "3"]);
    assert_eq!(read(&store, 1), ["1", "2", "3"]);
    let taken = QueueChange::Delivered {
        queue: 1,
        sequence: 1,
    };
    store.apply(&[taken], false).unwrap();
    assert_eq!(read(&store, 0), ["1", "3"]);
    assert_eq!(read(&store, 1), ["3"]);
    assert_eq!(store.cursors[1].pending(), 1);
    // A repeated confirmation, and one for an unknown event.
    let changes = [1, 100].map(|sequence| QueueChange::Delivered { queue: 1, sequence });
    store.apply(&changes, false).unwrap();
    assert_eq!(store.cursors[1].pending(), 0);
    store.apply(&[add(&[1], "4")], true).unwrap();
    assert_eq!(read(&store, 1), ["4"]);
}

#[test]
fn a_read_is_limited_but_returns_at_least_one_event() {
    let mut store = memory(&["a"]);
    let changes = [add(&[0], "11"), add(&[0], "22"), add(&[0], "33")];
    store.apply(&changes, true).unwrap();
    let positions = |from, count, bytes| -> Vec<u64> {
        let found = store.read(0, from, count, bytes).unwrap();
        found.into_iter().map(|(sequence, _)| sequence).collect()
    };
    assert_eq!(positions(0, 2, 100), [0, 1]);
    assert_eq!(positions(0, 9, 5), [0, 1]);
    assert_eq!(positions(1, 9, 0), [1]);
    assert_eq!(positions(3, 9, 9), [0_u64; 0]);
}

#[test]
fn a_full_queue_drops_its_oldest_events() {
    let mut store = memory(&["a"]);
    let changes: Vec<QueueChange> = (0..6).map(|n| add(&[0], &n.to_string())).collect();
    assert_eq!(store.apply(&changes, true).unwrap(), [2]);
    assert_eq!(read(&store, 0), ["2", "3", "4", "5"]);
    let large = "x".repeat(98);
    assert_eq!(store.apply(&[add(&[0], &large)], true).unwrap(), [2]);
    assert_eq!(read(&store, 0), ["4", "5", &large]);
    // An event that is larger than the queue displaces no other.
    let larger = "x".repeat(101);
    assert_eq!(store.apply(&[add(&[0], &larger)], true).unwrap(), [1]);
    assert_eq!(read(&store, 0), ["4", "5", &large]);
}

#[test]
fn a_queue_belongs_to_the_name_of_its_endpoint() {
    let directory = tempfile::tempdir().unwrap();
    let home = QueueLocation::File(directory.path().join("new/events.redb"));
    let mut store = QueueStore::open(&home, &keys(&["a", "b", "c"]), LIMITS).unwrap();
    let expired = r#"{"events": [{"timestamp": "2026-02-03T04:05:06Z"}]}"#;
    let changes = [add(&[0], "for a"), add(&[1], expired), add(&[2], "for c")];
    store.apply(&changes, true).unwrap();
    assert!(matches!(
        QueueStore::open(&home, &keys(&["a"]), LIMITS),
        Err(QueueStoreError::InUse)
    ));
    drop(store);
    // Another order, one endpoint removed, one added.
    let store = QueueStore::open(&home, &keys(&["d", "c", "a"]), LIMITS).unwrap();
    assert!(read(&store, 0).is_empty());
    assert_eq!(read(&store, 1), ["for c"]);
    assert_eq!(read(&store, 2), ["for a"]);
    drop(store);
    let store = QueueStore::open(&home, &keys(&["b", "a"]), LIMITS).unwrap();
    assert!(read(&store, 0).is_empty());
    assert_eq!(read(&store, 1), ["for a"]);
}

/// Does what earlier releases do with the file: they delete the queues that they do not know, and number new ones after the
/// highest. Each of their queues gets an event.
fn run_an_earlier_release(path: &std::path::Path, names: &[&str]) {
    let database = Database::create(path).unwrap();
    let write = database.begin_write().unwrap();
    let table = TableDefinition::new("queues");
    let mut queues: QueueTable<'_> = write.open_table(table).unwrap();
    let table = TableDefinition::new("events");
    let mut events: EventTable<'_> = write.open_table(table).unwrap();
    let mut known = rows(&queues).unwrap();
    let unused = known.values().map(|it| it.number + 1).max().unwrap_or(0);
    for (number, key) in (unused..).zip(keys(names)) {
        let mut cursor = known.remove(&key).unwrap_or(Cursor {
            number,
            head: 7,
            next: 7,
            bytes: 0,
        });
        super::add(&mut events, &mut cursor, &"earlier".into(), LIMITS).unwrap();
        insert(&mut queues, (&key.0, key.1), cursor).unwrap();
    }
    for ((name, which), cursor) in known {
        let all = (cursor.number, 0)..=(cursor.number, u64::MAX);
        events.retain_in(all, |_, _| false).unwrap();
        queues.remove((name.as_str(), which)).unwrap();
    }
    drop((queues, events));
    write.commit().unwrap();
}

#[test]
fn events_that_are_set_aside_survive_upgrades_and_downgrades() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("events.redb");
    let (home, both) = (QueueLocation::File(path.clone()), ["a", "a (set aside)"]);
    run_an_earlier_release(&path, &both);
    let mut store = QueueStore::open(&home, &keys(&both), LIMITS).unwrap();
    assert_eq!(store.read(1, 0, 9, 99).unwrap(), [(7, "earlier".into())]);
    store.apply(&[add(&[1], "refused")], true).unwrap();
    drop(store);
    // A release that sets nothing aside, with a new endpoint and then without it; and a release that does.
    for names in [&["a", "b"][..], &["a"], &both] {
        run_an_earlier_release(&path, names);
    }
    for _ in 0..2 {
        let store = QueueStore::open(&home, &keys(&both), LIMITS).unwrap();
        assert_eq!(read(&store, 0), ["earlier"; 4]);
        assert_eq!(read(&store, 1), ["earlier", "refused", "earlier"]);
        assert_eq!(store.cursors[1].bytes, 21);
    }
}

#[test]
fn another_format_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("events.redb");
    let database = Database::create(&path).unwrap();
    let write = database.begin_write().unwrap();
    write.open_table(FORMAT).unwrap().insert((), 2).unwrap();
    write.commit().unwrap();
    drop(database);
    assert!(matches!(
        QueueStore::open(&QueueLocation::File(path), &[], LIMITS),
        Err(QueueStoreError::Format(2))
    ));
}

/// A disk that loses unsynced writes in a power cut.
#[derive(Debug, Clone, Default)]
struct Disk(Arc<Mutex<Bytewise>>);

#[derive(Debug, Default)]
struct Bytewise {
    now: Vec<u8>,
    synced: Vec<u8>,
}

impl Disk {
    fn after_a_power_cut(&self) -> Self {
        let synced = self.0.lock().unwrap().synced.clone();
        Self(Arc::new(Mutex::new(Bytewise {
            now: synced.clone(),
            synced,
        })))
    }

    fn store(&self) -> QueueStore {
        let database = Database::builder().create_with_backend(self.clone());
        QueueStore::over(database.unwrap(), &keys(&["a"]), LIMITS).unwrap()
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().unwrap().now.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let from = usize::try_from(offset).unwrap();
        out.copy_from_slice(&self.0.lock().unwrap().now[from..from + out.len()]);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let len = usize::try_from(len).unwrap();
        self.0.lock().unwrap().now.resize(len, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut disk = self.0.lock().unwrap();
        disk.synced = disk.now.clone();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let from = usize::try_from(offset).unwrap();
        self.0.lock().unwrap().now[from..from + data.len()].copy_from_slice(data);
        Ok(())
    }
}

#[test]
fn a_durable_change_survives_a_power_cut_with_all_before_it() {
    let disk = Disk::default();
    let mut store = disk.store();
    store.apply(&[add(&[0], "1")], true).unwrap();
    assert_eq!(read(&disk.after_a_power_cut().store(), 0), ["1"]);
    store.apply(&[add(&[0], "2")], false).unwrap();
    store
        .apply(
            &[QueueChange::Delivered {
                queue: 0,
                sequence: 0,
            }],
            false,
        )
        .unwrap();
    assert_eq!(read(&store, 0), ["2"]);
    assert_eq!(read(&disk.after_a_power_cut().store(), 0), ["1"]);
    store.apply(&[], true).unwrap();
    assert_eq!(read(&disk.after_a_power_cut().store(), 0), ["2"]);
}
