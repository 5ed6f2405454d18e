//! The migration of undo lists into a real journal.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use roadstead_machine::Timestamp;
use roadstead_oci::{Algorithm, Digest};
use roadstead_repository::{HoldRecords, NoteKind, migrate};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{
    Driver, DriverCall, Intercepted, Interceptor, MemoryDriver, Operation,
};

use super::*;
use crate::listing::JournalListing;

/// The lines of [`put_lists`].
const LINES: usize = 4;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn image() -> Digest {
    Digest::of(Algorithm::Sha256, b"image")
}

async fn put_list(store: &dyn Driver, file: &str, content: String) {
    let path = own::REMOVED_TAGS.join(file).unwrap();
    store.put_one(&path, content.into()).await.unwrap();
}

/// Two lists, each with a line for the repositories `a` and `b`.
async fn put_lists(store: &dyn Driver) {
    for (file, tag) in [("1-a", "removed"), ("undo-1-a", "moved")] {
        let line = |name| format!("{name} {tag} {} 10 20 30 -\n", image());
        let list = format!("roadstead removed tags 1\n{}{}", line("a"), line("b"));
        put_list(store, file, list).await;
    }
}

async fn store_with_lists() -> Arc<dyn Driver> {
    let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    put_lists(&*store).await;
    store
}

async fn migrate_store(store: &Arc<dyn Driver>) -> Result<(), StoreError> {
    migrate(&**store, &Journal::new(Arc::clone(store))).await
}

async fn lists(store: &dyn Driver) -> usize {
    let entries = store.list_or_empty(&own::REMOVED_TAGS).await.unwrap();
    entries.len()
}

/// The notes that a process sees which starts now.
async fn visible_notes(store: &Arc<dyn Driver>) -> Vec<ImageNote> {
    let journal = Journal::new(Arc::clone(store));
    let mut notes = journal.notes(&name("a")).await.unwrap();
    notes.extend(journal.notes(&name("b")).await.unwrap());
    notes.sort_unstable();
    notes
}

/// Fails all calls after some.
#[derive(Debug)]
struct Crash(AtomicUsize);

impl Interceptor for Crash {
    async fn before(&self, _call: &DriverCall<'_>) -> Result<(), StoreError> {
        let less = |left: usize| left.checked_sub(1);
        let left = self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, less);
        left.map(drop).map_err(|_none| StoreError::Vanished)
    }
}

/// Refuses writes, but takes removals. Lets other tasks run before each call.
#[derive(Debug)]
struct SlowDisk {
    is_full: bool,
}

impl Interceptor for SlowDisk {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        tokio::task::yield_now().await;
        if self.is_full && matches!(call.operation, Operation::Put) {
            return Err(StoreError::Full(std::io::ErrorKind::StorageFull.into()));
        }
        Ok(())
    }
}

#[tokio::test]
async fn lists_that_return_from_a_backup_add_no_note() {
    let store = store_with_lists().await;
    let expected = visible_notes(&store).await;
    assert_eq!(expected.len(), LINES);

    for _ in 0..2 {
        migrate_store(&store).await.unwrap();
        assert_eq!(lists(&*store).await, 0);
        assert_eq!(visible_notes(&store).await, expected);
        put_lists(&*store).await;
    }
}

#[tokio::test]
async fn an_interrupted_migration_hides_no_note_and_is_completed_by_the_next() {
    for calls in 0.. {
        let store = store_with_lists().await;
        let expected = visible_notes(&store).await;

        let crash = Crash(AtomicUsize::new(calls));
        let crashing: Arc<dyn Driver> = Arc::new(Intercepted::with(Arc::clone(&store), crash));
        let is_complete = migrate_store(&crashing).await.is_ok();
        let mut visible = visible_notes(&store).await;
        visible.dedup();
        assert_eq!(visible, expected, "after {calls} calls");

        migrate_store(&store).await.unwrap();
        assert_eq!(lists(&*store).await, 0, "after {calls} calls");
        assert_eq!(visible_notes(&store).await, expected, "after {calls} calls");
        if is_complete {
            assert!(calls > 5, "the migration needs more calls than {calls}");
            return;
        }
    }
}

#[tokio::test]
async fn two_nodes_may_migrate_at_once() {
    let disk = SlowDisk { is_full: false };
    let store: Arc<dyn Driver> = Arc::new(Intercepted::with(store_with_lists().await, disk));
    let expected = visible_notes(&store).await;

    tokio::try_join!(migrate_store(&store), migrate_store(&store)).unwrap();

    let mut visible = visible_notes(&store).await;
    visible.dedup();
    assert_eq!(visible, expected);
    assert_eq!(lists(&*store).await, 0);
}

#[tokio::test]
async fn a_line_that_repeats_a_note_is_dropped() {
    let store = store_with_lists().await;
    let note = |kind, repository, until| ImageNote {
        tag: "moved".parse().ok(),
        until: Timestamp(until),
        ..ImageNote::new(kind, &name(repository), &image(), Timestamp(20))
    };
    // The line for `b` promises more than its note, and so is no duplicate.
    let notes = [
        note(NoteKind::MissingTag, "a", 30),
        note(NoteKind::Loss, "b", 25),
    ];
    Journal::save_notes(&*store, &notes).await.unwrap();

    migrate_store(&store).await.unwrap();

    let mut visible = visible_notes(&store).await;
    visible.retain(|note| note.kind != NoteKind::Removal && !notes.contains(note));
    let [added] = visible.as_slice() else {
        panic!("one more note: {visible:?}");
    };
    assert_eq!(
        (&added.repository, added.until),
        (&name("b"), Timestamp(30))
    );
}

#[tokio::test]
async fn a_full_storage_keeps_its_lists_and_readers_see_their_notes() {
    let disk = SlowDisk { is_full: true };
    let store: Arc<dyn Driver> = Arc::new(Intercepted::with(store_with_lists().await, disk));

    assert!(migrate_store(&store).await.unwrap_err().is_write_refused());
    assert_eq!(lists(&*store).await, 2);
    assert_eq!(visible_notes(&store).await.len(), LINES);

    let listing = JournalListing::read(&*store, None).await.unwrap();
    let records = HoldRecords::default();
    let notes = listing.all_notes(&*store, &records, &|_note| true).await;
    assert_eq!(notes.unwrap().len(), LINES);
    let names = listing.other_names(&*store, &BTreeSet::new(), None).await;
    assert_eq!(names.unwrap(), [name("a"), name("b")].into());
}

#[tokio::test]
async fn requests_do_not_look_for_lists_again_but_a_collection_does() {
    let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    let journal = Journal::new(Arc::clone(&store));
    assert_eq!(journal.notes(&name("a")).await.unwrap(), []);

    put_lists(&*store).await;
    assert_eq!(journal.notes(&name("a")).await.unwrap(), []);

    journal.migrate_in_memory().await.unwrap();
    assert_eq!(journal.notes(&name("a")).await.unwrap().len(), 2);
}

#[tokio::test]
async fn an_unreadable_list_stays_and_holds_back_removals_until_it_is_removed() {
    let store = store_with_lists().await;
    put_list(&*store, "x", "roadstead removed tags 2\n".to_owned()).await;

    migrate_store(&store).await.unwrap();
    assert_eq!(lists(&*store).await, 1);
    assert_eq!(visible_notes(&store).await.len(), LINES);

    let journal = Journal::new(Arc::clone(&store));
    journal.migrate_in_memory().await.unwrap_err();
    let listing = JournalListing::read(&*store, Some(&journal)).await.unwrap();
    listing.notes(&*store, &name("a")).await.unwrap_err();

    store.remove(&own::REMOVED_TAGS).await.unwrap();
    let listing = JournalListing::read(&*store, Some(&journal)).await.unwrap();
    assert_eq!(listing.notes(&*store, &name("a")).await.unwrap().len(), 2);
}
