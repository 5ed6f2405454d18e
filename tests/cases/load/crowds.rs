//! Many concurrent clients: idle ones, and downloads.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{Options, Registry, image::noise};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{RESIDENT, peak, request, resident};

const RESTING: usize = 10_000;

/// The maximum memory of the process: 33 KiB per connection in a debug build, mostly buffers of hyper. The target is 20
/// KiB.
const TAKEN: u64 = 400 << 20;

const DOWNLOADS: usize = 1000;

/// Open files for the connections in the registry, and other open files of this process.
const EACH: u64 = 2;
const BESIDES: u64 = 256;

/// As many connections as the system's file limit allows, up to this number.
pub(super) fn room_for(connections: usize) -> usize {
    let wanted = connections as u64 * EACH + BESIDES;
    let enough = Some(wanted);
    let limits = getrlimit(Resource::Nofile);
    if limits.current.is_some_and(|current| current < wanted) {
        let raised = Rlimit {
            current: enough,
            maximum: limits.maximum.map(|maximum| maximum.max(wanted)),
        };
        // Only root may raise the hard limit.
        let _as_it_is = setrlimit(Resource::Nofile, raised);
    }
    let current = getrlimit(Resource::Nofile).current.unwrap_or(wanted);
    let room = usize::try_from(current.saturating_sub(BESIDES) / EACH).expect("small");
    if room < connections {
        eprintln!(
            "{room} connections and not {connections}: the limit of open files (ulimit -Hn) is {current}"
        );
    }
    room.min(connections)
}

/// Reads the head of a response, and a body of that length, which is returned.
pub(super) fn answer(stream: &mut TcpStream, length: usize) -> Vec<u8> {
    let (mut received, mut buffer) = (Vec::new(), [0; 16 * 1024]);
    loop {
        let read = stream.read(&mut buffer).expect("an answer");
        assert!(
            read > 0,
            "the connection ended: {}",
            String::from_utf8_lossy(&received)
        );
        received.extend_from_slice(&buffer[..read]);
        let head = received
            .windows(4)
            .take(2048)
            .position(|end| end == b"\r\n\r\n");
        let Some(head) = head else { continue };
        if received.len() == head + 4 + length {
            assert!(received.starts_with(b"HTTP/1.1 200 OK\r\n"));
            return received.split_off(head + 4);
        }
    }
}

#[test]
fn ten_thousand_idle_connections_take_little_memory_and_do_not_block_others() {
    const GET: &str = "GET /v2/ HTTP/1.1\r\nHost: x\r\n\r\n";
    let resting = room_for(RESTING);
    let registry = Registry::roadstead(Options::default());
    let before = resident(registry.pid());
    let mut clients = Vec::with_capacity(resting);
    for _ in 0..resting {
        let mut client = request(registry.addr(), GET);
        assert_eq!(answer(&mut client, 2), b"{}");
        clients.push(client);
    }
    let took = resident(registry.pid()).saturating_sub(before);
    assert!(
        took < TAKEN,
        "{resting} connections take {} MiB",
        took >> 20
    );
    registry.client().get("/v2/").expect_status(200);
    for client in clients.iter_mut().step_by(100) {
        client
            .write_all(GET.as_bytes())
            .expect("the connection is still open");
        assert_eq!(answer(client, 2), b"{}");
    }
}

#[test]
fn a_thousand_concurrent_downloads_are_complete_and_take_little_memory() {
    assert_eq!(room_for(DOWNLOADS), DOWNLOADS);
    let registry = Registry::roadstead(Options::default());
    let bytes = noise(7, 2 << 20);
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let repository = registry.repository("crowd");
    repository.push_blob(&bytes, &digest).expect_status(201);
    let get = format!("GET /v2/crowd/blobs/{digest} HTTP/1.1\r\nHost: x\r\n\r\n");
    let clients: Vec<TcpStream> = (0..DOWNLOADS)
        .map(|_| request(registry.addr(), &get))
        .collect();
    for mut client in clients {
        assert!(
            answer(&mut client, bytes.len()) == bytes,
            "the download is complete and unchanged"
        );
    }
    let took = peak(registry.pid());
    assert!(took < RESIDENT, "the downloads took {} MiB", took >> 20);
}
