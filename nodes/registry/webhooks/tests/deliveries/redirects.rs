//! Endpoints that redirect.

use super::*;

/// Delivers one event to a receiver. Returns all requests until it was accepted.
async fn requests(mut receiver: Receiver) -> (Vec<Request>, EndpointStats) {
    let mut told = endpoint("a", receiver.url());
    told.headers = vec![header("Authorization", &["Bearer s3cret"])];
    let running = Running::start(options(QueueLocation::Memory, [told]));
    running.record([7]).await;
    running
        .until("a", "it is taken", |stats| stats.metrics.successes == 1)
        .await;
    let stats = running.stats("a");
    running.record([8]).await;
    let mut requests = Vec::new();
    loop {
        let request = receiver.next().await;
        if !request.body.is_empty() && number(&request) == 8 {
            break;
        }
        requests.push(request);
    }
    running.stop().await;
    (requests, stats)
}

fn lines(requests: &[Request]) -> Vec<String> {
    let line = |request: &Request| {
        format!(
            "{} {} {}",
            request.method,
            request.target,
            request.body.len() > 2
        )
    };
    requests.iter().map(line).collect()
}

#[tokio::test]
async fn statuses_3xx_without_a_redirect_are_accepted() {
    for (response, status) in [
        (reply(304), "304 Not Modified"),
        (reply(302), "302 Found"),
        (redirect(300, "/else"), "300 Multiple Choices"),
    ] {
        let (requests, stats) = requests(Receiver::first([response])).await;
        assert_eq!(lines(&requests), ["POST /hook true"]);
        assert_eq!(stats.metrics.statuses[status], 1);
        assert_eq!(stats.metrics.unconfirmed, 1);
    }
}

#[tokio::test]
async fn permanent_and_temporary_redirects_repeat_the_request() {
    let replies = [307, 308].map(|status| redirect(status, "else?where"));
    let (requests, stats) = requests(Receiver::first(replies)).await;
    let there = "POST /else?where true".to_owned();
    assert_eq!(
        lines(&requests),
        ["POST /hook true".to_owned(), there.clone(), there]
    );
    assert_eq!(stats.metrics.statuses["200 OK"], 1);
    assert_eq!(requests[0].body, requests[2].body);
    assert_eq!(
        requests[2].header_values("authorization"),
        ["Bearer s3cret"]
    );
}

#[tokio::test]
async fn a_moved_endpoint_receives_the_event() {
    for (status, path) in [(301, "/else"), (302, "/hook/")] {
        let (requests, stats) = requests(Receiver::first([redirect(status, path)])).await;
        let there = format!("POST {path} true");
        assert_eq!(lines(&requests), ["POST /hook true", &there]);
        assert_eq!(stats.metrics.unconfirmed, 0);
    }
    let mut moved = Receiver::first([reply(503)]);
    let (_, stats) = requests(Receiver::always(redirect(302, &moved.url()))).await;
    assert_eq!(moved.numbers(2).await, [7, 7]);
    assert_eq!((stats.metrics.failures, stats.metrics.unconfirmed), (1, 0));
}

#[tokio::test]
async fn a_redirect_to_a_result_is_followed_without_the_event_and_counted() {
    for (status, path) in [(302, "/else"), (302, "/hook?done"), (303, "/hook/")] {
        let (requests, stats) = requests(Receiver::first([redirect(status, path)])).await;
        let there = format!("GET {path} false");
        assert_eq!(lines(&requests), ["POST /hook true", &there]);
        assert!(requests[1].header_values("content-type").is_empty());
        assert_eq!(stats.metrics.unconfirmed, 1);
    }
}

#[tokio::test]
async fn redirects_to_another_host_have_no_secrets() {
    let mut other = Receiver::always(reply(200));
    let location = format!("http://localhost:{}/else", other.server.addr().port());
    let (requests, _) = requests(Receiver::first([redirect(307, &location)])).await;
    assert_eq!(
        requests[0].header_values("authorization"),
        ["Bearer s3cret"]
    );
    let elsewhere = other.next().await;
    assert_eq!(number(&elsewhere), 7);
    assert!(elsewhere.header_values("authorization").is_empty());
}

#[tokio::test]
async fn a_redirect_loop_is_an_error_and_is_retried() {
    let mut count = 0;
    let receiver = Receiver::answering(move |_| {
        count += 1;
        if count <= 12 {
            redirect(307, "/hook")
        } else {
            reply(200)
        }
    });
    let (requests, stats) = requests(receiver).await;
    // Eleven requests in the first attempt; the second is redirected once more.
    assert_eq!(requests.len(), 13);
    assert_eq!((stats.metrics.errors, stats.metrics.successes), (1, 1));
}

#[tokio::test]
async fn a_redirect_to_another_scheme_is_an_error() {
    let replies = [redirect(307, "ftp://127.0.0.1/")];
    let (_, stats) = requests(Receiver::first(replies)).await;
    assert_eq!((stats.metrics.errors, stats.metrics.successes), (1, 1));
}
