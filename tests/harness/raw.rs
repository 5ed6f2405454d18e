//! Raw bytes on a socket, for requests that no HTTP library would send.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use crate::Registry;

/// Longer than any response takes; a peer that neither answers nor closes is a failure.
const DEADLINE: Duration = Duration::from_secs(20);

/// A connection that sends exactly the given bytes.
#[derive(Debug)]
pub struct Raw(TcpStream);

/// One response as received: its status, head and body.
#[derive(Debug)]
pub struct RawResponse {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Raw {
    #[track_caller]
    pub fn to(registry: &Registry) -> Self {
        Self::at(registry.addr())
    }

    #[track_caller]
    pub fn at(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).expect("connected");
        stream.set_read_timeout(Some(DEADLINE)).expect("set");
        stream.set_write_timeout(Some(DEADLINE)).expect("set");
        Self(stream)
    }

    /// The socket, for reads and writes in between.
    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.0
    }

    /// Sends bytes. A closed connection is a valid response of the peer, so write errors are ignored.
    #[must_use]
    pub fn send(mut self, bytes: &[u8]) -> Self {
        let _taken_or_not = self.0.write_all(bytes);
        self
    }

    /// Closes the sending half.
    #[must_use]
    pub fn close_half(self) -> Self {
        let _closed_by_the_peer_already = self.0.shutdown(Shutdown::Write);
        self
    }

    /// Reads until the peer closes the connection.
    #[track_caller]
    pub fn receive(mut self) -> Vec<u8> {
        let mut response = Vec::new();
        match self.0.read_to_end(&mut response) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
            Err(error) => panic!("the registry neither answers nor closes: {error}"),
        }
        response
    }

    /// All responses until the peer closes. The requests must not be `HEAD`s.
    #[track_caller]
    pub fn answers(self) -> Vec<RawResponse> {
        let bytes = self.receive();
        let mut rest = bytes.as_slice();
        let mut all = Vec::new();
        while !rest.is_empty() {
            let (one, left) = first_answer(rest);
            rest = left;
            all.push(one);
        }
        all
    }

    /// The single response before the peer closes.
    #[track_caller]
    pub fn answer(self) -> RawResponse {
        let mut all = self.answers();
        assert_eq!(all.len(), 1, "{all:?}");
        all.remove(0)
    }
}

/// Removes one response from the front.
#[track_caller]
fn first_answer(bytes: &[u8]) -> (RawResponse, &[u8]) {
    let shown = || String::from_utf8_lossy(bytes).into_owned();
    let end = bytes
        .windows(4)
        .position(|four| four == b"\r\n\r\n")
        .unwrap_or_else(|| panic!("no head: {}", shown()));
    let (head, rest) = (&bytes[..end], &bytes[end + 4..]);
    let head = String::from_utf8(head.to_vec()).expect("a head in text");
    let status = head
        .strip_prefix("HTTP/1.")
        .and_then(|rest| rest.get(2..5)?.parse().ok())
        .unwrap_or_else(|| panic!("no status: {head}"));
    let length = head
        .lines()
        .find_map(|line| {
            let (name, value) = line.split_once(": ")?;
            let is_it = name.eq_ignore_ascii_case("content-length");
            is_it.then(|| value.parse().expect("a length"))
        })
        .unwrap_or(0);
    assert!(rest.len() >= length, "a cut answer: {}", shown());
    let (body, rest) = rest.split_at(length);
    let body = body.to_vec();
    (RawResponse { status, head, body }, rest)
}

/// Sends one request and returns its response; the peer must then close the connection.
#[track_caller]
pub fn ask(registry: &Registry, method: &str, target: &str, headers: &str) -> RawResponse {
    let request = format!(
        "{method} {target} HTTP/1.1\r\nHost: registry\r\nConnection: close\r\n{headers}\r\n"
    );
    Raw::to(registry).send(request.as_bytes()).answer()
}

/// The parts of a `multipart/byteranges` response: headers and bytes of each.
#[track_caller]
pub fn parts(media_type: &str, body: &[u8]) -> Vec<(String, Vec<u8>)> {
    let boundary = media_type.strip_prefix("multipart/byteranges; boundary=");
    let boundary = format!("\r\n--{}", boundary.expect("several parts"));
    let (mut rest, mut parts) = (body, Vec::new());
    while let Some(part) = rest.strip_prefix(boundary.as_bytes()) {
        let Some(part) = part.strip_prefix(b"\r\n") else {
            assert_eq!(part, b"--\r\n");
            return parts;
        };
        let end = part.windows(4).position(|four| four == b"\r\n\r\n");
        let (head, body) = part.split_at(end.expect("a head"));
        let head = std::str::from_utf8(head).expect("text");
        let named = head
            .lines()
            .find_map(|line| line.strip_prefix("Content-Range: "));
        let named = named.expect("a range");
        let range = named.strip_prefix("bytes ").expect("a range");
        let (first, last) = range.split_once('-').expect("a range");
        let last = last.split('/').next().expect("a range");
        let [first, last] = [first, last].map(|at| at.parse::<usize>().expect("a number"));
        let (content, after) = body[4..].split_at(last - first + 1);
        parts.push((named.to_owned(), content.to_vec()));
        rest = after;
    }
    panic!("no end: {} bytes are left", rest.len());
}
