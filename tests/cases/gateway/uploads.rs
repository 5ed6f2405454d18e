//! Uploads whose node is killed and restarted continue at the acknowledged byte.

use std::io::Write as _;
use std::net::SocketAddr;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::image::noise;
use roadstead_tests::raw::Raw;
use roadstead_tests::{Gateway, Registry, wait_until};

use super::{SOON, node, path_of};

/// Small chunks, so that a transfer has many.
const CHUNKS: &str = "  limits: {chunk: 1048576, memory: 16777216}\n  timeouts: {timeout: 1m}\n";

struct Set {
    registry: Registry,
    addr: SocketAddr,
    gateway: Gateway,
    bytes: Vec<u8>,
    digest: Digest,
}

fn set(bytes: usize) -> Set {
    let (registry, addr) = node();
    let gateway = Gateway::open(&[addr], CHUNKS);
    gateway.wait_until(addr, "up");
    let bytes = noise(3, bytes);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    Set {
        registry,
        addr,
        gateway,
        bytes,
        digest,
    }
}

impl Set {
    /// Sends a body in parts, and kills the node between them.
    fn send_to_a_killed_node(&mut self, head: &str, framed: impl Fn(&[u8]) -> Vec<u8>) -> Raw {
        let mut raw = Raw::at(self.gateway.addr()).send(head.as_bytes());
        let parts: Vec<Vec<u8>> = self
            .bytes
            .chunks(self.bytes.len() / 4 + 1)
            .map(<[u8]>::to_vec)
            .collect();
        for (nth, part) in parts.iter().enumerate() {
            if nth > 0 {
                self.registry.kill();
                self.registry.restart();
            }
            raw.stream()
                .write_all(&framed(part))
                .expect("the gateway accepts the bytes");
        }
        raw
    }

    fn assert_has_blob(&self) {
        let held = self.registry.repository("up").blob(&self.digest);
        assert!(held.expect_status(200).body == self.bytes);
        let left = || self.gateway.metric("roadstead_gateway_held_bytes");
        wait_until("no node has an open request", SOON, || left() < 0.5);
        self.gateway.wait_until(self.addr, "up");
    }
}

#[test]
fn a_chunk_of_unknown_length_continues_after_a_node_restart() {
    let mut set = set(24 << 20);
    let session = set.gateway.repository("up").open_upload();
    let head = format!(
        "PATCH {} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n",
        path_of(&session),
        set.gateway.addr()
    );
    let mut raw = set.send_to_a_killed_node(&head, |part| {
        let mut framed = format!("{:x}\r\n", part.len()).into_bytes();
        framed.extend_from_slice(part);
        framed.extend_from_slice(b"\r\n");
        framed
    });
    raw.stream()
        .write_all(b"0\r\n\r\n")
        .expect("the gateway accepts the end of the body");
    let answer = raw.answer();
    assert_eq!(answer.status, 202, "{}", answer.head);
    let header = |name: &str| {
        let line = answer.head.lines().find_map(|line| line.strip_prefix(name));
        line.expect("a header").to_owned()
    };
    assert_eq!(header("Range: "), format!("0-{}", set.bytes.len() - 1));
    let location = header("Location: ");
    assert!(
        location.starts_with(&format!("http://{}/", set.gateway.addr())),
        "{location}"
    );
    let repository = set.gateway.repository("up");
    repository
        .close_upload(&location, b"", &set.digest)
        .expect_status(201);
    assert!(set.gateway.log().contains("resumed="));
    set.assert_has_blob();
}

#[test]
fn a_blob_in_one_request_continues_after_a_node_restart() {
    let mut set = set(24 << 20);
    for put in [true, false] {
        let target = if put {
            let session = set.gateway.repository("up").open_upload();
            format!("PUT {}&digest={}", path_of(&session), set.digest)
        } else {
            set.registry
                .repository("up")
                .delete_blob(&set.digest)
                .expect_status(202);
            format!("POST /v2/up/blobs/uploads/?digest={}", set.digest)
        };
        let head = format!(
            "{target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
            set.bytes.len()
        );
        let answer = set.send_to_a_killed_node(&head, <[u8]>::to_vec).answer();
        assert_eq!(answer.status, 201, "{}", answer.head);
        assert!(
            answer
                .head
                .contains(&format!("Docker-Content-Digest: {}", set.digest))
        );
        set.assert_has_blob();
    }
}

#[test]
fn short_bodies_and_ranges_are_forwarded_unchanged() {
    let set = set(900_000);
    let repository = set.gateway.repository("up");
    let session = repository.open_upload();
    let (first, rest) = set.bytes.split_at(500_000);
    let ranged = |session: &str, chunk: &[u8], range: String| {
        let call = set.gateway.client().call("PATCH", session);
        call.header("content-range", &range).body(chunk).send()
    };
    let session = ranged(&session, first, "0-499999".to_owned())
        .expect_status(202)
        .location()
        .to_owned();
    let wrong = ranged(&session, rest, "7-399999".to_owned());
    wrong.expect_status(400);
    let wrong = ranged(&session, rest, "0-399999".to_owned()).expect_status(416);
    assert_eq!(wrong.expect_header("range"), "0-499999");
    let end = set.bytes.len() - 1;
    let session = ranged(&session, rest, format!("500000-{end}"))
        .expect_status(202)
        .location()
        .to_owned();
    repository
        .close_upload(&session, b"", &set.digest)
        .expect_status(201);
    set.assert_has_blob();
}

#[test]
fn long_chunk_ranges_are_compared_with_the_offset() {
    let set = set(5 << 20);
    let repository = set.gateway.repository("up");
    let session = repository.open_upload();
    let send = |range: String| {
        let call = set.gateway.client().call("PATCH", &session);
        call.header("content-range", &range)
            .body(set.bytes.as_slice())
            .send()
    };
    let end = set.bytes.len() - 1;
    send(format!("1-{}", end + 1)).expect_status(416);
    send(format!("0-{}", end - 1)).expect_status(400);
    let taken = send(format!("0-{end}")).expect_status(202);
    assert_eq!(taken.expect_header("range"), format!("0-{end}"));
    repository
        .close_upload(taken.location(), b"", &set.digest)
        .expect_status(201);
    set.assert_has_blob();
}

#[test]
fn an_aborted_upload_does_not_count_against_the_node() {
    let set = set(3 << 20);
    for framing in [
        "Content-Length: 9999999",
        "Content-Length: 99999",
        "Transfer-Encoding: chunked",
    ] {
        for target in ["PATCH", "PUT", "POST"] {
            let session = set.gateway.repository("up").open_upload();
            let path = match target {
                "PATCH" => path_of(&session).to_owned(),
                "PUT" => format!("{}&digest={}", path_of(&session), set.digest),
                _whole => format!("/v2/up/blobs/uploads/?digest={}", set.digest),
            };
            let head =
                format!("{target} {path} HTTP/1.1\r\nHost: x\r\n{framing}\r\n\r\n5\r\nhello\r\n");
            drop(Raw::at(set.gateway.addr()).send(head.as_bytes()));
        }
    }
    let broken_off = || set.gateway.log().matches("\" 499 ").count();
    wait_until("all aborted uploads are counted", SOON, || {
        broken_off() == 9
    });
    assert_eq!(set.gateway.node_state(set.addr), "up");
    assert!(
        !set.gateway.log().contains("ejected a node"),
        "{}",
        set.gateway.log()
    );
    let repository = set.gateway.repository("up");
    repository
        .push_blob(&set.bytes, &set.digest)
        .expect_status(201);
    set.assert_has_blob();
}

#[test]
fn a_wrong_digest_is_reported_to_the_client() {
    let set = set(5 << 20);
    let repository = set.gateway.repository("up");
    let session = repository.open_upload();
    let other = Digest::of(Algorithm::Sha256, b"other");
    let refused = repository
        .close_upload(&session, &set.bytes, &other)
        .expect_status(400);
    assert_eq!(refused.codes(), ["DIGEST_INVALID"]);
    let digest = Digest::of(Algorithm::Sha512, &set.bytes);
    let whole = format!("/v2/up/blobs/uploads/?digest={digest}");
    let call = set.gateway.client().call("POST", &whole);
    call.body(set.bytes.as_slice()).send().expect_status(201);
    assert!(repository.blob(&digest).expect_status(200).body == set.bytes);
}

#[test]
fn a_long_manifest_of_unknown_length_is_repeated_after_a_node_restart() {
    let mut set = set(0);
    let padding = "x".repeat(400_000);
    let index =
        format!(r#"{{"schemaVersion":2,"manifests":[],"annotations":{{"a":"{padding}"}}}}"#);
    set.bytes = index.into_bytes();
    let head = "PUT /v2/up/manifests/t HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
        Content-Type: application/vnd.oci.image.index.v1+json\r\nTransfer-Encoding: chunked\r\n\r\n";
    let raw = set.send_to_a_killed_node(head, |part| {
        [format!("{:x}\r\n", part.len()).as_bytes(), part, b"\r\n"].concat()
    });
    let answer = raw.send(b"0\r\n\r\n").answer();
    assert_eq!(answer.status, 201, "{}", answer.head);
    let stored = set.registry.repository("up").manifest("t");
    assert!(stored.expect_status(200).body == set.bytes);
}
