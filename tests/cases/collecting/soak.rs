//! Soak test: sixteen clients on three nodes during continuous collections, while nodes, the coordinator and the
//! metadata leader are killed and paused in an order chosen by a seed.
//!
//! The clients record each response and its time. It is an error if the registry refuses content that it confirmed
//! within the window, or does not serve acknowledged content. `ROADSTEAD_SOAK=70` sends more than 100,000 requests.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use roadstead_tests::wait_until;
use rustix::process::Signal;

use super::{BlobStore, check_and_empty_cluster, coordinator, node, overs, runs, urls};
use crate::cluster::nodes::Cluster;
use crate::collecting::writers::{Counts, Shared, Writers};
use crate::failures::rng::Rng;
use crate::failures::soak;
use crate::metadata::group::Group;

const CLIENTS: u64 = 16;

/// Requests in total, multiplied by `ROADSTEAD_SOAK`; and requests between two failures.
const REQUESTS: usize = 1500;
const BETWEEN: usize = 300;

const WINDOW: Duration = Duration::from_secs(5);

/// The clients' own deadline.
const DEADLINE: Duration = Duration::from_mins(10);
const GC: &str = "gc: {interval: 1s, grace: 1s, window: 5s, untagged: true}\n";
const SEED: u64 = 20_261;

const MEMBERS: [u64; 3] = [1, 2, 3];

#[derive(Debug, Default)]
struct FailureCounts {
    /// Runs that killed processes had finished.
    runs: usize,
    killed: usize,
    paused: usize,
    leaders_killed: usize,
    leaders_paused: usize,
}

#[test]
fn sixteen_clients_lose_nothing_while_processes_fail_in_turn() {
    soak_with(GC);
}

#[test]
#[ignore = "takes minutes"]
fn sixteen_clients_lose_nothing_to_immediate_collections_with_default_settings() {
    soak_with("");
}

/// Repeats `garbage-collect --now` until the sender is dropped. A command may fail with its leader.
fn keep_collecting(config: PathBuf) -> (mpsc::Sender<()>, JoinHandle<()>) {
    let (stop, stopped) = mpsc::channel();
    let operator = thread::spawn(move || {
        while stopped.recv_timeout(WINDOW) == Err(mpsc::RecvTimeoutError::Timeout) {
            super::requested::collect(&config, &["--now", "--no-wait", "-m"]).output();
        }
    });
    (stop, operator)
}

fn soak_with(gc: &str) {
    let mut group = Group::new(MEMBERS);
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    let root = cluster.root();
    // The nodes' caches must follow the collections.
    cluster.store_in(format!(
        "  cache:\n    blobdescriptor: inmemory\n  filesystem:\n    rootdirectory: {}\n  delete:\n    enabled: true\n",
        root.display()
    ));
    for _ in 0..3 {
        cluster.add_with(&node(gc), None);
    }
    let writers = Writers::start(&urls(&cluster), CLIENTS, WINDOW, SEED);
    let (stop, operator) = keep_collecting(cluster.node_with(&node(gc), None));
    let shared = std::sync::Arc::clone(&writers.shared);
    let goal = REQUESTS * usize::try_from(soak()).expect("a number");
    let (mut rng, mut toll) = (Rng::new(SEED), FailureCounts::default());
    // Each failure at least once, in any order.
    for turn in 0.. {
        if turn >= 4 && (shared.operations() >= goal || !shared.has_no_violation()) {
            break;
        }
        progresses(&cluster, &shared);
        let n = if rng.below(2) == 0 {
            coordinator(&cluster)
        } else {
            usize::try_from(rng.below(3)).expect("a node")
        };
        let failure = if turn < 4 { turn } else { rng.below(4) };
        match failure {
            0 => kill(&mut cluster, n, gc, &shared, &mut toll),
            1 => pause(&mut cluster, n, &shared, &mut toll),
            2 => kill_leader(&mut cluster, &mut toll),
            _ => pause_leader(&mut cluster, &mut toll),
        }
    }
    progresses(&cluster, &shared);
    let collected = toll.runs + runs(&cluster);
    let kept = writers.stop();
    report(shared.counts(), &toll, kept.len(), collected);
    drop(stop);
    operator.join().expect("the commands end");
    // With default settings, the layers of interrupted pushes stay for minutes.
    for n in (0..3).filter(|_| gc != GC) {
        cluster.kill(n);
        cluster.restart_with(n, &node(GC));
    }
    check_and_empty_cluster(&cluster, &kept, BlobStore::Directory(&root));
}

/// Waits until requests and collection runs have finished.
fn progresses(cluster: &Cluster, shared: &Shared) {
    let (asked, collected) = (shared.operations() + BETWEEN, runs(cluster));
    wait_until("requests are answered, and runs end", DEADLINE, || {
        (shared.operations() >= asked && runs(cluster) > collected) || !shared.has_no_violation()
    });
}

fn kill(cluster: &mut Cluster, n: usize, gc: &str, shared: &Shared, toll: &mut FailureCounts) {
    toll.runs += overs(&cluster.node(n).log());
    cluster.kill(n);
    let asked = shared.operations() + BETWEEN;
    wait_until("the other nodes answer", DEADLINE, || {
        shared.operations() >= asked || !shared.has_no_violation()
    });
    cluster.restart_with(n, &node(gc));
    shared.serve_at(&urls(cluster));
    wait_until("all nodes are members", DEADLINE, || {
        cluster.nodes().len() == 3
    });
    toll.killed += 1;
}

/// Paused beyond its lease, and across a run of the other nodes.
fn pause(cluster: &mut Cluster, n: usize, shared: &Shared, toll: &mut FailureCounts) {
    shared.set_paused(Some(n));
    cluster.signal(n, Signal::STOP);
    let before = runs(cluster);
    wait_until(
        "the other nodes have collected without the paused one",
        DEADLINE,
        || runs(cluster) > before || !shared.has_no_violation(),
    );
    cluster.signal(n, Signal::CONT);
    shared.set_paused(None);
    toll.paused += 1;
}

fn kill_leader(cluster: &mut Cluster, toll: &mut FailureCounts) {
    let group = cluster.group();
    let leader = group.leader(1, None);
    group.kill(leader);
    let asking = MEMBERS.into_iter().find(|id| *id != leader);
    group.leader(asking.expect("another"), Some(leader));
    group.start(leader, &[]);
    toll.leaders_killed += 1;
}

fn pause_leader(cluster: &mut Cluster, toll: &mut FailureCounts) {
    let group = cluster.group();
    let leader = group.leader(1, None);
    let signal = |group: &mut Group, signal| {
        let process = group.running.get_mut(&leader);
        process.expect("the process runs").signal(signal);
    };
    signal(group, Signal::STOP);
    let asking = MEMBERS.into_iter().find(|id| *id != leader);
    group.leader(asking.expect("another"), Some(leader));
    signal(group, Signal::CONT);
    toll.leaders_paused += 1;
}

fn report(counts: &Counts, toll: &FailureCounts, kept: usize, runs: usize) {
    let of = |count: &AtomicUsize| count.load(Ordering::Relaxed);
    eprintln!(
        "{} requests answered, {} asked again; {} pushed, {} mounted, {} found, {} tagged again, {} deleted, {} refused after \
         the window; {kept} kept; {runs} runs; {toll:?}",
        of(&counts.operations),
        of(&counts.again),
        of(&counts.pushed),
        of(&counts.mounted),
        of(&counts.found),
        of(&counts.retagged),
        of(&counts.deleted),
        of(&counts.late),
    );
}
