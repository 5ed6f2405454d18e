//! Loss of the bucket: requests wait, or get a retryable error. And loss of nodes that write to it.

use std::time::Duration;

use roadstead_tests::wait_until;
use rustix::process::Signal;
use tokio::time::Instant;

use super::drill::{Cost, Drill};
use super::fleet::{DEADLINE, EntryPoint, Store};
use super::nodes::{everything_killed, node_killed, node_paused};
use super::session::pause;

/// Longer than a node waits for the store, so that the node itself reports the loss.
const FRONT: EntryPoint = EntryPoint::Nginx(60);

/// Shorter than the timeout of a request to the store.
const A_MOMENT: Duration = Duration::from_secs(3);

#[test]
fn a_lost_store_is_reported_to_clients() {
    let mut drill = Drill::start(Store::Bucket, FRONT, 4);
    for _ in 0..super::soak() {
        node_cut_off(&mut drill);
        drill.fault("the store paused for a moment", Cost::Latency, |drill| {
            store(drill).signal(Signal::STOP);
            pause(A_MOMENT);
            store(drill).signal(Signal::CONT);
        });
        drill.fault("the store killed", Cost::All, |drill| {
            let since = Instant::now();
            store(drill).kill();
            drill.refuses_pushes(since);
            let seaweed = drill.fleet.seaweed.as_mut();
            seaweed.expect("the cluster uses a bucket").restart();
        });
        drill.fault(
            "everything killed, the store too",
            Cost::All,
            everything_killed,
        );
    }
    drill.check();
}

fn node_cut_off(drill: &mut Drill) {
    drill.fault("a node cut off from the store", Cost::Refusals, |drill| {
        drill.fleet.store_proxies[1].cut();
        wait_until("the node is degraded", DEADLINE, || {
            let ready = drill.fleet.node(1).get("/readyz");
            ready.header("roadstead-degraded").is_some()
        });
        drill.assert_progress("a node lost the store");
        drill.fleet.store_proxies[1].heal();
    });
}

#[test]
#[ignore = "a long run: tests/README.md"]
fn a_cluster_on_azure_survives_its_failures() {
    survives_in_cloud(Store::Azure);
}

#[test]
#[ignore = "a long run: tests/README.md"]
fn a_cluster_on_google_survives_its_failures() {
    survives_in_cloud(Store::Google);
}

/// The emulator itself stays up, since it has its objects in memory.
fn survives_in_cloud(store: Store) {
    let mut drill = Drill::start(store, EntryPoint::Nginx(10), 4);
    for _ in 0..super::soak() {
        node_killed(&mut drill, Cost::Connections);
        node_paused(&mut drill, Cost::All);
        drill.fault("everything killed", Cost::All, everything_killed);
    }
    drill.check();
    let mut drill = Drill::start(store, FRONT, 4);
    node_cut_off(&mut drill);
    drill.check();
}

fn store(drill: &mut Drill) -> &mut roadstead_tests::process::Process {
    let seaweed = drill.fleet.seaweed.as_mut();
    seaweed.expect("the cluster uses a bucket").process()
}
