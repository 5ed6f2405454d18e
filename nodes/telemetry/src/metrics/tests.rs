//! Reads the exported text with a parser, and compares it with the CNCF registry's.

mod families;
mod manual;
mod monitoring;
mod parser;

use std::collections::BTreeSet;
use std::time::Duration;
use std::time::UNIX_EPOCH;

use ::http::StatusCode;
use proptest::prelude::*;

use super::*;
use families::FAMILIES;
use parser::{Exposition, sample};

fn metrics() -> Metrics {
    Metrics::new("1.2.3", UNIX_EPOCH + Duration::from_secs(1_795_257_174))
}

/// Metrics with one observation of each kind, so that every series exists.
fn all_observed() -> Metrics {
    let metrics = metrics();
    metrics.set_peer("us", &PeerFigures::default());
    metrics.set_push_refusal(Some("full"));
    metrics.set_disk_space((1, 2), (3, 4));
    metrics.set_problem("retention", 1);
    metrics.retention().set_quota("team/", 1, 2);
    metrics.retention().quota_refused("team/");
    metrics.namespaces().replace([("team/".to_owned(), 1, 2)]);
    metrics.tokens().set_next_expiry(Some(1), None);
    drop(metrics.http_started(Handler::Base));
    let finished = CompletedRequest {
        status: 200,
        took: Duration::from_millis(7),
        received: 0,
        sent: 3_000_000,
    };
    metrics.http_finished(Handler::Blob, "GET", &finished);
    metrics.storage_action("filesystem", "GetContent", Duration::from_micros(29));
    for event in [CacheEvent::Hit, CacheEvent::Miss, CacheEvent::Error] {
        metrics.cache_requested(event);
    }
    metrics.observe_cache_operation(CacheBackend::Redis, "Stat", Duration::from_micros(300));
    metrics.observe_cache_operation(CacheBackend::Memory, "Stat", Duration::from_micros(1));
    metrics.set_endpoint("alice", answered_once(StatusCode::OK));
    metrics.proxy_pulled(ProxiedContent::Blob, 10);
    metrics.proxy_pushed(ProxiedContent::Blob, 10, true);
    let upstream = metrics.upstream("https://registry.example");
    upstream.requested(UpstreamResult::Ok);
    upstream.set_remaining(76);
    let space = MirrorSpace {
        limit: Some(10),
        ..MirrorSpace::default()
    };
    metrics.set_mirror_space("hub", "https://registry.example", space);
    metrics.set_unmanaged_images(&[("hub/app", 1)]);
    metrics.upload_sessions(2);
    metrics.doubtful_settings("gc", 1);
    metrics.observe_proposal("append", "appended", Duration::from_millis(3));
    metrics.count_decided_sessions("purge", 2);
    metrics.count_decided_sessions("append", 0);
    metrics.set_lease_status(LeaseStatus {
        is_held: true,
        epoch: 7,
        renewed: Some(Duration::from_millis(1500)),
        is_draining: false,
        retries: 2,
        leader_changes: 1,
        clock_offset: -400,
    });
    metrics
        .certificates()
        .expires("/certs/a.pem", UNIX_EPOCH + Duration::from_secs(4));
    metrics.watch_access_log(&AccessLog::to_standard_output().unwrap());
    metrics
}

/// The metrics of a registry, a gateway and a metadata member.
fn exported() -> [Exposition; 3] {
    let gateway = GatewayMetrics::new("1", UNIX_EPOCH);
    gateway.finished("GET", 200, Duration::from_millis(3), 7);
    gateway.node_up("a:1", true);
    gateway.node_ready("a:1", true);
    gateway.node_degraded("a:1", false);
    gateway.storage_failed("a:1");
    gateway.set_in_flight("a:1", 2);
    let leads = RaftStatus {
        behind: [(2, 0)].into(),
        ..RaftStatus::default()
    };
    let member = MemberMetrics::new("1", UNIX_EPOCH).render(&leads);
    [all_observed().render(), gateway.render(), member].map(|text| Exposition::read(&text))
}

#[test]
fn names_types_and_labels_stay_as_released() {
    let text = all_observed().render();
    let exposition = Exposition::read(&text);
    for &(name, kind, labels) in FAMILIES {
        assert_eq!(
            exposition.families.get(name).map(String::as_str),
            Some(kind),
            "{name}"
        );
        let suffix = if kind == "histogram" { "_count" } else { "" };
        let of_family = exposition
            .samples
            .keys()
            .filter(|(sample, _)| *sample == format!("{name}{suffix}"))
            .map(|(_, labels)| labels.keys().cloned().collect::<Vec<_>>().join(" "))
            .collect::<BTreeSet<_>>();
        assert_eq!(of_family, BTreeSet::from([labels.to_owned()]), "{name}");
    }
    let listed: BTreeSet<&str> = FAMILIES.iter().map(|(name, ..)| *name).collect();
    let exported: BTreeSet<&str> = exposition.families.keys().map(String::as_str).collect();
    let missing: Vec<_> = exported.difference(&listed).collect();
    assert!(missing.is_empty(), "add to FAMILIES: {missing:?}");
}

#[test]
fn lines_equal_the_cncf_registrys() {
    let text = all_observed().render();
    for line in [
        "# HELP registry_http_requests_total Total number of HTTP requests made.",
        "# TYPE registry_http_requests_total counter",
        "registry_http_requests_total{code=\"200\",handler=\"blob\",method=\"get\"} 1",
        "# HELP registry_storage_action_seconds The number of seconds that the storage action takes",
        "# HELP registry_http_in_flight_requests The in-flight HTTP requests",
        "registry_http_in_flight_requests{handler=\"blob_upload_chunk\"} 0",
        "registry_storage_cache_total{type=\"Request\"} 3",
        "registry_notifications_status_total{code=\"200 OK\",endpoint=\"alice\"} 1",
        "registry_notifications_pending_total{endpoint=\"alice\"} 3",
    ] {
        assert!(
            text.lines().any(|present| present == line),
            "{line}\n{text}"
        );
    }
    assert!(!text.contains("# EOF"), "that is OpenMetrics");
}

/// The bounds of a histogram with `handler="blob"`, as written.
fn bounds(text: &str, name: &str) -> String {
    let mut bounds = Vec::new();
    for line in text.lines().filter(|line| line.starts_with(name)) {
        if let Some((_, labels, _)) = sample(line)
            && labels
                .get("handler")
                .is_some_and(|handler| handler == "blob")
        {
            bounds.extend(labels.get("le").cloned());
        }
    }
    bounds.join(" ")
}

#[test]
fn histogram_bounds_equal_the_cncf_registrys() {
    let text = all_observed().render();
    assert_eq!(
        bounds(&text, "registry_http_request_duration_seconds_bucket"),
        "0.005 0.01 0.025 0.05 0.1 0.25 0.5 1 2.5 5 10 25 60 +Inf"
    );
    let sizes = "1024 2048 4096 8192 16384 32768 65536 131072 262144 524288 1.048576e+06 2.097152e+06 4.194304e+06 \
        8.388608e+06 1.6777216e+07 3.3554432e+07 6.7108864e+07 1.34217728e+08 2.68435456e+08 5.36870912e+08 \
        1.073741824e+09 2.147483648e+09 +Inf";
    assert_eq!(
        bounds(&text, "registry_http_request_size_bytes_bucket"),
        sizes
    );
    assert_eq!(
        bounds(&text, "registry_http_response_size_bytes_bucket"),
        sizes
    );
}

#[test]
fn histograms_are_cumulative() {
    let exposition = Exposition::read(&all_observed().render());
    let sent = |suffix: &str, labels: &[(&str, &str)]| {
        exposition.value(
            &format!("registry_http_response_size_bytes{suffix}"),
            labels,
        )
    };
    let blob = ("handler", "blob");
    assert_eq!(sent("_sum", &[blob]), Some(3_000_000.0));
    assert_eq!(sent("_count", &[blob]), Some(1.0));
    assert_eq!(sent("_bucket", &[blob, ("le", "2.097152e+06")]), Some(0.0));
    assert_eq!(sent("_bucket", &[blob, ("le", "4.194304e+06")]), Some(1.0));
    assert_eq!(sent("_bucket", &[blob, ("le", "+Inf")]), Some(1.0));
}

#[test]
fn a_request_is_in_flight_until_its_guard_is_dropped() {
    let metrics = metrics();
    let tags = || {
        Exposition::read(&metrics.render())
            .value("registry_http_in_flight_requests", &[("handler", "tags")])
    };
    let connections =
        || Exposition::read(&metrics.render()).value("roadstead_open_connections", &[]);
    assert_eq!((tags(), connections()), (Some(0.0), Some(0.0)));
    let guards = [
        metrics.http_started(Handler::Tags),
        metrics.connection_opened(),
    ];
    assert_eq!((tags(), connections()), (Some(1.0), Some(1.0)));
    drop(guards);
    assert_eq!((tags(), connections()), (Some(0.0), Some(0.0)));
}

#[test]
fn this_process_is_measured() {
    let exposition = Exposition::read(&metrics().render());
    let value = |name| exposition.value(name, &[]).expect(name);
    assert!(value("process_resident_memory_bytes") > 1e5);
    assert!(value("process_virtual_memory_bytes") >= value("process_resident_memory_bytes"));
    assert!(value("process_open_fds") >= 1.0);
    assert!(value("process_open_fds") <= value("process_max_fds"));
    let started = value("process_start_time_seconds");
    assert!((started - 1_795_257_174.0).abs() < 0.5, "{started}");
}

/// Values that clients choose do not create series.
#[test]
fn unknown_methods_share_one_series() {
    let metrics = metrics();
    let finished = CompletedRequest {
        status: 405,
        took: Duration::ZERO,
        received: 0,
        sent: 0,
    };
    for method in ["FOO", "get", "GET\n", "unknown", "\"} 1", ""] {
        metrics.http_finished(Handler::Manifest, method, &finished);
    }
    let exposition = Exposition::read(&metrics.render());
    let labels = [
        ("code", "405"),
        ("handler", "manifest"),
        ("method", "unknown"),
    ];
    assert_eq!(
        exposition.value("registry_http_requests_total", &labels),
        Some(6.0)
    );
}

fn answered_once(status: StatusCode) -> EndpointFigures {
    EndpointFigures {
        events: 1,
        successes: 1,
        errors: 1,
        pending: 3,
        statuses: vec![(status, 1)],
        ..EndpointFigures::default()
    }
}

proptest! {
    #[test]
    fn any_configured_name_is_one_label(name in prop_oneof![any::<String>(), "(\"|\\\\|\n|,le=\"1|\\}| ){0,8}"]) {
        let metrics = metrics();
        metrics.set_endpoint(&name, answered_once(StatusCode::IM_A_TEAPOT));
        metrics.certificates().expires(&name, UNIX_EPOCH);
        // A carriage return does not end a line in this format, but `lines` would remove one before a newline.
        let exposition = Exposition::read(&metrics.render().replace('\r', "\u{1}"));
        let name = name.replace('\r', "\u{1}");
        let labels = [("code", "418 I'm a teapot"), ("endpoint", name.as_str())];
        prop_assert_eq!(exposition.value("registry_notifications_status_total", &labels), Some(1.0));
        let labels = [("certificate", name.as_str())];
        prop_assert_eq!(exposition.value("roadstead_certificate_expiry_timestamp_seconds", &labels), Some(0.0));
    }
}

/// The cost per request: `cargo test --release -p roadstead-telemetry -- --ignored --nocapture cost`.
#[test]
#[ignore = "measures, asserts nothing"]
fn cost_of_a_request() {
    const REQUESTS: u32 = 200_000;
    for threads in [1, 2] {
        let metrics = metrics();
        let begun = tokio::time::Instant::now();
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    for _ in 0..REQUESTS {
                        let guard = metrics.http_started(Handler::Blob);
                        for action in ["Stat", "GetContent", "Reader"] {
                            metrics.storage_action("filesystem", action, Duration::from_micros(20));
                        }
                        metrics.http_finished(
                            Handler::Blob,
                            "GET",
                            &CompletedRequest {
                                status: 200,
                                took: Duration::from_millis(1),
                                received: 0,
                                sent: 4096,
                            },
                        );
                        drop(guard);
                    }
                });
            }
        });
        println!(
            "{threads} threads: {:?} a request",
            begun.elapsed() / REQUESTS
        );
    }
}
