//! Webhooks whose URL is a secret, and webhooks that redirect.

mod pulls;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use roadstead_mock_http::{MockServer, Response};
use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{Client, Options, Registry, free_port, wait_until};

const DEADLINE: Duration = Duration::from_mins(1);
const SECRET: &str = "s3cret";

/// A registry with these endpoints, and its debug address.
fn start(options: Options, endpoints: &str) -> (Registry, Client) {
    let debug = format!("127.0.0.1:{}", free_port());
    let options = options
        .env("REGISTRY_HTTP_DEBUG_ADDR", &debug)
        .env("REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED", "true")
        .yaml(&format!("notifications: {{endpoints: [{endpoints}]}}"));
    let debug = Client::new(&format!("http://{debug}"));
    let registry = Registry::roadstead(options);
    wait_until("the debug address listens", DEADLINE, || {
        registry.log().contains("debug server listening")
    });
    (registry, debug)
}

fn push(registry: &Registry) {
    let digest = Digest::of(Algorithm::Sha256, b"told");
    let pushed = registry.repository("app").push_blob(b"told", &digest);
    pushed.expect_status(201);
}

#[test]
fn the_paths_of_unnamed_endpoints_are_not_shown_and_keep_their_queues_apart() {
    let is_up = Arc::new(AtomicBool::new(false));
    let state = Arc::clone(&is_up);
    let server = MockServer::start(move |request| {
        let is_v1 = request
            .header("content-type")
            .is_some_and(|it| it.contains("v1"));
        match (state.load(Ordering::SeqCst), is_v1) {
            (false, _) => Response::new(503),
            (true, false) => Response::new(415),
            (true, true) => Response::new(200),
        }
    });
    let endpoint = |path: &str, more: &str| {
        let url = format!("{}/{path}/{SECRET}?key={SECRET}", server.url());
        format!("{{url: '{url}', timeout: 30s, threshold: 1, backoff: 200ms, {more}}}")
    };
    let [told, spared] = [
        endpoint("a", ""),
        endpoint("b", "ignore: {actions: [push]}"),
    ];
    let root = roadstead_tests::scratch();
    let options = Options::default().root(root.path());
    let mut shown = Vec::new();
    let mut run = |endpoints: &str, act: fn(&Registry), awaited: &str| {
        let (mut registry, debug) = start(options.clone(), endpoints);
        act(&registry);
        wait_until(awaited, DEADLINE, || registry.log().contains(awaited));
        shown.extend(["/metrics", "/debug/vars"].map(|page| debug.get(page).text()));
        registry.stop();
        shown.push(registry.log());
    };
    run(&format!("{told}, {spared}"), push, "delivery failed");
    run(&spared, |_| {}, "keeping its queue");
    is_up.store(true, Ordering::SeqCst);
    run(&format!("{spared}, {told}"), |_| {}, "other Content-Type");
    assert!(server.requests_to("/b/").is_empty());
    let pending = format!(
        "registry_notifications_pending_total{{endpoint=\"{}/",
        server.url()
    );
    assert_eq!(shown[0].matches(&pending).count(), 2, "{}", shown[0]);
    for text in shown {
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[test]
fn a_redirect_carries_the_event_or_causes_a_warning() {
    let server = MockServer::start(|request| match request.path() {
        "/moved" => Response::new(301).header("Location", "/new"),
        "/guarded" => Response::new(302).header("Location", "/login"),
        _ => Response::new(200),
    });
    let endpoints = ["moved", "guarded"].map(|name| {
        format!(
            "{{name: {name}, url: '{}/{name}', timeout: 30s}}",
            server.url()
        )
    });
    let (registry, debug) = start(Options::default(), &endpoints.join(", "));
    push(&registry);
    wait_until("the move is followed", DEADLINE, || {
        !server.requests_to("/new").is_empty()
    });
    assert!(server.requests_to("/new")[0].text().contains("\"push\""));
    wait_until("the other redirect is logged", DEADLINE, || {
        registry.log().contains("307 or 308")
    });
    let metrics = debug.get("/metrics").text();
    for (name, count) in [("moved", 0), ("guarded", 1)] {
        let line =
            format!("roadstead_notifications_unconfirmed_total{{endpoint=\"{name}\"}} {count}\n");
        assert!(metrics.contains(&line), "{metrics}");
    }
}

#[test]
fn no_event_overtakes_a_refused_one_at_an_ordered_endpoint() {
    let refuses = Arc::new(AtomicBool::new(true));
    let state = Arc::clone(&refuses);
    let server = MockServer::start(move |request| {
        let is_refused = state.load(Ordering::SeqCst) && request.text().contains("first");
        Response::new(if is_refused { 500 } else { 200 })
    });
    let endpoints = [("strict", true), ("usual", false)].map(|(name, ordered)| {
        let url = format!("{}/{name}", server.url());
        format!("{{name: {name}, url: '{url}', timeout: 30s, threshold: 1, backoff: 200ms, ordered: {ordered}}}")
    });
    let (registry, _debug) = start(Options::default(), &endpoints.join(", "));
    let digest = Digest::of(Algorithm::Sha256, b"told");
    for name in ["first", "second"] {
        let pushed = registry.repository(name).push_blob(b"told", &digest);
        pushed.expect_status(201);
    }
    let has_second = |path| {
        server
            .requests_to(path)
            .iter()
            .any(|it| it.text().contains("second"))
    };
    wait_until("the other endpoint goes on", DEADLINE, || {
        has_second("/usual")
    });
    let attempts = server.requests_to("/strict").len();
    wait_until("the refused event is retried", DEADLINE, || {
        has_second("/strict") || server.requests_to("/strict").len() > attempts + 5
    });
    assert!(!has_second("/strict"), "the second event came first");
    refuses.store(false, Ordering::SeqCst);
    wait_until("the second event follows", DEADLINE, || {
        has_second("/strict")
    });
}

#[test]
fn a_header_in_a_file_is_read_for_each_delivery() {
    let server = MockServer::start(|request| match request.header("authorization") {
        Some("Bearer second") => Response::new(200),
        _ => Response::new(503),
    });
    let home = roadstead_tests::scratch();
    let file = home.path().join("header");
    std::fs::write(&file, "Bearer first\n").unwrap();
    let endpoint = format!(
        "{{name: ci, url: '{}/ci', timeout: 30s, backoff: 100ms, headerfiles: {{Authorization: '{}'}}}}",
        server.url(),
        file.display()
    );
    let (registry, _debug) = start(Options::default(), &endpoint);
    let has_sent = |value: &str| {
        let requests = server.requests_to("/ci");
        requests
            .iter()
            .any(|request| request.header("authorization") == Some(value))
    };

    push(&registry);
    wait_until("the first value is sent", DEADLINE, || {
        has_sent("Bearer first")
    });
    std::fs::write(&file, "Bearer second\n").unwrap();
    wait_until("the second value is sent", DEADLINE, || {
        has_sent("Bearer second")
    });
    assert!(!registry.log().contains("Bearer"));

    std::fs::write(&file, "").unwrap();
    let check = roadstead_tests::registry::command().args(["check", "--connect"]);
    let printed = check.arg(registry.config()).fails().printed();
    assert!(printed.contains("header is empty"), "{printed}");
}
