//! Kept-alive connections, and their end when a server stops.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::process::Process;
use roadstead_tests::registry::command;
use roadstead_tests::{Client, Gateway, Options, Registry, wait_until};
use rustix::process::Signal;
use tokio::time::Instant;

/// The longest wait of any case.
const TIMEOUT: Duration = Duration::from_mins(1);

const GET: &[u8] = b"GET /v2/ HTTP/1.1\r\nHost: x\r\n\r\n";

/// The head of the next response on a kept-alive connection.
fn ask(client: &mut TcpStream) -> String {
    client.write_all(GET).expect("the connection is open");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        client.read_exact(&mut byte).expect("an answer");
        head.push(byte[0]);
    }
    let mut body = [0; 2];
    client.read_exact(&mut body).expect("the whole answer");
    assert_eq!(&body, b"{}");
    String::from_utf8(head).expect("text")
}

/// A load balancer has checked the health of the server; a stopping server keeps serving until the balancer can notice.
#[track_caller]
fn drains_before_it_closes(addr: SocketAddr, process: &mut Process) {
    let client = Client::without_keep_alive(&format!("http://{addr}"));
    client.get("/readyz").expect_status(200);
    let mut kept = TcpStream::connect(addr).expect("a connection");
    assert!(!ask(&mut kept).contains("Connection: close"));
    process.signal(Signal::TERM);
    wait_until("the health check reports the stop", TIMEOUT, || {
        client.get("/readyz").status == 503
    });
    let reported = client.get("/readyz").expect_status(503);
    assert_eq!(reported.json()["failing"][0], "draining");
    client.get("/v2/").expect_status(200);
    let last = ask(&mut kept);
    assert!(last.contains("Connection: close"), "{last}");
    assert_eq!(kept.read(&mut [0]).expect("closed"), 0);
    // A second signal ends the process at once.
    let again = Instant::now();
    wait_until("the process ended at once", TIMEOUT, || {
        process.signal(Signal::TERM);
        process.ended().is_some()
    });
    assert!(again.elapsed() < Duration::from_secs(5));
    assert!(process.log().contains("signalled again"));
}

#[test]
fn a_stopping_registry_serves_until_balancers_have_noticed() {
    let mut registry = Registry::roadstead(Options::default());
    let addr = registry.addr();
    drains_before_it_closes(addr, registry.process());
}

#[test]
fn a_stopping_gateway_serves_until_balancers_have_noticed() {
    let node = unused_address();
    let _registry = Registry::roadstead(Options::default().at(node));
    let mut gateway = Gateway::open(&[node], "");
    gateway.wait_until(node, "up");
    let addr = gateway.addr();
    drains_before_it_closes(addr, gateway.process());
}

#[test]
fn a_registry_without_health_checks_stops_at_once() {
    let mut registry = Registry::roadstead(Options::default());
    registry.client().get("/v2/").expect_status(200);
    let stopped = Instant::now();
    assert_eq!(registry.stop().code(), Some(0));
    assert!(stopped.elapsed() < Duration::from_secs(5));
}

#[test]
fn the_health_check_of_a_container_does_not_slow_a_stop() {
    let mut registry = Registry::roadstead(Options::default());
    let url = format!("{}/readyz", registry.url());
    command().args(["probe", &url]).ok();

    let stopped = Instant::now();
    assert_eq!(registry.stop().code(), Some(0));
    assert!(stopped.elapsed() < Duration::from_secs(5));
}
