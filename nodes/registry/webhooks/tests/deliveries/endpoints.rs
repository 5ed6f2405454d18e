//! Requests to endpoints, and endpoints that fail.

use std::collections::BTreeMap;

use roadstead_config::EventAction;
use roadstead_webhooks::{EnvelopeType, NotificationBuildError, RecordError};

use super::*;

#[tokio::test]
async fn events_arrive_one_by_one_in_order() {
    let mut receiver = Receiver::always(reply(202));
    let mut told = endpoint("a", receiver.url());
    told.headers = vec![
        header("Authorization", &["Bearer s3cret"]),
        header("X-Two", &["1", "2"]),
    ];
    let running = Running::start(options(QueueLocation::Memory, [told]));
    running.record([0]).await;
    let first = receiver.next().await;
    assert_eq!(
        (first.method.as_str(), first.target.as_str()),
        ("POST", "/hook")
    );
    assert_eq!(
        first.header_values("content-type"),
        ["application/vnd.docker.distribution.events.v2+json"]
    );
    assert_eq!(first.header_values("authorization"), ["Bearer s3cret"]);
    assert_eq!(first.header_values("x-two"), ["1", "2"]);
    let agent = format!("roadstead/{}", env!("CARGO_PKG_VERSION"));
    assert_eq!(first.header_values("user-agent"), [agent]);
    assert!(
        first
            .body
            .starts_with(b"{\n   \"events\": [\n      {\n         \"id\": \"")
    );
    let sent = (1..150).map(|number| (number, event(number)));
    for (number, event) in sent {
        if number % 2 == 0 {
            running.events.record_later(&event);
        } else {
            running.events.record(&event).await.unwrap();
        }
    }
    let expected: Vec<u64> = (1..150).collect();
    assert_eq!(receiver.numbers(149).await, expected);
    running
        .until("a", "nothing waits", |stats| stats.metrics.pending == 0)
        .await;
    let metrics = running.stats("a").metrics;
    assert_eq!((metrics.events, metrics.successes), (150, 150));
    assert_eq!((metrics.failures, metrics.errors), (0, 0));
    assert_eq!(
        metrics.statuses,
        BTreeMap::from([("202 Accepted".to_owned(), 150)])
    );
    running.stop().await;
}

/// Receivers for `registry:2` know one media type of the envelope, those for `registry:3` the other.
#[tokio::test]
async fn the_client_adapts_to_the_content_type_of_an_endpoint() {
    let (v1, v2) = (EnvelopeType::V1, EnvelopeType::V2);
    for refusal in [400, 406, 415, 422] {
        for (known, first) in [(v1, v1), (v1, v2), (v2, v1), (v2, v2)] {
            let mut receiver = Receiver::answering(move |request| {
                let is_known = request.header_values("content-type") == [known.as_str()];
                reply(if is_known { 200 } else { refusal })
            });
            let mut options = options(QueueLocation::Memory, [endpoint("a", receiver.url())]);
            options.envelope_type = first;
            let running = Running::start(options);
            running.record([0, 1]).await;
            if known != first {
                assert_eq!(receiver.numbers(1).await, [0], "it may know this one");
            }
            assert_eq!(receiver.numbers(2).await, [0, 1]);
            running
                .until("a", "both are taken", |stats| stats.metrics.successes == 2)
                .await;
            assert_eq!(running.stats("a").metrics.failures, 0);
            running.stop().await;
        }
    }
}

#[tokio::test]
async fn a_configured_content_type_replaces_ours() {
    let mut receiver = Receiver::first([reply(415)]);
    let mut told = endpoint("a", receiver.url());
    told.headers = vec![header("content-type", &["application/json"])];
    let running = Running::start(options(QueueLocation::Memory, [told]));
    running.record([0]).await;
    for _refused_then_taken in 0..2 {
        let sent = receiver.next().await;
        assert_eq!(sent.header_values("content-type"), ["application/json"]);
    }
    running.stop().await;
}

#[tokio::test]
async fn an_unresponsive_endpoint_delays_no_other() {
    let mut hanging = Receiver::always(Response::none().stalled());
    let mut other = Receiver::always(reply(200));
    let both = [
        endpoint("slow", hanging.url()),
        endpoint("fast", other.url()),
    ];
    let running = Running::start(options(QueueLocation::Memory, both));
    running.record(0..100).await;
    assert_eq!(other.numbers(100).await, (0..100).collect::<Vec<_>>());
    assert_eq!(number(&hanging.next().await), 0);
    assert_eq!(running.stats("slow").metrics.pending, 100);
    running
        .until("fast", "nothing waits", |stats| stats.metrics.pending == 0)
        .await;
}

#[tokio::test]
async fn a_timeout_is_retried() {
    let mut receiver = Receiver::first([Response::none().stalled()]);
    let mut told = endpoint("a", receiver.url());
    told.timeout = Duration::from_millis(20);
    let running = Running::start(options(QueueLocation::Memory, [told]));
    running.record([0]).await;
    running
        .until("a", "it is taken", |stats| stats.metrics.successes == 1)
        .await;
    assert!(running.stats("a").metrics.errors >= 1);
    assert_eq!(receiver.numbers(2).await, [0, 0]);
    running.stop().await;
}

/// The client must stop reading them at the timeout at the latest.
#[tokio::test]
async fn endless_interim_responses_end_the_connection() {
    let mut receiver = Receiver::first([Response::endless_interim(), Response::endless_interim()]);
    let mut told = endpoint("a", receiver.url());
    told.timeout = Duration::from_mins(10);
    let running = Running::start(options(QueueLocation::Memory, [told]));
    running.record([0]).await;
    running
        .until("a", "it is taken", |stats| stats.metrics.successes == 1)
        .await;
    assert_eq!(running.stats("a").metrics.errors, 2);
    assert_eq!(receiver.numbers(3).await, [0, 0, 0]);
    running.stop().await;
    let closed = async {
        while receiver.server.connections() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    soon("all connections are closed", closed).await;
}

#[tokio::test]
async fn a_refused_event_is_retried_before_later_ones() {
    let replies = [reply(500), Response::none(), reply(404), reply(204)];
    let mut receiver = Receiver::first(replies);
    let running = Running::start(options(
        QueueLocation::Memory,
        [endpoint("a", receiver.url())],
    ));
    running.record(0..3).await;
    running
        .until("a", "all are taken", |stats| stats.metrics.successes == 3)
        .await;
    let metrics = running.stats("a").metrics;
    assert_eq!((metrics.failures, metrics.errors), (2, 1));
    assert_eq!(metrics.statuses["500 Internal Server Error"], 1);
    assert_eq!(metrics.statuses["404 Not Found"], 1);
    assert_eq!(metrics.statuses["204 No Content"], 1);
    assert_eq!(receiver.numbers(6).await, [0, 0, 0, 0, 1, 2]);
    running.stop().await;
}

#[tokio::test]
async fn the_status_counts_even_if_the_body_fails() {
    let mut receiver = Receiver::always(Response::new(200).header("Content-Length", 2).stalled());
    let running = Running::start(options(
        QueueLocation::Memory,
        [endpoint("a", receiver.url())],
    ));
    running.record(0..3).await;
    assert_eq!(receiver.numbers(3).await, [0, 1, 2]);
    running
        .until("a", "all are taken", |stats| stats.metrics.successes == 3)
        .await;
    assert_eq!(running.stats("a").metrics.errors, 0);
    running.stop().await;
}

#[tokio::test]
async fn filters_apply_to_each_endpoint() {
    let mut all = Receiver::always(reply(200));
    let mut some = Receiver::always(reply(200));
    let mut choosy = endpoint("some", some.url());
    choosy.ignored_actions = vec![EventAction::Pull];
    choosy.ignored_media_types = vec!["application/octet-stream".to_owned()];
    let mut options = options(QueueLocation::Memory, [endpoint("all", all.url()), choosy]);
    options.settings.disabled.push("off".to_owned());
    let running = Running::start(options);
    let manifest = "application/vnd.oci.image.manifest.v1+json";
    for (number, action, media_type) in [
        (0, EventKind::Push, "application/octet-stream"),
        (1, EventKind::Push, manifest),
        (2, EventKind::Pull, manifest),
        (3, EventKind::Delete, ""),
    ] {
        let mut event = event(number);
        event.action = action;
        event.target.media_type = media_type.to_owned();
        running.events.record(&event).await.unwrap();
    }
    let mut received = all.numbers(4).await;
    received.sort_unstable();
    assert_eq!(received, [0, 1, 2, 3]);
    assert_eq!(some.numbers(2).await, [1, 3]);
    let names: Vec<String> = running
        .events
        .stats()
        .into_iter()
        .map(|endpoint| endpoint.name)
        .collect();
    assert_eq!(names, ["all", "some"]);
    running.stop().await;
}

#[tokio::test]
async fn events_without_a_receiver_are_not_needed() {
    let mut choosy = endpoint("a", "http://127.0.0.1:1");
    choosy.ignored_actions = vec![EventAction::Pull];
    let directory = tempfile::tempdir().unwrap();
    let (_service, events) = options(QueueLocation::Memory, [choosy]).build().unwrap();
    assert!(events.is_wanted(EventKind::Push, ""));
    assert!(!events.is_wanted(EventKind::Pull, ""));
    let home = on_disk(directory.path());
    let (_service, events) = options(home, []).build().unwrap();
    assert!(!events.is_wanted(EventKind::Push, ""));
    events.record(&event(0)).await.unwrap();
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn invalid_events_are_counted() {
    let running = Running::start(options(
        QueueLocation::Memory,
        [endpoint("a", "http://127.0.0.1:1")],
    ));
    let mut malformed = event(0);
    malformed.timestamp = datetime!(-0001-01-01 00:00 UTC);
    let recorded = running.events.record(&malformed).await;
    assert_eq!(recorded, Err(RecordError::Malformed));
    running.events.record_later(&malformed);
    let mut large = event(1);
    large.target.url = "x".repeat(17 << 20);
    assert_eq!(
        running.events.record(&large).await,
        Err(RecordError::Malformed)
    );
    let metrics = running.stats("a").metrics;
    assert_eq!((metrics.lost, metrics.events), (3, 0));
    running.stop().await;
}

#[tokio::test]
async fn secrets_are_never_printed() {
    let mut told = endpoint("a", "http://user:s3cret@127.0.0.1:1/s3cret?token=s3cret");
    told.headers = vec![header("X-Token", &["s3cret"])];
    let mut mistaken = told.clone();
    mistaken.headers.push(header("X-Key", &["s3cret\n"]));
    let mut misplaced = told.clone();
    misplaced.url = "http://user:s3cret@127.0.0.1/<s3cret>".parse().unwrap();
    let wrong = options(QueueLocation::Memory, [told.clone(), mistaken, misplaced]);
    assert!(!format!("{wrong:?}").contains("s3cret"));
    let error = wrong.build().map(|_built| ()).unwrap_err();
    assert!(matches!(error, NotificationBuildError::Mistakes(_)));
    assert!(!format!("{error} {error:?}").contains("s3cret"));
    let said = error.to_string();
    assert!(
        said.contains("notifications.endpoints[1].headers.X-Key: "),
        "{said}"
    );
    assert!(said.contains("notifications.endpoints[2].url: "), "{said}");
    let running = Running::start(options(QueueLocation::Memory, [told]));
    let stats = running.events.stats();
    let json = serde_json::to_string(&stats).unwrap();
    for printed in [format!("{:?} {stats:?}", running.events), json] {
        assert!(!printed.contains("s3cret"), "{printed}");
    }
    running.stop().await;
}

#[tokio::test]
async fn metrics_have_the_cncf_registry_s_names() {
    let mut told = endpoint("a", "http://127.0.0.1:1/hook");
    told.headers = vec![header("X-Token", &["x"])];
    told.ignored_actions = vec![EventAction::Pull];
    (told.timeout, told.threshold, told.backoff) =
        (Duration::from_secs(1), 10, Duration::from_secs(1));
    let (_service, events) = options(QueueLocation::Memory, [told]).build().unwrap();
    let second = 1_000_000_000;
    let expected = serde_json::json!([{
        "name": "a",
        "url": "http://127.0.0.1:1/...d5f1a38b",
        "Headers": { "X-Token": ["[redacted]"] },
        "Timeout": second,
        "Threshold": 10,
        "Backoff": second,
        "IgnoredMediaTypes": [],
        "Ignore": { "MediaTypes": [], "Actions": ["pull"] },
        "Metrics": {
            "Pending": 0, "Events": 0, "Successes": 0, "Failures": 0, "Errors": 0, "Statuses": {},
            "Dropped": 0, "Lost": 0,
        },
    }]);
    assert_eq!(serde_json::to_value(events.stats()).unwrap(), expected);
}
