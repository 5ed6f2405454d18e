use roadstead_config::Config;
use roadstead_oci::Algorithm;
use roadstead_repository::HoldRecords;
use roadstead_storage_driver::layout::own::{INTENTS, REPLICATION_PENDING};
use roadstead_storage_driver::{
    DriverCall, Intercepted, Interceptor, MemoryDriver, Operation, StorePath,
};
use roadstead_util::system_clock;
use tokio::time::sleep;

use super::*;
use crate::{History, JournalListing, Verdict};

const WRITE_TIME: Duration = Duration::from_millis(10);

fn name() -> Name {
    "app".parse().unwrap()
}

/// 0 stands for none.
fn image(number: u64) -> Option<Digest> {
    (number > 0).then(|| Digest::of(Algorithm::Sha256, &number.to_le_bytes()))
}

fn change(old: u64, new: u64) -> LinkChange {
    LinkChange::new("v1".parse().unwrap(), image(old), image(new))
}

/// Writes take time, and are refused below this path.
#[derive(Debug, Default)]
struct SlowWrites {
    full_below: Option<StorePath>,
}

impl Interceptor for SlowWrites {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        if call.operation != Operation::Put {
            return Ok(());
        }
        sleep(WRITE_TIME).await;

        let is_full = |below: &StorePath| call.paths[0].as_str().starts_with(below.as_str());
        if self.full_below.as_ref().is_some_and(is_full) {
            return Err(StoreError::Full(std::io::Error::other("no room")));
        }
        Ok(())
    }
}

fn journal_on(writes: SlowWrites, undo: Option<Duration>) -> Arc<Journal> {
    let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    let mut config = Config::default();
    config.history.undo = undo;
    Journal::new(Arc::new(Intercepted::around(store, writes)))
        .for_writing(&roadstead_util::Live::new(config), system_clock())
}

async fn recorded(journal: &Journal, change: LinkChange) -> Result<Intent, StoreError> {
    let (actor, reporting) = (Actor::default(), Reporting::default());
    let mut intent = journal.begin(&name(), Cause::Push, actor, reporting, true);
    intent.record(vec![change], 7).await?;
    Ok(intent)
}

async fn finish(journal: &Arc<Journal>, mut intent: Intent) {
    let changes = intent.changes().to_vec();
    journal.add(&mut intent, &changes, journal.now(), |_| true);
    journal.close(intent, Vec::new()).await;
    sleep(WRITE_TIME).await;
}

async fn files(journal: &Journal) -> usize {
    journal.store.list_paths(&INTENTS).await.unwrap().len()
}

#[tokio::test(start_paused = true)]
async fn records_that_arrive_together_share_a_file_until_the_last_has_ended() {
    let journal = journal_on(SlowWrites::default(), None);
    let recording = (1..=10).map(|number| recorded(&journal, change(0, number)));
    let mut intents = futures::future::try_join_all(recording).await.unwrap();
    assert_eq!(files(&journal).await, 2);
    assert_eq!(journal.unfinished().await.unwrap().len(), 10);
    assert!(journal.other_intents().await.unwrap().is_empty());

    let last = intents.pop().unwrap();
    for intent in intents {
        finish(&journal, intent).await;
    }
    assert_eq!(files(&journal).await, 1);

    finish(&journal, last).await;
    assert_eq!(files(&journal).await, 0);
    assert_eq!(journal.read(&name(), None).await.unwrap().entries.len(), 10);
}

#[tokio::test(start_paused = true)]
async fn an_intent_stays_while_the_store_refuses_its_entry() {
    let full_below = Some(REPLICATION_PENDING);
    let journal = journal_on(SlowWrites { full_below }, None);
    finish(&journal, recorded(&journal, change(1, 2)).await.unwrap()).await;

    sleep(Duration::from_mins(1)).await;
    assert_eq!(files(&journal).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_intent_is_doubtful_here_and_outlasts_its_process() {
    let journal = journal_on(SlowWrites::default(), None);
    drop(recorded(&journal, change(1, 2)).await.unwrap());
    assert_eq!(journal.take_doubtful().len(), 1);

    let next = Journal::new(Arc::clone(&journal.store));
    drop(journal);
    sleep(WRITE_TIME).await;

    let left = next.other_intents().await.unwrap();
    assert_eq!(left.iter().map(|file| file.epoch).collect::<Vec<_>>(), [7]);
    next.adopt(left).await.unwrap();
    assert_eq!(next.take_doubtful()[0].changes()[0].old, image(1));
}

#[tokio::test(start_paused = true)]
async fn a_full_store_takes_only_deletions_that_promise_no_undo() {
    let day = Some(Duration::from_hours(24));
    for (undo, new, is_taken) in [(None, 0, true), (None, 2, false), (day, 0, false)] {
        let full_below = Some(INTENTS);
        let journal = journal_on(SlowWrites { full_below }, undo);
        let result = recorded(&journal, change(1, new)).await;
        assert_eq!(result.is_ok(), is_taken, "{undo:?} {new}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_collection_learns_of_a_loss_before_the_link_changes() {
    let day = Duration::from_hours(24);
    let journal = journal_on(SlowWrites::default(), Some(day));
    let intent = recorded(&journal, change(1, 2)).await.unwrap();
    let store = &*journal.store;

    let listing = JournalListing::read(store, None).await.unwrap();
    let notes = listing.notes(store, &name()).await.unwrap();
    assert_eq!(Some(&notes[0].digest), image(1).as_ref());
    assert_eq!(notes[0].until, notes[0].at.plus(day));

    finish(&journal, intent).await;
    let listing = JournalListing::read(store, None).await.unwrap();
    let history = listing.history(store, &name()).await.unwrap();
    let notes = HoldRecords::default().with_present_ends(history.undo_notes().collect());
    assert_eq!(Some(&notes[0].digest), image(1).as_ref());
    assert_eq!(notes[0].until, notes[0].at.plus(day));
}

#[test]
fn intents_have_a_frozen_format() {
    let golden = include_str!("../../tests/golden/intents-1.json");
    let records: Vec<ChangeRecord> = serde_json::from_str(golden).unwrap();
    assert_eq!(serde_json::to_string(&records).unwrap(), golden.trim_end());
}

#[test]
fn a_change_has_happened_if_nothing_else_explains_its_link() {
    let golden = include_str!("../../tests/golden/intents-1.json");
    let mut context = serde_json::from_str::<Vec<ChangeRecord>>(golden)
        .unwrap()
        .remove(0)
        .context;
    context.began = Timestamp(100);
    let read = Timestamp(5000);
    let replaced = |old, at| Verdict::Happened {
        at: Timestamp(at),
        old: image(old),
    };
    let happened = |at| replaced(1, at);

    // The change, the entries with their ends, the link, the rivals, and the verdict.
    for ((old, new), entries, link, rivals, expected) in [
        ((1, 2), &[(0, 1, 50)][..], 2, &[][..], happened(100)),
        ((1, 2), &[(0, 1, 50)], 1, &[], Verdict::Unseen),
        ((1, 0), &[(0, 1, 50)], 0, &[], happened(100)),
        ((1, 1), &[(0, 1, 50)], 1, &[], Verdict::Unseen),
        // The client has repeated it, after it had landed or not.
        ((1, 2), &[(2, 2, 200)], 2, &[], happened(194)),
        ((1, 2), &[(1, 2, 200)], 2, &[], Verdict::Unseen),
        ((1, 2), &[(1, 2, 200), (2, 3, 300)], 3, &[], Verdict::Unseen),
        // Later changes have seen it, or it has landed after them.
        ((1, 2), &[(2, 3, 200)], 3, &[], happened(194)),
        ((1, 0), &[(0, 3, 200)], 3, &[], happened(194)),
        ((1, 2), &[(1, 3, 200)], 2, &[], replaced(3, 201)),
        (
            (1, 2),
            &[(1, 3, 200), (2, 4, 300)],
            4,
            &[],
            replaced(3, 294),
        ),
        // The link was read between the repetition and a further change.
        (
            (1, 2),
            &[(1, 2, 200), (2, 3, 5010)],
            2,
            &[],
            Verdict::Unseen,
        ),
        // A running change may have written the link, or seen it.
        ((1, 2), &[], 2, &[(1, 2)], Verdict::Awaited),
        ((1, 2), &[], 3, &[(2, 3)], Verdict::Awaited),
        ((1, 2), &[], 2, &[(2, 2)], happened(100)),
    ] {
        let entries = entries.iter().map(|(old, new, at)| {
            let (began, at) = (Timestamp(at - 5), Timestamp(*at));
            JournalEntry::new(Cause::Push, change(*old, *new), began, at)
        });
        let history = History::new(&name(), entries.collect());
        let rivals: Vec<_> = rivals.iter().map(|(old, new)| change(*old, *new)).collect();
        let rivals: Vec<_> = rivals.iter().collect();

        let verdict = history.judge(
            &context,
            &change(old, new),
            image(link).as_ref(),
            read,
            &rivals,
        );
        assert_eq!(verdict, expected, "{old} to {new}: {history:?}");
    }

    // Two processes have reported it.
    let entry = |at| JournalEntry::of(&context, &change(1, 2), Timestamp(at));
    let history = History::new(&name(), vec![entry(900), entry(100)]);
    assert_eq!(history.entries, [entry(100)]);
    let verdict = history.judge(&context, &change(1, 2), image(2).as_ref(), read, &[]);
    assert_eq!(verdict, Verdict::Reported);
}
