use roadstead_oci::{Algorithm, Digest};
use roadstead_repository::NoteKind;
use roadstead_storage_driver::MemoryDriver;

use super::batches::PendingChange;
use super::entry::JournalEntry;
use super::history::{prune, sort};
use super::segments::Segments;
use super::*;
use crate::change::{Cause, LinkChange};

const DAY: u64 = 86_400_000;

fn name() -> Name {
    "app".parse().unwrap()
}

/// 0 stands for none.
fn image(number: u64) -> Option<Digest> {
    (number > 0).then(|| Digest::of(Algorithm::Sha256, &number.to_le_bytes()))
}

/// It takes 5 ms.
fn entry(tag: &str, (old, new, at): (u64, u64, u64)) -> JournalEntry {
    let change = LinkChange::new(tag.parse().unwrap(), image(old), image(new));
    JournalEntry::new(Cause::Push, change, Timestamp(at - 5), Timestamp(at))
}

fn history(moves: &[(u64, u64, u64)]) -> History {
    History::new(&name(), moves.iter().map(|it| entry("v1", *it)).collect())
}

#[test]
fn only_a_link_that_no_entry_explains_has_changed_outside() {
    for (moves, link, expected) in [
        (&[][..], 1, "o"),
        (&[(1, 1, 10)], 1, "o"),
        (&[(0, 1, 10), (1, 1, 20), (1, 2, 30)], 2, "pp"),
        (&[(0, 1, 10), (1, 2, 20)], 1, "opp"),
        (&[(0, 1, 10), (3, 2, 20)], 0, "opop"),
        (&[(0, 1, 10), (2, 2, 20)], 2, "op"),
        // Concurrent pushes, and one after the link was read.
        (&[(0, 1, 10), (0, 2, 12)], 1, "pp"),
        (&[(0, 1, 10), (0, 2, 12), (1, 3, 30)], 3, "ppp"),
        (&[(0, 1, 200)], 0, "p"),
    ] {
        let (history, tag) = (history(moves), "v1".parse().unwrap());
        let mut changes = Vec::from_iter(history.unexplained(&tag, image(link), Timestamp(100)));
        changes.extend(history.changes());
        let kinds = changes.iter().map(|it| it.time().map_or('o', |_| 'p'));
        assert_eq!(kinds.collect::<String>(), expected, "{moves:?}");
    }
}

#[test]
fn changes_at_a_wrong_clock_take_the_place_that_their_digests_prove() {
    for moves in [
        [(0, 1, 10), (1, 2, DAY), (2, 3, 30), (3, 4, 40)],
        [(0, 1, 10), (1, 2, DAY), (2, 3, DAY + 10), (3, 4, 40)],
        [(0, 1, DAY), (1, 2, 20), (2, 3, 30), (3, 4, 40)],
        [(0, 1, DAY), (1, 2, DAY + 10), (2, 3, 10), (3, 4, DAY + 30)],
    ] {
        let changes = history(&moves).changes();
        let images: Vec<_> = changes.into_iter().map(|it| it.new).collect();
        assert_eq!(images, [4, 3, 2, 1].map(image), "{moves:?}");
    }
}

#[test]
fn the_unknown_order_of_concurrent_changes_moves_no_later_change() {
    // A push follows a deletion that ends after it. Of two pushes, the tag keeps the push that ends first.
    let push_and_deletion = [
        (0, 1, 10),
        (0, 1, 30),
        (1, 0, 32),
        (1, 2, DAY),
        (2, 0, 2 * DAY),
    ];
    let two_pushes = [
        (0, 1, 10),
        (0, 2, 12),
        (1, 3, 30),
        (2, 1, DAY),
        (1, 3, 2 * DAY),
    ];

    for moves in [push_and_deletion, two_pushes] {
        let times: Vec<_> = history(&moves).entries.iter().map(|it| it.at.0).collect();
        assert_eq!(times, moves.map(|(_, _, at)| at), "{moves:?}");
    }
}

#[test]
fn an_entry_dates_its_own_file_and_a_copy_but_no_later_push() {
    let (mut history, tag) = (history(&[(0, 1, DAY)]), "v1".parse().unwrap());
    (history.copy.from, history.copy.to) = (Timestamp(3 * DAY), Timestamp(4 * DAY));
    for (link, days, counts) in [(1, 1, true), (2, 1, false), (1, 2, false), (1, 4, true)] {
        let found = history.entry_of(&tag, &image(link).unwrap(), Timestamp(days * DAY).into());
        assert_eq!(found.is_some(), counts, "{link} {days}");
    }
}

#[test]
fn the_bounds_spare_the_present_state_and_the_period_of_undo() {
    let moved: Vec<_> = (1..=300).map(|it| (it - 1, it, it * 10)).collect();
    let repeated = [(0, 1, 10), (1, 1, 20), (1, 1, 30)];
    let deleted = [(0, 1, 10), (1, 0, 100 * DAY)];
    for (moves, day, undo, left) in [
        (&moved[..], 1, 0, 100),
        (&moved, 1, 2, 300),
        (&moved, 91, 0, 1),
        (&repeated, 900, 0, 2),
        (&deleted, 189, 0, 2),
        (&deleted, 191, 0, 0),
        (&deleted, 191, 92, 2),
    ] {
        let mut entries = history(moves).entries;
        prune(
            &mut entries,
            Timestamp(day * DAY),
            Duration::from_millis(undo * DAY),
        );
        assert_eq!(entries.len(), left, "{day} {undo}");
    }
}

#[tokio::test]
async fn a_merge_leaves_a_large_segment_and_may_be_repeated() {
    let journal = Journal::new(Arc::new(MemoryDriver::new()));
    let directory = directory(&name()).unwrap();
    let mut all: Vec<_> = (0..1002)
        .map(|it| entry(&format!("v{it}"), (0, 1, 10)))
        .collect();
    for part in [&all[2..], &all[..1], &all[..3]] {
        let added = Segments {
            repository: Some(name()),
            entries: part.to_vec(),
        };
        journal.merge(&directory, added).await.unwrap();
    }
    assert_eq!(journal.store.list_paths(&directory).await.unwrap().len(), 2);
    let one = journal.read(&name(), all[1].tag()).await.unwrap();
    assert_eq!(one.entries, all[1..2]);
    sort(&mut all);
    assert_eq!(journal.read(&name(), None).await.unwrap().entries, all);
}

#[tokio::test]
async fn a_sweep_ends_the_history_of_a_deleted_repository() {
    let journal = Journal::new(Arc::new(MemoryDriver::new()));
    let path = directory(&name()).unwrap().join("10-a-1").unwrap();
    let line = serde_json::to_string(&entry("v1", (1, 0, 10))).unwrap();
    journal
        .store
        .put_one(&path, format!("damaged\n{line}\n").into())
        .await
        .unwrap();
    for left in [1, 0] {
        assert_eq!(
            journal.read(&name(), None).await.unwrap().entries.len(),
            left
        );
        journal.sweep().await.unwrap();
    }
}

#[test]
fn batches_and_segments_have_frozen_formats() {
    let golden = include_str!("../tests/golden/journal-batch-1.json");
    let batch: Vec<PendingChange> = serde_json::from_str(golden).unwrap();
    assert_eq!(serde_json::to_string(&batch).unwrap(), golden.trim_end());
    for line in include_str!("../tests/golden/journal-segment-1.txt").lines() {
        let entry: JournalEntry = serde_json::from_str(line).unwrap();
        assert_eq!(serde_json::to_string(&entry).unwrap(), line);
    }
}

#[tokio::test]
async fn notes_and_named_segments_have_frozen_formats() {
    let journal = Journal::new(Arc::new(MemoryDriver::new()));
    let store = &*journal.store;
    let golden = include_str!("../tests/golden/journal-notes-1.txt");
    let segment = include_str!("../tests/golden/journal-segment-2.txt");
    let directory = directory(&name()).unwrap();

    store
        .put_one(&directory.join("10-a-1").unwrap(), segment.into())
        .await
        .unwrap();
    let listing = JournalListing::read(store, None).await.unwrap();
    assert_eq!(listing.all_names(store).await.unwrap(), [name()].into());
    let entries = journal.read(&name(), None).await.unwrap().entries;
    assert_eq!(entries[0].undo_period(), Duration::from_mins(1));

    let file = directory.join("10-b-notes-8-50").unwrap();
    store.put_one(&file, golden.into()).await.unwrap();
    let notes = journal.notes(&name()).await.unwrap();
    assert!(
        notes
            .iter()
            .flat_map(serde_json::to_string)
            .eq(golden.lines())
    );

    let (first_line, _) = golden.split_once('\n').unwrap();
    store.put_one(&file, first_line.into()).await.unwrap();
    journal.notes(&name()).await.expect_err("a truncated file");
}

#[test]
fn a_removal_stays_until_its_image_is_gone_or_has_its_tag() {
    use NoteKind::{Collected, Loss, Removal};
    let digest = image(1).unwrap();
    let note = |kind, day| ImageNote {
        tag: "v1".parse().ok(),
        parts: vec![digest.clone()],
        ..ImageNote::new(kind, &name(), &digest, Timestamp(day * DAY))
    };
    let kinds_on = |day, all: &[ImageNote], present: &notes::PresentLinks| {
        let mut all = all.to_vec();
        notes::prune(&mut all, present, Timestamp(day * DAY), Duration::ZERO);
        all.into_iter().map(|note| note.kind).collect::<Vec<_>>()
    };

    let mut present = notes::PresentLinks::default();
    let collected = [note(Removal, 1), note(Collected, 900)];
    assert_eq!(kinds_on(901, &collected, &present), [Removal, Collected]);
    assert_eq!(kinds_on(910, &collected, &present), [Collected]);
    assert_eq!(kinds_on(991, &collected, &present), []);

    let removed = [note(Loss, 1), note(Removal, 1)];
    present.manifests.insert(digest.clone());
    assert_eq!(kinds_on(900, &removed, &present), [Removal]);
    present.tags.insert("v1".to_owned(), digest.clone());
    assert_eq!(kinds_on(2, &removed, &present), []);
}
