//! The debug address has no login, so only programs on its machine may use its switches.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use roadstead_tests::{Client, Network, Options, Registry, free_port, wait_until};

use super::SOON;

const SWITCHES: [&str; 5] = [
    "/debug/readonly/off",
    "/debug/readonly/on",
    "/debug/health/up",
    "/debug/health/down",
    "/debug/collect/cancel",
];

/// A registry, and the port of its debug address at this host.
fn start(host: &str) -> (Registry, u16) {
    let port = free_port();
    let options = Options::default().env("REGISTRY_HTTP_DEBUG_ADDR", &format!("{host}:{port}"));
    let registry = Registry::roadstead(options);
    wait_until("the debug address listens", SOON, || {
        registry.log().contains("debug server listening")
    });
    (registry, port)
}

#[track_caller]
fn assert_nothing_is_switched(debug: &Client) {
    debug.get("/debug/health").expect_status(200);
    assert_eq!(debug.get("/debug/readonly").json()["readonly"], false);
}

#[test]
fn other_machines_only_read() {
    let network = Network::start();
    let (_registry, port) = start(&network.addr().to_string());
    let debug = Client::new(&format!("http://{}:{port}", network.addr()));

    for switch in SWITCHES {
        debug.post(switch).expect_status(403);
        let as_if_local = debug.call("POST", switch).header("Host", "localhost");
        as_if_local.send().expect_status(403);
    }
    assert_nothing_is_switched(&debug);
}

#[test]
fn a_proxy_or_a_browser_on_the_same_machine_only_reads() {
    let (_registry, port) = start("127.0.0.1");
    let debug = Client::new(&format!("http://127.0.0.1:{port}"));

    for (name, value) in [
        ("X-Forwarded-For", "203.0.113.9"),
        ("X-Forwarded-For", "127.0.0.1"),
        ("Forwarded", "for=203.0.113.9"),
        ("X-Real-IP", "203.0.113.9"),
        ("Via", "1.1 proxy"),
        ("Host", "registry.example.com"),
        ("Origin", "https://example.com"),
        ("Sec-Fetch-Site", "cross-site"),
    ] {
        for switch in SWITCHES {
            let call = debug.call("POST", switch).header(name, value);
            call.send().expect_status(403);
        }
        let call = debug.call("GET", "/debug/vars").header(name, value);
        call.send().expect_status(200);
    }

    let as_from_nginx =
        "POST /debug/readonly/on HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Length: 0\r\n\r\n";
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    stream.set_read_timeout(Some(SOON)).expect("a timeout");
    stream
        .write_all(as_from_nginx.as_bytes())
        .expect("a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.contains(" 403 "), "{answer}");

    assert_nothing_is_switched(&debug);
    let direct = debug
        .call("POST", "/debug/readonly/on")
        .header("Host", "localhost:5001");
    assert_eq!(direct.send().expect_status(200).json()["readonly"], true);
}
