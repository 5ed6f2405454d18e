//! Downloads whose nodes are killed continue at another node, or break visibly.

use std::io::Read as _;
use std::net::SocketAddr;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::image::noise;
use roadstead_tests::raw::{Raw, parts};
use roadstead_tests::{Gateway, Registry, wait_until};

use super::{SOON, node};

/// Two registries with the same blob.
fn twins(bytes: &[u8], digest: &Digest) -> [(Registry, SocketAddr); 2] {
    [(), ()].map(|()| {
        let (registry, addr) = node();
        let repository = registry.repository("big");
        repository.push_blob(bytes, digest).expect_status(201);
        (registry, addr)
    })
}

/// Begins a download, and reads its head. The second value is the part of the body that arrived with it.
pub(super) fn begin(gateway: &Gateway, digest: &Digest, headers: &str) -> (Raw, String, Vec<u8>) {
    let get = format!(
        "GET /v2/big/blobs/{digest} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}\r\n"
    );
    let mut raw = Raw::at(gateway.addr()).send(get.as_bytes());
    let mut received = Vec::new();
    let end = loop {
        let mut byte = [0];
        raw.stream().read_exact(&mut byte).expect("a head");
        received.push(byte[0]);
        if received.ends_with(b"\r\n\r\n") {
            break received.len();
        }
    };
    let rest = received.split_off(end);
    (raw, String::from_utf8(received).expect("text"), rest)
}

/// The node that serves the request.
pub(super) fn busy(gateway: &Gateway, nodes: &[SocketAddr]) -> Option<usize> {
    nodes.iter().position(|node| {
        gateway.metric(&format!(
            "roadstead_gateway_node_in_flight_requests{{node=\"{node}\"}}"
        )) > 0.5
    })
}

#[test]
fn a_download_survives_killed_nodes() {
    let bytes = noise(7, 256 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let mut twins = twins(&bytes, &digest);
    let addrs = [twins[0].1, twins[1].1];
    let gateway = Gateway::open(&addrs, "");
    for addr in addrs {
        gateway.wait_until(addr, "up");
    }
    let (mut raw, head, mut received) = begin(&gateway, &digest, "");
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    for killed in 1..=4 {
        // More than the network buffers hold.
        let mut part = vec![0; 40 << 20];
        raw.stream()
            .read_exact(&mut part)
            .expect("the download continues");
        received.extend_from_slice(&part);
        let at = busy(&gateway, &addrs).expect("a node has the request");
        twins[at].0.kill();
        // The other node must run for the download to continue.
        twins[at].0.restart();
        gateway.wait_until(addrs[at], "up");
        assert!(killed <= 4);
    }
    received.extend(raw.receive());
    assert_eq!(received.len(), bytes.len());
    assert!(received == bytes, "byte for byte");
    assert!(gateway.metric("roadstead_gateway_resumed_total") >= 1.0);
    assert!(gateway.log().contains("resumed a download"));
}

#[test]
fn a_range_download_continues_at_another_node() {
    let bytes = noise(8, 96 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let mut twins = twins(&bytes, &digest);
    let addrs = [twins[0].1, twins[1].1];
    let gateway = Gateway::open(&addrs, "");
    for addr in addrs {
        gateway.wait_until(addr, "up");
    }
    let last = bytes.len() - 1001;
    let (mut raw, head, mut received) =
        begin(&gateway, &digest, &format!("Range: bytes=500-{last}\r\n"));
    assert!(head.starts_with("HTTP/1.1 206 "), "{head}");
    let mut part = vec![0; 8 << 20];
    raw.stream()
        .read_exact(&mut part)
        .expect("the download continues");
    received.extend_from_slice(&part);
    let at = busy(&gateway, &addrs).expect("a node has the request");
    twins[at].0.kill();
    received.extend(raw.receive());
    assert!(received == bytes[500..=last], "{} bytes", received.len());
}

#[test]
fn a_multi_range_download_continues_at_another_node() {
    let bytes = noise(12, 96 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let mut twins = twins(&bytes, &digest);
    let addrs = [twins[0].1, twins[1].1];
    let gateway = Gateway::open(&addrs, "");
    for addr in addrs {
        gateway.wait_until(addr, "up");
    }
    let end = 90 << 20;
    let range = format!("Range: bytes=5-6,1000-{end},-3\r\n");
    let (mut raw, head, mut received) = begin(&gateway, &digest, &range);
    assert!(head.starts_with("HTTP/1.1 206 "), "{head}");
    let mut part = vec![0; 8 << 20];
    raw.stream()
        .read_exact(&mut part)
        .expect("the download continues");
    received.extend_from_slice(&part);
    let at = busy(&gateway, &addrs).expect("a node has the request");
    twins[at].0.kill();
    received.extend(raw.receive());
    let media_type = head
        .lines()
        .find_map(|line| line.strip_prefix("Content-Type: "));
    let parts = parts(media_type.expect("a type"), &received);
    assert_eq!(parts.len(), 3);
    assert!(parts[0].1 == bytes[5..=6]);
    assert!(parts[1].1 == bytes[1000..=end]);
    assert!(parts[2].1 == bytes[bytes.len() - 3..]);
    assert!(gateway.log().contains("resumed a download"));
}

#[test]
fn a_download_without_another_node_breaks_visibly() {
    let bytes = noise(9, 64 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let [(mut only, addr), (other, _)] = twins(&bytes, &digest);
    drop(other);
    let gateway = Gateway::open(&[addr], "  timeouts: {timeout: 1s}\n");
    gateway.wait_until(addr, "up");
    let (mut raw, head, mut received) = begin(&gateway, &digest, "");
    let mut part = vec![0; 1 << 20];
    raw.stream()
        .read_exact(&mut part)
        .expect("the download begins");
    received.extend_from_slice(&part);
    only.kill();
    received.extend(raw.receive());
    assert!(
        head.contains(&format!("Content-Length: {}\r\n", bytes.len())),
        "{head}"
    );
    assert!(
        received.len() < bytes.len(),
        "the body is shorter than announced"
    );
    assert!(bytes.starts_with(&received), "the received bytes are right");
}

#[test]
fn a_download_does_not_continue_with_different_content() {
    let bytes = noise(10, 64 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let [(mut has_it, first), (second, other)] = twins(&bytes, &digest);
    // Different bytes under the same digest, as on a damaged disk.
    let hex = digest.to_string().replace("sha256:", "");
    let data = format!(
        "docker/registry/v2/blobs/sha256/{}/{hex}/data",
        hex.get(..2).expect("a digest")
    );
    std::fs::write(second.root().join(data), noise(11, 32 << 20)).expect("damaged");
    let gateway = Gateway::open(&[first], "  timeouts: {timeout: 1s}\n");
    gateway.wait_until(first, "up");
    let both = Gateway::open(&[first, other], "  timeouts: {timeout: 1s}\n");
    both.wait_until(first, "up");
    both.wait_until(other, "up");
    let (mut raw, received) = loop {
        let (raw, head, received) = begin(&both, &digest, "");
        if head.contains(&format!("Content-Length: {}\r\n", bytes.len())) {
            break (raw, received);
        }
    };
    let mut received = received;
    let mut part = vec![0; 1 << 20];
    raw.stream()
        .read_exact(&mut part)
        .expect("the download begins");
    received.extend_from_slice(&part);
    has_it.kill();
    received.extend(raw.receive());
    assert!(received.len() < bytes.len() && bytes.starts_with(&received));
    wait_until("the gateway logs that the nodes differ", SOON, || {
        both.log().contains("could not resume")
    });
}
