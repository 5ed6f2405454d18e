//! A client that wants more connections than a node accepts.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use roadstead_tests::raw::Raw;
use roadstead_tests::{Gateway, wait_until};

use super::SOON;

/// A node that answers each request without a body. It pauses while a test holds a lock.
#[derive(Default)]
struct PausingNode {
    accepting: Mutex<()>,
    answering: Mutex<()>,
}

impl PausingNode {
    fn start() -> (Arc<Self>, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        rustix::net::listen(&listener, 4).expect("a short queue");
        let started = (
            Arc::<Self>::default(),
            listener.local_addr().expect("an address"),
        );
        let node = Arc::clone(&started.0);
        thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                drop(node.accepting.lock());
                let node = Arc::clone(&node);
                thread::spawn(move || node.serve(&socket));
            }
        });
        started
    }

    fn serve(&self, mut socket: &TcpStream) {
        let lines = BufReader::new(socket).lines().map_while(Result::ok);
        for _end_of_head in lines.filter(String::is_empty) {
            drop(self.answering.lock());
            let _may_be_closed = socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
        }
    }
}

#[test]
fn a_node_with_a_full_listen_queue_keeps_serving_an_ordinary_client() {
    const BURST: u8 = 200;
    let (node, addr) = PausingNode::start();
    let below = "  timeouts: {connect: 4s}\n  health: {expect: 200, timeout: 4s}\n";
    let gateway = Gateway::start(&[addr], below, "");
    gateway.wait_until(addr, "up");
    let ordinary = gateway.client();
    let pull = || drop(ordinary.get("/v2/a/manifests/b").expect_status(200));
    pull();
    let figure = format!("roadstead_gateway_node_in_flight_requests{{node=\"{addr}\"}}");
    let wait_for_more_than = |requests: u8| {
        wait_until("the requests have arrived", SOON, || {
            // On a slow machine the first requests of the burst time out before the last arrive.
            gateway.metric(&figure) > f64::from(requests)
                || gateway.log().contains("timed out connecting")
        });
    };

    let _not_accepting = node.accepting.lock();
    let connect = || TcpStream::connect_timeout(&addr, Duration::from_millis(200)).ok();
    let _queued: Vec<_> = std::iter::from_fn(connect).collect();
    let download = b"GET /v2/a/blobs/c HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n";
    let _greedy: Vec<_> = thread::scope(|scope| {
        // The only connection is in use when the burst arrives.
        let _not_answering = node.answering.lock();
        scope.spawn(pull);
        wait_for_more_than(0);
        let open = |_| Raw::at(gateway.addr()).send(download);
        let greedy = (0..BURST).map(open).collect();
        wait_for_more_than(BURST);
        greedy
    });
    wait_until("connects have timed out", SOON, || {
        pull();
        gateway.log().matches("timed out connecting").count() >= 32
    });
    pull();
    let log = gateway.log();
    assert!(
        !log.contains("unhealthy") && !log.contains("ejected"),
        "{log}"
    );
}
