//! Nodes whose storage fails.

use std::io::{Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::Gateway;
use roadstead_tests::gateway::unused_address;
use roadstead_tests::raw::Raw;

use super::SOON;

/// While the flag is set, the node is degraded and knows only the tag with its name.
fn node(name: &'static str) -> (MockServer, Arc<AtomicBool>) {
    let flag = Arc::new(AtomicBool::new(true));
    let is_degraded = Arc::clone(&flag);
    let server = MockServer::start(move |request| match request.path() {
        _ if !is_degraded.load(Ordering::Relaxed) => Response::new(200).body(name),
        "/v2/" => Response::new(200),
        "/readyz" => Response::new(200).header("Roadstead-Degraded", "storage"),
        path if path.ends_with(name) => Response::new(200).header("Roadstead-Stale", 7),
        _ => Response::new(503).header("Roadstead-Storage-Failure", "waited=0"),
    });
    (server, flag)
}

#[test]
fn degraded_nodes_serve_what_any_of_them_knows_until_one_is_healthy() {
    let names = ["one", "two", "three"];
    let nodes = names.map(node);
    let addrs = nodes.each_ref().map(|(server, _)| server.addr());
    let below = "  retries: {percent: 0, reserve: 0}\n  health: {expect: 200, interval: 200ms, timeout: 30s}\n";
    let gateway = Gateway::start(&addrs, below, "");
    let is_degraded = |addr| {
        gateway.metric(&format!(
            "roadstead_gateway_node_degraded{{node=\"{addr}\"}}"
        )) > 0.5
    };
    for addr in addrs {
        gateway.wait_until(addr, "degraded");
        assert!(is_degraded(addr));
    }
    let client = gateway.client();
    let pull = |tag: &str| client.get(&format!("/v2/a/manifests/{tag}"));
    let ready = client.get("/readyz").expect_status(200);
    assert!(ready.text().starts_with("degraded"));
    assert_eq!(ready.header("roadstead-degraded"), Some("storage"));
    for tag in names.repeat(5) {
        let stale = pull(tag).expect_status(200);
        assert_eq!(stale.header("roadstead-stale"), Some("7"));
    }
    pull("unknown").expect_status(503);
    let push = client.call("PUT", "/v2/a/manifests/new").body("x");
    push.send().expect_status(503);
    let asked = |tag: &str| {
        let path = format!("/v2/a/manifests/{tag}");
        nodes
            .each_ref()
            .map(|(server, _)| server.requests_to(&path).len())
    };
    assert_eq!(asked("unknown"), [1, 1, 1]);
    assert_eq!(asked("new").iter().sum::<usize>(), 1);
    let log = gateway.log();
    assert!(
        !log.contains("avoiding") && !log.contains("ejected"),
        "{log}"
    );

    nodes[1].1.store(false, Ordering::Relaxed);
    gateway.wait_until(addrs[1], "up");
    assert!(!is_degraded(addrs[1]));
    assert_eq!(client.get("/readyz").header("roadstead-degraded"), None);
    for _ in 0..20 {
        assert_eq!(pull("one").text(), "two");
    }
}

/// The node's store hangs after half of the blob. The node gives up, and hangs again when it is asked for the rest.
#[test]
fn a_download_from_a_hanging_store_ends_with_a_warning() {
    let node = MockServer::streaming(unused_address(), |request, socket| {
        let (rest, hangs_for) = match request.header("range") {
            _ if !request.path().contains("/blobs/") => {
                return Response::new(200).send(&request, socket);
            }
            None => (
                "200 OK\r\nContent-Length: 8\r\n\r\nhalf",
                Some(Duration::from_secs(6)),
            ),
            Some(_) => (
                "206 Rest\r\nContent-Length: 4\r\nContent-Range: bytes 4-7/8\r\n\r\n",
                None,
            ),
        };
        let response = rest.replacen("\r\n", "\r\nETag: \"a\"\r\n", 1);
        socket.write_all(format!("HTTP/1.1 {response}").as_bytes())?;
        socket.set_read_timeout(hangs_for)?;
        socket.read_exact(&mut [0])
    });
    let below = "  timeouts: {idle: 1h}\n  health: {expect: 200, timeout: 30s}\n";
    let gateway = Gateway::start(&[node.addr()], below, "");
    gateway.wait_until(node.addr(), "up");
    let mut raw = Raw::at(gateway.addr()).send(b"GET /v2/a/blobs/b HTTP/1.1\r\nHost: x\r\n\r\n");
    raw.stream().set_read_timeout(Some(SOON)).expect("set");
    assert!(raw.receive().ends_with(b"\r\n\r\nhalf"));
    roadstead_tests::wait_until("the gateway has warned", SOON, || {
        let log = gateway.log();
        log.contains("aborted a download") && log.contains("storage may hang")
    });
}
