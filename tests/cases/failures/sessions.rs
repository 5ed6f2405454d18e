//! Randomized uploads: many concurrent sessions, each with its own seed, while nodes are killed in the middle of a
//! chunk, or paused and resumed late.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use roadstead_tests::{Client, poll, wait_until};

use super::fleet::{DEADLINE, EntryPoint, Fleet, NODES, Store};
use super::rng::Rng;
use super::session::{Session, SessionCounts, pause};

/// Concurrent sessions.
const AT_ONCE: usize = 8;

/// Much shorter than a node's pause: when the node resumes, its client uses another one.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Seeds in a normal test run.
const ON_A_DIRECTORY: u64 = 200;
const IN_A_BUCKET: u64 = 40;

/// Closed uploads by their digest.
type Closed = BTreeMap<String, Vec<u8>>;

/// Runs sessions for these seeds, several at a time, while nodes fail and return.
fn run(fleet: &mut Fleet, first: u64, count: u64) -> Closed {
    let addrs: Vec<SocketAddr> = (0..NODES).map(|n| fleet.addr(n)).collect();
    let client = |addr| Client::with_timeout(&format!("http://{addr}"), TIMEOUT);
    let nodes: Vec<Client> = addrs.iter().map(client).collect();
    let (next, sums) = (AtomicU64::new(first), SessionCounts::default());
    let (closed, wrong) = (Mutex::new(Closed::new()), Mutex::new(Vec::new()));
    let running = AtomicUsize::new(AT_ONCE);
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= first + count || !lock(&wrong).is_empty() {
                        break;
                    }
                    match Session::new(&nodes, &addrs, seed).run(&sums) {
                        Ok(None) => {}
                        Ok(Some((digest, bytes))) => {
                            lock(&closed).insert(digest.to_string(), bytes);
                        }
                        Err(words) => lock(&wrong).push(format!("ROADSTEAD_SEED={seed}: {words}")),
                    }
                }
                running.fetch_sub(1, Ordering::Relaxed);
            });
        }
        let mut rng = Rng::new(first);
        while running.load(Ordering::Relaxed) > 0 {
            cause_fault(fleet, &mut rng);
        }
    });
    let wrong = lock(&wrong).clone();
    super::report(&format!("{count} sessions from {first}: {sums:?}"));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    closed.into_inner().unwrap_or_else(PoisonError::into_inner)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Causes one fault of a node or the leader; the others work meanwhile.
fn cause_fault(fleet: &mut Fleet, rng: &mut Rng) {
    pause(Duration::from_millis(300 + rng.below(500)));
    let n = rng.size(0, NODES);
    match rng.below(10) {
        0..=3 => {
            fleet.nodes[n].kill();
            fleet.nodes[n].start();
        }
        // Longer than its lease, so that its pending writes arrive late.
        4 => {
            fleet.nodes[n].pause();
            pause(Duration::from_secs(11));
            fleet.nodes[n].resume();
        }
        5..=7 => {
            fleet.nodes[n].pause();
            pause(Duration::from_millis(200 + rng.below(1_500)));
            fleet.nodes[n].resume();
        }
        _else => {
            let id = 1 + rng.below(3);
            fleet.member(id).kill();
            fleet.member(id).start();
        }
    }
}

/// Every acknowledged blob is available at every node, byte for byte.
fn check(fleet: &mut Fleet, closed: &Closed) {
    fleet.serves("the sessions");
    for (digest, bytes) in closed {
        for n in 0..NODES {
            let path = format!("/v2/random/blobs/{digest}");
            let got = fleet.node(n).get(&path).expect_status(200);
            assert!(got.body == *bytes, "{digest} at node {n}");
        }
    }
}

/// One seed repeatedly, or the seeds of a run.
fn seeds(count: u64) -> (u64, u64) {
    match super::number("ROADSTEAD_SEED") {
        Some(seed) => (seed, 1),
        None => (0, count * super::soak()),
    }
}

#[test]
fn uploads_survive_node_failures_on_a_directory() {
    let mut fleet = Fleet::start(Store::Filesystem, EntryPoint::Nginx(30));
    let (first, count) = seeds(ON_A_DIRECTORY);
    let closed = run(&mut fleet, first, count);
    check(&mut fleet, &closed);
    every_blob_matches_its_digest(&fleet.root());
    orphaned_data_is_removed(&mut fleet);
    check(&mut fleet, &closed);
}

#[test]
fn uploads_survive_node_failures_in_a_bucket() {
    let mut fleet = Fleet::start(Store::Bucket, EntryPoint::Nginx(30));
    let (first, count) = seeds(IN_A_BUCKET);
    let closed = run(&mut fleet, first, count);
    check(&mut fleet, &closed);
}

/// Every blob ever published matches its digest, whether its client got the response or not.
fn every_blob_matches_its_digest(root: &Path) {
    let blobs = root.join("docker/registry/v2/blobs/sha256");
    let names = |dir: &Path| -> Vec<PathBuf> {
        let entries = std::fs::read_dir(dir).expect("a directory");
        entries
            .map(|entry| entry.expect("an entry").path())
            .collect()
    };
    let mut seen = 0;
    for blob in names(&blobs).iter().flat_map(|prefix| names(prefix)) {
        let bytes = std::fs::read(blob.join("data")).expect("the blob's data");
        let digest = super::digest(&bytes).to_string();
        let name = blob.file_name().and_then(|name| name.to_str());
        assert_eq!(digest.strip_prefix("sha256:"), name, "{}", blob.display());
        seen += 1;
    }
    assert!(seen > 0, "there are blobs");
}

/// Orphaned upload data is removed once it is too old to be continued.
fn orphaned_data_is_removed(fleet: &mut Fleet) {
    let own = fleet.root().join("roadstead");
    let left = || -> Vec<PathBuf> {
        ["uploads", "tmp"]
            .iter()
            .flat_map(|name| std::fs::read_dir(own.join(name)).expect("a directory"))
            .map(|entry| entry.expect("an entry").path())
            .collect()
    };

    // Before the files are aged: a kill during a write in the background leaves a new one, which stays for a day.
    for node in &mut fleet.nodes {
        node.kill();
    }
    super::report(&format!("{} files of killed nodes are left", left().len()));
    for path in left() {
        let file = std::fs::File::open(&path).expect("a file or a directory");
        file.set_modified(SystemTime::UNIX_EPOCH).expect("a time");
    }

    // One node removes the files of all.
    for n in 0..NODES {
        fleet.purges_often(n);
        fleet.nodes[n].start();
    }
    // Uploads acknowledged by a node that was killed before it recorded their end.
    let open = || fleet.status()?["group"]["open_uploads"].as_u64();
    wait_until("no upload is left open", DEADLINE, || open() == Some(0));

    let gone = poll(DEADLINE, || left().is_empty().then_some(()));
    assert!(gone.is_some(), "orphaned files stay: {:?}", left());
}
