//! The orders of steps in which the model of `tests/models` detects a flaw, with the real keeper.

use super::*;

async fn push(keeper: &Keeper, text: &str) -> State {
    write(keeper, text, true).await;
    Box::pin(keeper.record_notes()).await.unwrap();
    record(keeper).state
}

async fn delete(keeper: &Keeper) {
    let ((name, key), tags) = (latest(), &keeper.site.content.tags);
    tags.delete(
        &name,
        key.tag().unwrap(),
        None,
        &Origin::of(Cause::Deletion),
    )
    .await
    .unwrap();
}

/// Notes are told apart by their milliseconds.
async fn next_millisecond() {
    let began = now();
    while now() == began {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_comparison_does_not_take_a_deletion_with_a_waiting_note_for_a_lost_link() {
    let (keeper, _leading) = leader(&store()).await;
    push(&keeper, "a").await;
    delete(&keeper).await;
    Box::pin(keeper.compare()).await.unwrap();
    assert_eq!(record(&keeper).state.target, Target::Deleted);
}

#[tokio::test]
async fn an_older_copy_does_not_undo_a_deletion_whose_note_waits() {
    let (keeper, _leading) = leader(&store()).await;
    let pushed = push(&keeper, "a").await;
    // The peer has seen a further writer, so its state is queued.
    let other = State::new(Target::Deleted, "us", 1, []);
    let copy = pushed.over(Some(&other));
    delete(&keeper).await;
    take(&keeper, copy, "a").await;
    assert_eq!(link(&keeper).await, None);
    assert_eq!(record(&keeper).state.target, Target::Deleted);
}

#[tokio::test]
async fn a_note_that_a_new_leader_reads_again_is_no_new_change() {
    let store = store();
    let (keeper, _leading) = leader(&store).await;
    write(&keeper, "a", true).await;
    let notes = store.list_paths(&REPLICATION_NOTES).await.unwrap();
    let note = store.get(&notes[0], 1 << 20).await.unwrap();
    Box::pin(keeper.record_notes()).await.unwrap();
    let recorded = record(&keeper);
    store.put_one(&notes[0], note).await.unwrap();
    let (keeper, _leading) = leader(&store).await;
    assert_eq!(record(&keeper), recorded);
}

#[tokio::test]
async fn a_push_of_the_same_image_is_a_change() {
    let (keeper, _leading) = leader(&store()).await;
    let first = push(&keeper, "a").await;
    next_millisecond().await;
    assert!(!first.version.includes(&push(&keeper, "a").await.change));
}

#[tokio::test]
async fn a_push_that_a_copy_of_the_clients_earlier_image_overwrote_is_restorable() {
    let store = store();
    let (keeper, _leading) = leader(&store).await;
    write(&keeper, "peer", true).await;
    next_millisecond().await;
    let state = crash_after_link(&keeper, Some("client")).await;
    let (keeper, _leading) = leader(&store).await;
    assert_eq!(record(&keeper).state, state);
    assert_eq!(record(&keeper).losers[0].digest, image("client").digest);
}

#[tokio::test]
async fn the_winner_of_a_conflict_keeps_its_version() {
    let (keeper, _leading) = leader(&store()).await;
    let concurrent = peers_push(&keeper, "peer");
    let own = push(&keeper, "own").await;
    take(&keeper, concurrent, "peer").await;
    assert_eq!(record(&keeper).state, own);
    assert_eq!(keeper.site.status.peer("us").unwrap().conflicts.len(), 1);
}

#[tokio::test]
async fn a_seeded_tag_is_ranked_by_its_history_also_before_the_first_comparison() {
    for is_compared in [true, false] {
        let (keeper, _leading) = leader(&store()).await;
        for text in ["first", "second"] {
            write(&keeper, text, false).await;
        }
        if is_compared {
            Box::pin(keeper.compare()).await.unwrap();
        }
        let tomorrow = now().plus(Duration::from_hours(24)).0;
        let older = State::seeded(image("first").digest, "us", tomorrow, 1);
        take(&keeper, older, "first").await;
        assert_eq!(link(&keeper).await, Some(image("second").digest));
        let later = State::seeded(image("third").digest, "us", 1, 3);
        take(&keeper, later, "third").await;
        assert_eq!(link(&keeper).await, Some(image("third").digest));
        assert_eq!(record(&keeper).losers[0].digest, image("second").digest);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_read_no_faster_than_it_is_copied_and_failing_images_are_bounded() {
    let (keeper, _leading) = leader_of(&store(), "  maxrecords: 50000").await;
    let (inbox, listed) = (&keeper.inboxes[0], Offered::Listed(image("a").digest));
    for number in 0..=5000 {
        let (remote, key) = (latest().0, format!("v{number}").parse().unwrap());
        let change = listed.clone();
        inbox.offer(Offer {
            remote,
            key,
            change,
        });
    }
    assert_eq!(inbox.queue.lock().len(), 5000);
    inbox.reached_end(system_clock()());
    let error = keeper.site.status.peer("us").unwrap().error.unwrap();
    assert!(error.contains("replication.maxrecords"), "{error}");
    assert_eq!(inbox.queue.lock().offered_until, None);

    let room = || tokio::time::timeout(Duration::from_secs(2), inbox.wait_for_room());
    room().await.unwrap_err();
    for _ in 0..=2500 {
        let mut queue = inbox.queue.lock();
        let work = queue.next(0).unwrap();
        queue.finish(&work, Some(Stage::Failed(tokio::time::Instant::now())));
    }
    room().await.unwrap();
}
