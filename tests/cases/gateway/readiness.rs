//! Nodes that are not ready, and nodes that refuse clients.

use std::time::Duration;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Gateway, Options, Registry, scratch, wait_until};

use super::{SOON, node};

/// Less than the default lame-duck time.
const STOPS_WITHIN: Duration = Duration::from_secs(7);

#[test]
fn an_unready_node_gets_requests_only_while_no_other_is_ready() {
    let (home, unready) = (scratch(), unused_address());
    let file = home.path().join("out");
    let check = format!(
        "health: {{file: [{{file: '{}', interval: 1s}}]}}",
        file.display()
    );
    let registry = Registry::roadstead(Options::default().at(unready).yaml(&check));
    let (mut other, ready) = node();
    let gateway = Gateway::open(&[unready, ready], "");
    for addr in [unready, ready] {
        gateway.wait_until(addr, "up");
    }
    std::fs::write(&file, "").expect("a file");
    gateway.wait_until(unready, "unready");
    let is_ready =
        |addr| gateway.metric(&format!("roadstead_gateway_node_ready{{node=\"{addr}\"}}"));
    assert!(is_ready(unready) < 0.5 && is_ready(ready) > 0.5);
    for _ in 0..20 {
        gateway.client().get("/v2/_catalog").expect_status(200);
    }
    let log = registry.log();
    assert!(
        !log.contains("_catalog") && !log.contains("/readyz"),
        "{log}"
    );

    // The gateway's checks do not count as a balancer's.
    assert!(other.process().stop(STOPS_WITHIN).success());
    gateway.client().get("/v2/_catalog").expect_status(200);
    gateway.client().get("/readyz").expect_status(200);
    std::fs::remove_file(&file).expect("removed");
    gateway.wait_until(unready, "up");
    assert!(gateway.log().contains("is not ready"));
}

#[test]
fn marked_refusals_are_passed_on_and_a_registry_without_readyz_is_rarely_asked() {
    let upstreams = [404, 401].map(|status| {
        MockServer::start(move |request| match request.path() {
            "/v2/" => Response::new(200),
            "/readyz" => Response::new(status),
            _ => Response::new(503).header("Roadstead-Refused", "overload"),
        })
    });
    let addrs = upstreams.each_ref().map(MockServer::addr);
    let gateway = Gateway::open(&addrs, "");
    for upstream in &upstreams {
        wait_until("the node was checked several times", SOON, || {
            upstream.requests_to("/v2/").len() > 4
        });
        assert_eq!(upstream.requests_to("/readyz").len(), 1);
    }
    let sent = [
        ("GET", "/v2/a/blobs/x"),
        ("PUT", "/v2/a/manifests/x"),
        ("PATCH", "/v2/a/blobs/uploads/1"),
    ];
    for (method, target) in sent {
        let call = gateway.client().call(method, target);
        let call = call.header("roadstead-budget", "deadline=999999, turn=only");
        let refused = if method == "GET" {
            call
        } else {
            call.body("x")
        };
        let refused = refused.send().expect_status(503);
        assert_eq!(refused.header("roadstead-refused"), Some("overload"));
    }
    let asked = upstreams.iter().flat_map(|it| it.requests_to("/v2/a/"));
    let budgets: Vec<_> = asked
        .map(|it| it.header_values("roadstead-budget").join("; "))
        .collect();
    assert_eq!(budgets, ["deadline=15000, turn=first"; 3]);
    let chunks = upstreams.iter().flat_map(|it| it.requests_to(sent[2].1));
    assert_eq!(chunks.map(|it| it.body).collect::<Vec<_>>(), [b"x"]);
    for addr in addrs {
        assert_eq!(gateway.node_state(addr), "up");
    }
}

#[test]
fn a_deletion_that_timed_out_and_then_finds_nothing_has_succeeded() {
    let upstreams = [(); 2].map(|()| {
        MockServer::start(|request| {
            let budget = request.header_values("roadstead-budget").join("");
            match request.path() {
                "/v2/" => Response::new(200),
                _ if budget.ends_with("turn=first") => {
                    Response::new(503).header("Roadstead-Storage-Failure", "waited=9000, pause=0")
                }
                _ => Response::new(404),
            }
        })
    });
    let addrs = upstreams.each_ref().map(MockServer::addr);
    let gateway = Gateway::open(&addrs, "");
    for addr in addrs {
        gateway.wait_until(addr, "up");
    }
    let deletion = gateway.client().call("DELETE", "/v2/a/manifests/x").send();
    deletion.expect_status(202);
}
