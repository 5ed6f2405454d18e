use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::*;

/// Everything that the server sends before it closes the connection.
fn exchange(server: &MockServer, requests: &[u8]) -> String {
    let mut socket = TcpStream::connect(server.addr()).unwrap();
    socket.write_all(requests).unwrap();
    let mut responses = String::new();
    socket.read_to_string(&mut responses).unwrap();
    responses
}

#[test]
fn requests_of_one_connection_are_answered_and_recorded_in_turn() {
    let server = MockServer::start(|request| match request.path() {
        "/first" => Response::new(200).body("one").keep_alive(),
        _ => Response::new(404).body("two"),
    });
    let responses = exchange(
        &server,
        b"POST /first?a=1+2 HTTP/1.1\r\nX: 1\r\nx: 2\r\nContent-Length: 5\r\n\r\na=%2BHEAD /second HTTP/1.1\r\n\r\n",
    );
    assert_eq!(
        responses,
        "HTTP/1.1 200 Mock\r\nContent-Length: 3\r\n\r\none\
         HTTP/1.1 404 Mock\r\nConnection: close\r\nContent-Length: 3\r\n\r\n"
    );
    assert_eq!(server.log(), ["POST /first?a=1+2", "HEAD /second"]);
    let first = &server.requests()[0];
    assert_eq!(first.header_values("x"), ["1", "2"]);
    assert_eq!(first.fields("a"), ["1 2", "+"]);
}

#[test]
fn bytes_that_are_not_http_are_refused() {
    let server = MockServer::start(|_| Response::new(200));
    for bytes in [
        &b"\x16\x03\x01"[..],
        b"GET /\r\n\r\n",
        b"GET / HTTP/1.1\r\nno colon\r\n\r\n",
        b"PUT / HTTP/1.1\r\nContent-Length: x\r\n\r\n",
    ] {
        assert!(exchange(&server, bytes).starts_with("HTTP/1.1 400 "));
    }
    assert!(server.requests().is_empty());
}
