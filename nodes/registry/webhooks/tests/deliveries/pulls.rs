//! The events of pulls neither displace nor delay those of changes.

use super::*;

#[tokio::test]
async fn pulls_displace_only_pulls_and_follow_the_changes_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut receiver = Receiver::first([reply(503)]);
    let mut limited = options(on_disk(directory.path()), [endpoint("a", receiver.url())]);
    limited.limits.events = 3;

    let (service, events) = limited.clone().build().unwrap();
    events.record(&event(0)).await.unwrap();
    for number in 1..10 {
        events.record_later(&pull(number));
    }
    events.record(&event(10)).await.unwrap();
    let metrics = events.stats()[0].metrics.clone();
    assert_eq!(
        (metrics.pending, metrics.dropped, metrics.events),
        (5, 6, 11)
    );
    let drained = CancellationToken::new();
    drained.cancel();
    soon("the end", service.run(drained)).await;

    let running = Running::start(limited);
    assert_eq!(receiver.numbers(6).await, [0, 0, 10, 7, 8, 9]);
    running.stop().await;
}

#[tokio::test]
async fn a_refused_pull_holds_back_no_change_even_at_an_ordered_endpoint() {
    let mut receiver =
        Receiver::answering(|request| reply(if number(request) == 0 { 500 } else { 200 }));
    let mut ordered = endpoint("a", receiver.url());
    ordered.ordered = true;
    let running = Running::start(options(QueueLocation::Memory, [ordered]));

    running.events.record_later(&pull(0));
    assert_eq!(receiver.numbers(1).await, [0]);
    running.record([1]).await;
    running
        .until("a", "the change is delivered", |stats| {
            stats.metrics.successes == 1
        })
        .await;
    running.stop().await;
}

#[tokio::test]
async fn pulls_pass_a_change_that_the_endpoint_keeps_refusing() {
    let receiver =
        Receiver::answering(|request| reply(if number(request) == 0 { 500 } else { 200 }));
    let mut patient = endpoint("a", receiver.url());
    patient.backoff = Duration::from_millis(200);
    let running = Running::start(options(QueueLocation::Memory, [patient]));

    running.record([0]).await;
    for number in 1..=100 {
        running.events.record_later(&pull(number));
    }
    running
        .until("a", "the pulls are delivered", |stats| {
            stats.metrics.successes == 100
        })
        .await;
    assert_eq!(running.stats("a").metrics.set_aside, 0);
    running.stop().await;
}
