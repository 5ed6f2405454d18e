//! The orders of steps in which the model of `tests/models` detects a flaw, with the real writer.

use super::*;

async fn push(writer: &ReplicationWriter, text: &str) -> State {
    write(writer, text, true).await;
    Box::pin(writer.record_pending()).await.unwrap();
    record(writer).state
}

async fn delete(writer: &ReplicationWriter) {
    let ((name, key), tags) = (latest(), &writer.site.content.tags);
    tags.delete(
        &name,
        key.tag().unwrap(),
        None,
        &Origin::of(Cause::Deletion),
    )
    .await
    .unwrap();
}

/// Pending changes are told apart by their milliseconds.
async fn next_millisecond() {
    let began = now();
    while now() == began {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_comparison_does_not_take_a_pending_deletion_for_a_lost_link() {
    let (writer, _leading) = leader(&store()).await;
    push(&writer, "a").await;
    delete(&writer).await;
    Box::pin(writer.compare()).await.unwrap();
    assert_eq!(record(&writer).state.target, Target::Deleted);
}

#[tokio::test]
async fn an_older_copy_does_not_undo_a_pending_deletion() {
    let (writer, _leading) = leader(&store()).await;
    let pushed = push(&writer, "a").await;
    // The peer has seen a further writer, so its state is queued.
    let other = State::new(Target::Deleted, "us", 1, []);
    let copy = pushed.over(Some(&other));
    delete(&writer).await;
    take(&writer, copy, "a").await;
    assert_eq!(link(&writer).await, None);
    assert_eq!(record(&writer).state.target, Target::Deleted);
}

#[tokio::test]
async fn a_pending_change_that_a_new_leader_reads_again_counts_once() {
    let store = store();
    let (writer, _leading) = leader(&store).await;
    write(&writer, "a", true).await;
    let pending = store.list_paths(&REPLICATION_PENDING).await.unwrap();
    let change = store.get(&pending[0], 1 << 20).await.unwrap();
    Box::pin(writer.record_pending()).await.unwrap();
    let recorded = record(&writer);
    store.put_one(&pending[0], change).await.unwrap();
    let (writer, _leading) = leader(&store).await;
    assert_eq!(record(&writer), recorded);
}

#[tokio::test]
async fn a_push_of_the_same_image_is_a_change() {
    let (writer, _leading) = leader(&store()).await;
    let first = push(&writer, "a").await;
    next_millisecond().await;
    assert!(!first.version.includes(&push(&writer, "a").await.change));
}

#[tokio::test]
async fn a_push_that_a_copy_of_the_clients_earlier_image_overwrote_is_restorable() {
    let store = store();
    let (writer, _leading) = leader(&store).await;
    write(&writer, "peer", true).await;
    next_millisecond().await;
    let state = crash_after_link(&writer, Some("client")).await;
    let (writer, _leading) = leader(&store).await;
    assert_eq!(record(&writer).state, state);
    assert_eq!(record(&writer).losers[0].digest, image("client").digest);
}

#[tokio::test]
async fn the_winner_of_a_conflict_keeps_its_version() {
    let (writer, _leading) = leader(&store()).await;
    let concurrent = peers_push(&writer, "peer");
    let own = push(&writer, "own").await;
    take(&writer, concurrent, "peer").await;
    assert_eq!(record(&writer).state, own);
    assert_eq!(writer.site.status.peer("us").unwrap().conflicts.len(), 1);
}

#[tokio::test]
async fn a_seeded_tag_is_ranked_by_its_history_also_before_the_first_comparison() {
    for is_compared in [true, false] {
        let (writer, _leading) = leader(&store()).await;
        for text in ["first", "second"] {
            write(&writer, text, false).await;
        }
        if is_compared {
            Box::pin(writer.compare()).await.unwrap();
        }
        let tomorrow = now().plus(Duration::from_hours(24)).0;
        let older = State::seeded(image("first").digest, "us", tomorrow, 1);
        take(&writer, older, "first").await;
        assert_eq!(link(&writer).await, Some(image("second").digest));
        let later = State::seeded(image("third").digest, "us", 1, 3);
        take(&writer, later, "third").await;
        assert_eq!(link(&writer).await, Some(image("third").digest));
        assert_eq!(record(&writer).losers[0].digest, image("second").digest);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_read_no_faster_than_it_is_copied_and_failing_images_are_bounded() {
    let (writer, _leading) = leader_of(&store(), "  maxrecords: 50000").await;
    let (inbox, listed) = (&writer.inboxes[0], Offered::Listed(image("a").digest));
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
    let error = writer.site.status.peer("us").unwrap().error.unwrap();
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

#[tokio::test]
async fn an_image_that_the_peer_deletes_during_its_copy_does_not_arrive() {
    let (writer, _leading) = leader(&store()).await;
    let (inbox, pushed) = (&writer.inboxes[0], peers_push(&writer, "leak"));
    let offer = |state| {
        let (remote, key) = latest();
        let change = Offered::Recorded(Box::new(Record::new(state)));
        inbox.offer(Offer {
            remote,
            key,
            change,
        });
    };
    offer(pushed.clone());
    let (work, image) = (inbox.queue.lock().next(0).unwrap(), Some(image("leak")));
    offer(State::new(Target::Deleted, "us", 2, [&pushed]));
    writer.apply(inbox, vec![Prepared { work, image }]).await;
    assert_eq!(link(&writer).await, None);
}
