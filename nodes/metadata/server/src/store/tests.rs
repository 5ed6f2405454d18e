//! openraft's test suite for stores, failing disks, and restarts.

use std::sync::atomic::{AtomicBool, Ordering};

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine as _};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader as _, RaftSnapshotBuilder as _, StorageError};
use redb::backends::InMemoryBackend;
use redb::{BackendError, StorageBackend};
use roadstead_machine::{Command, LogEntry, Outcome, Timestamp};
use tempfile::TempDir;

use super::*;
use crate::types::{BatchedCommand, LogPayload, TypeConfig, log_id};

struct Fresh;

impl StoreBuilder<TypeConfig, LogStore, StateStore, TempDir> for Fresh {
    async fn build(&self) -> Result<(TempDir, LogStore, StateStore), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let store = MemberStore::open(&dir.path().join("raft.redb"), Some(1)).unwrap();
        Ok((dir, store.logs(), store.states()))
    }
}

#[tokio::test]
async fn the_store_passes_the_suite_of_openraft() {
    Box::pin(Suite::test_all(Fresh)).await.unwrap();
}

fn entry(index: u64, secret: u8) -> RaftEntry {
    let command = Command::AdoptSecret {
        secret: vec![secret; 32],
    };
    let proposed = BatchedCommand {
        until: Timestamp(u64::MAX),
        entry: LogEntry {
            at: Timestamp(index),
            command,
        },
    };
    RaftEntry {
        log_id: log_id(1, 1, index),
        payload: EntryPayload::Normal(LogPayload::Commands(vec![proposed])),
    }
}

fn indices(store: &MemberStore) -> Vec<u64> {
    store.0.log.read().entries.keys().copied().collect()
}

#[tokio::test]
async fn acknowledged_writes_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("deeper/raft.redb");
    let store = MemberStore::open(&path, Some(1)).unwrap();
    let incarnation = store.incarnation();
    assert!(store.is_blank());
    assert!(matches!(
        MemberStore::open(&path, Some(1)),
        Err(MemberStoreError::InUse)
    ));
    let vote = Vote::new(2, 1);
    store.logs().save_vote(&vote).await.unwrap();
    let entries: Vec<_> = (0..9).map(|index| entry(index, 1)).collect();
    store.logs().blocking_append(entries.clone()).await.unwrap();
    store
        .logs()
        .truncate_after(Some(entries[6].log_id))
        .await
        .unwrap();
    for entry in &entries[..5] {
        store.states().apply_entry(entry.clone());
    }
    let mut builder = store.states().get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
    store.logs().purge(entries[3].log_id).await.unwrap();
    drop((builder, store));

    let store = MemberStore::open(&path, Some(1)).unwrap();
    assert_eq!(store.incarnation(), incarnation);
    assert!(!store.is_blank());
    assert_eq!(store.logs().read_vote().await.unwrap(), Some(vote));
    assert_eq!(indices(&store), [4, 5, 6]);
    assert_eq!(
        store.read(|machine| machine.secret().map(<[u8]>::len)),
        Some(32)
    );
    let (applied, _) = store.states().applied_state().await.unwrap();
    assert_eq!(applied, Some(entries[4].log_id));
    drop(store);
    assert!(matches!(
        MemberStore::open(&path, Some(2)),
        Err(MemberStoreError::OtherMember(1))
    ));
}

#[test]
fn only_the_owner_can_read_the_file() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("raft.redb");
    let _store = MemberStore::open(&path, Some(1)).unwrap();
    let mode = std::fs::metadata(path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[tokio::test]
async fn a_late_command_has_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let store = MemberStore::open(&dir.path().join("raft.redb"), Some(1)).unwrap();
    let mut late = entry(10, 1);
    if let EntryPayload::Normal(LogPayload::Commands(commands)) = &mut late.payload {
        commands[0].until = Timestamp(9);
    }
    let answers = store.states().apply_entry(late);
    assert_eq!(answers.0, [None]);
    assert_eq!(
        store.read(|machine| machine.secret().map(<[u8]>::len)),
        None
    );
    let in_time = store.states().apply_entry(entry(11, 2));
    assert!(matches!(&in_time.0[..], [Some(Outcome::Secret { .. })]));
}

#[tokio::test]
async fn only_a_group_without_a_state_imports_one() {
    let dir = tempfile::tempdir().unwrap();
    let store = MemberStore::open(&dir.path().join("raft.redb"), Some(1)).unwrap();
    let import = |index, secret: u8| {
        let mut machine = Machine::default();
        machine.apply(LogEntry {
            at: Timestamp(1),
            command: Command::AdoptSecret {
                secret: vec![secret; 8],
            },
        });
        RaftEntry {
            payload: EntryPayload::Normal(LogPayload::Import(machine.encode().unwrap())),
            ..entry(index, 0)
        }
    };
    store.states().apply_entry(import(1, 7));
    store.states().apply_entry(import(2, 8));
    assert_eq!(
        store.read(|machine| machine.secret().map(<[u8]>::to_vec)),
        Some(vec![7; 8])
    );
}

/// A disk in memory that can be full.
#[derive(Debug)]
struct Fails {
    inner: InMemoryBackend,
    full: Arc<AtomicBool>,
}

impl Fails {
    fn check(&self) -> std::io::Result<()> {
        if self.full.load(Ordering::Relaxed) {
            return Err(std::io::Error::from(std::io::ErrorKind::StorageFull));
        }
        Ok(())
    }
}

impl StorageBackend for Fails {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check()?;
        self.inner.set_len(len)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        self.check()?;
        self.inner.sync_data()
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check()?;
        self.inner.write(offset, data)
    }
}

#[tokio::test]
async fn no_write_is_acknowledged_after_a_full_disk() {
    let full = Arc::new(AtomicBool::new(false));
    let backend = Fails {
        inner: InMemoryBackend::new(),
        full: Arc::clone(&full),
    };
    let store = MemberStore::on(Disk::on(backend).unwrap(), Some(1)).unwrap();
    store.logs().blocking_append([entry(0, 1)]).await.unwrap();
    full.store(true, Ordering::Relaxed);
    assert!(store.logs().blocking_append([entry(1, 1)]).await.is_err());
    let told = store.failure().borrow().clone();
    assert!(told.is_some(), "the member is told to end");
    full.store(false, Ordering::Relaxed);
    assert!(store.logs().save_vote(&Vote::new(2, 1)).await.is_err());
    assert!(store.logs().blocking_append([entry(2, 1)]).await.is_err());
}

#[tokio::test]
async fn messages_to_members_are_limited_and_never_empty() {
    let dir = tempfile::tempdir().unwrap();
    let store = MemberStore::open(&dir.path().join("raft.redb"), Some(1)).unwrap();
    let large = |index| {
        let mut entry = entry(index, 1);
        entry.payload = EntryPayload::Normal(LogPayload::Import(vec![0; 700 << 10]));
        entry
    };
    let entries: Vec<_> = (0..3).map(large).collect();
    store.logs().blocking_append(entries).await.unwrap();
    let first = store.logs().limited_get_log_entries(0, 3).await.unwrap();
    assert_eq!(first.len(), 1);
}
