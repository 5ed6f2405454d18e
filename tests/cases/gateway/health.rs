//! Health checks decide which nodes get requests.

use std::net::SocketAddr;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Gateway, Options, Registry, run::Run, wait_until};

use super::{SOON, node};

/// A registry that requires a login.
fn guarded() -> (Registry, SocketAddr, tempfile::TempDir) {
    let home = roadstead_tests::scratch();
    let file = home.path().join("htpasswd");
    let made = Run::new(roadstead_tests::registry::program())
        .args(["htpasswd", "-Bbn", "alice", "secret"])
        .ok();
    std::fs::write(&file, made.text()).expect("a file of users");
    let addr = unused_address();
    let yaml = format!(
        "auth:\n  htpasswd:\n    realm: x\n    path: {}\n",
        file.display()
    );
    (
        Registry::roadstead(Options::default().at(addr).yaml(&yaml)),
        addr,
        home,
    )
}

const QUICKLY: &str = "  health: {interval: 200ms, slowstart: 0}\n";

#[test]
fn a_node_that_requires_a_login_is_healthy_and_an_open_one_is_removed() {
    let (_guarded, well, _home) = guarded();
    let (_open, unprotected) = node();
    let gateway = Gateway::start(&[well, unprotected], QUICKLY, "");
    gateway.wait_until(well, "up");
    wait_until("the log warns of the unprotected node", SOON, || {
        gateway.log().contains("UNPROTECTED")
    });
    assert_eq!(gateway.node_state(unprotected), "down");
    for _ in 0..20 {
        let answer = gateway.client().get("/v2/").expect_status(401);
        assert!(
            answer
                .expect_header("www-authenticate")
                .starts_with("Basic")
        );
    }
    let login = "Basic YWxpY2U6c2VjcmV0";
    let call = gateway
        .client()
        .call("GET", "/v2/")
        .header("authorization", login);
    call.send().expect_status(200);
    assert!(
        (gateway.metric(&format!(
            "roadstead_gateway_node_up{{node=\"{unprotected}\"}}"
        )))
        .abs()
            < 0.5
    );
    assert!(
        !gateway.log().contains("YWxpY2U6c2VjcmV0"),
        "no secret is logged"
    );
}

#[test]
fn without_expected_logins_a_login_request_is_no_sign_of_health() {
    let (_guarded, closed, _home) = guarded();
    let (_open, well) = node();
    let gateway = Gateway::open(&[closed, well], "");
    gateway.wait_until(well, "up");
    wait_until("the other node was checked", SOON, || {
        gateway.log().contains("unexpected response 401")
    });
    assert_eq!(gateway.node_state(closed), "down");
}

#[test]
fn a_stopped_node_costs_no_request_and_returns_automatically() {
    let (mut one, first) = node();
    let (_other, second) = node();
    let gateway = Gateway::open(&[first, second], "");
    for node in [first, second] {
        gateway.wait_until(node, "up");
    }
    let client = gateway.client();
    let ask = || {
        for _ in 0..50 {
            client.get("/v2/").expect_status(200);
        }
    };
    ask();
    one.kill();
    ask();
    gateway.wait_until(first, "down");
    ask();
    one.restart();
    gateway.wait_until(first, "up");
    ask();
}

#[test]
fn a_stalled_upload_gives_up_the_only_place() {
    let (registry, addr) = node();
    let gateway = Gateway::open(&[addr], "  limits: {requests: 1}\n");
    gateway.wait_until(addr, "up");
    let repository = gateway.repository("busy");
    let session = repository.open_upload();
    let head = format!(
        "PATCH {} HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nx",
        super::path_of(&session)
    );
    let busy = roadstead_tests::raw::Raw::at(gateway.addr()).send(head.as_bytes());
    // A client of the gateway itself might get the single allowed request.
    let figure = format!("roadstead_gateway_node_in_flight_requests{{node=\"{addr}\"}}");
    wait_until("the upload began", SOON, || gateway.metric(&figure) > 0.5);
    gateway.client().get("/readyz").expect_status(200);
    let other = gateway.client().call("GET", "/v2/");
    other
        .header("x-forwarded-for", "192.0.2.1")
        .send()
        .expect_status(200);
    let ended = busy.receive();
    assert!(ended.is_empty() || ended.starts_with(b"HTTP/1.1 408 "));
    assert!(gateway.metric("roadstead_admission_ended_transfers_total") > 0.5);
    drop(registry);
}
