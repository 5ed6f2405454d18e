//! Upload sessions: acknowledged bytes stay, and bytes of two writers never mix.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::client::path_of;
use roadstead_tests::{
    Answer, Image, Options, Registry, Repository, image::noise, wait_for_work, wait_until,
};

const ROUNDS: u64 = 200;

fn digest(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

/// The status of the upload: the number of acknowledged bytes, and the URL to continue at.
fn status(repository: &Repository, location: &str) -> Answer {
    let (path, _) = path_of(location).split_once('?').expect("a state");
    repository.client().get(path)
}

/// Sends two concurrent requests with different bytes, and returns both responses.
fn race<A: Send, B: Send>(
    one: impl FnOnce() -> A + Send,
    two: impl FnOnce() -> B + Send,
) -> (A, B) {
    let start = Barrier::new(2);
    thread::scope(|scope| {
        let first = scope.spawn(|| {
            start.wait();
            one()
        });
        start.wait();
        let second = two();
        (first.join().expect("no panic"), second)
    })
}

#[test]
fn of_two_chunks_for_one_offset_one_is_stored_and_the_other_gets_the_offset() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("race/chunks");
    for round in 0..ROUNDS {
        let session = repository.open_upload();
        let (a, b) = (noise(round, 40_000), noise(round + 1_000_000, 50_000));
        let (one, two) = race(
            || repository.patch(&session, &a),
            || repository.patch(&session, &b),
        );
        let (won, lost, bytes) = if one.status == 202 {
            (one, two, a)
        } else {
            (two, one, b)
        };
        won.expect_status(202);
        lost.clone().expect_status(416);
        let range = format!("0-{}", bytes.len() - 1);
        assert_eq!(
            lost.header("range"),
            Some(range.as_str()),
            "the refused client gets the offset"
        );
        let wrong = noise(round + 2_000_000, 10);
        let whole = [bytes, wrong.clone()].concat();
        // The refused client can continue from there, because both have the same state now.
        repository
            .close_upload(lost.location(), &wrong, &digest(&whole))
            .expect_status(201);
        assert_eq!(
            repository.blob(&digest(&whole)).expect_status(200).body,
            whole
        );
    }
}

#[test]
fn of_two_concurrent_closing_requests_with_different_bytes_at_least_one_is_refused() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("race/closings");
    for round in 0..ROUNDS {
        let session = repository.open_upload();
        let first = noise(round, 30_000);
        let session = repository
            .patch(&session, &first)
            .expect_status(202)
            .location()
            .to_owned();
        let wholes = [1, 2].map(|n| [first.clone(), noise(round + n * 1_000_000, 30_000)].concat());
        let close =
            |whole: &[u8]| repository.close_upload(&session, &whole[30_000..], &digest(whole));
        let (one, two) = race(|| close(&wholes[0]), || close(&wholes[1]));
        let taken = [&one, &two]
            .iter()
            .filter(|answer| answer.status == 201)
            .count();
        assert_eq!(taken, 1, "{} and {}", one.status, two.status);
        for (answer, whole) in [one, two].into_iter().zip(&wholes) {
            let blob = repository.blob(&digest(whole));
            match answer.status {
                201 => assert_eq!(&blob.expect_status(200).body, whole),
                404 | 416 => drop(blob.expect_status(404)),
                status => panic!("{status}: {}", answer.text()),
            }
        }
    }
}

#[test]
fn concurrent_pushes_of_one_blob_all_succeed() {
    let registry = Registry::roadstead(Options::default());
    for round in 0..30 {
        let bytes = noise(round, 100_000);
        thread::scope(|scope| {
            for n in 0..8 {
                let (repository, bytes) =
                    (registry.repository(&format!("race/same{}", n % 3)), &bytes);
                scope.spawn(move || {
                    repository
                        .push_blob(bytes, &digest(bytes))
                        .expect_status(201);
                    assert_eq!(
                        &repository.blob(&digest(bytes)).expect_status(200).body,
                        bytes
                    );
                });
            }
        });
    }
}

#[test]
fn of_a_concurrent_close_and_cancel_one_succeeds() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("race/cancel");
    for round in 0..ROUNDS {
        let bytes = noise(round, 20_000);
        let session = repository.open_upload();
        let session = repository
            .patch(&session, &bytes)
            .expect_status(202)
            .location()
            .to_owned();
        let (closed, cancelled) = race(
            || repository.close_upload(&session, &[], &digest(&bytes)),
            || repository.client().delete(&session),
        );
        match (closed.status, cancelled.status) {
            (201, 404) => drop(repository.blob(&digest(&bytes)).expect_status(200)),
            (404, 204) => drop(repository.blob(&digest(&bytes)).expect_status(404)),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_client_that_missed_the_response_can_close_its_upload_again() {
    let mut registry = Registry::roadstead(Options::default());
    let bytes = noise(1, 70_000);
    let session = registry.repository("again").open_upload();
    let close = |registry: &Registry| {
        registry
            .repository("again")
            .close_upload(path_of(&session), &bytes, &digest(&bytes))
    };
    close(&registry).expect_status(201);
    close(&registry).expect_status(201);
    registry.kill();
    registry.restart();
    close(&registry).expect_status(201);
    let other =
        registry
            .repository("again")
            .close_upload(path_of(&session), b"other", &digest(b"other"));
    other.expect_status(404);
}

#[test]
fn a_killed_registry_continues_an_upload_without_reading_it_again() {
    const CHUNK: usize = 48 << 20;
    let mut registry = Registry::roadstead(Options::default());
    let (first, second) = (noise(1, CHUNK), noise(2, 100_000));
    let session = registry.repository("restart").open_upload();
    let session = registry
        .repository("restart")
        .patch(&session, &first)
        .expect_status(202)
        .location()
        .to_owned();
    registry.kill();
    registry.restart();
    let repository = registry.repository("restart");
    let progress = status(&repository, &session).expect_status(204);
    assert_eq!(
        progress.header("range"),
        Some(format!("0-{}", CHUNK - 1).as_str())
    );
    // Both the client's state and a new one are valid.
    let session = repository
        .patch(path_of(&session), &second)
        .expect_status(202)
        .location()
        .to_owned();
    let read = bytes_read(registry.pid());
    assert!(
        read < CHUNK as u64 / 2,
        "{read} bytes were read, so the upload was hashed again"
    );
    let whole = [first, second].concat();
    repository
        .close_upload(&session, &[], &digest(&whole))
        .expect_status(201);
    assert!(repository.blob(&digest(&whole)).expect_status(200).body == whole);
}

/// The number of bytes that a process has read since its start, from files, pipes and sockets.
fn bytes_read(pid: u32) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{pid}/io")).expect("the process runs");
    let read = io
        .lines()
        .find_map(|line| line.strip_prefix("rchar: "))
        .expect("a count of bytes");
    read.parse().expect("a number")
}

#[test]
fn unacknowledged_bytes_leave_no_files() {
    let mut registry = Registry::roadstead(Options::default());
    let uploads = registry.root().join("roadstead/uploads");
    let left = || {
        std::fs::read_dir(&uploads)
            .expect("the directory of uploads")
            .count()
    };
    let session = registry.repository("gone").open_upload();
    let mut stream = TcpStream::connect(registry.addr()).expect("connected");
    let path = path_of(&session);
    let head = format!(
        "PUT {path}&digest={} HTTP/1.1\r\nHost: x\r\nContent-Length: 9000000\r\n\r\n",
        digest(b"")
    );
    stream.write_all(head.as_bytes()).expect("sent");
    stream.write_all(&noise(1, 2_000_000)).expect("sent");
    wait_for_work("the bytes arrived", Duration::from_secs(10), || left() == 1);
    drop(stream);
    wait_until(
        "the bytes of an aborted request are removed",
        Duration::from_secs(10),
        || left() == 0,
    );
    // Killed during the upload, the registry cleans up at its next start.
    let mut stream = TcpStream::connect(registry.addr()).expect("connected");
    stream.write_all(head.as_bytes()).expect("sent");
    stream.write_all(&noise(1, 2_000_000)).expect("sent");
    wait_for_work("the bytes arrived", Duration::from_secs(10), || left() == 1);
    registry.kill();
    registry.restart();
    wait_until(
        "a restart removes unfinished uploads",
        Duration::from_secs(10),
        || left() == 0,
    );
    registry
        .repository("gone")
        .close_upload(path, b"x", &digest(b"x"))
        .expect_status(201);
}

#[test]
fn a_tag_acknowledged_during_the_deletion_of_its_manifest_is_gone_or_valid() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("race/tags");
    let image = Image::new(1).layers(1).build();
    let digest = image.root().digest.to_string();
    for round in 0..ROUNDS {
        repository.push(&digest, &image);
        let tag = format!("t{round}");
        let (pushed, deleted) = race(
            || repository.push_manifest(&tag, image.root()),
            || repository.delete_manifest(&digest),
        );
        pushed.expect_status(201);
        deleted.expect_status(202);
        let leads = repository.manifest(&tag).status == 200;
        assert_eq!(
            repository.tags().contains(&tag),
            leads,
            "a tag is listed only if its manifest exists"
        );
        if leads {
            repository.assert_serves(&tag, &image);
        }
    }
}

/// The end of a session is recorded after the response. Until then, closing it again publishes its content once more;
/// afterwards it returns 404. Both responses are correct.
#[test]
fn a_deleted_blob_is_not_confirmed_by_its_closed_upload() {
    let registry = Registry::roadstead(Options::default());
    let repository = registry.repository("closed");
    let session = repository.open_upload();
    let close = || repository.close_upload(&session, b"x", &digest(b"x"));
    close().expect_status(201);
    let recorded = "the end of the upload is recorded";
    wait_until(recorded, Duration::from_secs(10), || {
        repository.delete_blob(&digest(b"x")).expect_status(202);
        let closed = close();
        if closed.status == 404 {
            return true;
        }
        closed.expect_status(201);
        repository.blob(&digest(b"x")).expect_status(200);
        false
    });
    repository.push_blob(b"x", &digest(b"x")).expect_status(201);
}
