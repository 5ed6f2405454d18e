//! Background work costs no more with more nodes. `tests/simulation/run --costs` counts it for larger clusters.

pub(super) mod garbage;
mod repositories;

use std::time::Duration;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{
    Content, Family, FaultProxy, Image, Machines, Seaweed, TcpProxy, free_port, seaweed, wait_until,
};
use tokio::time::Instant;

use super::nodes::Cluster;

const HTTP: &str = "http: {addr: '127.0.0.1:0'}\n";

/// A compaction waits for a minute, and a lease and an unused gateway for less.
const DEADLINE: Duration = Duration::from_mins(4);

/// Longer than several rounds of health checks.
const QUIET: Duration = Duration::from_secs(8);

fn compacts_once(nodes: usize) {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "compacted"));
    for _ in 0..nodes {
        cluster.add_with(HTTP, None);
    }

    proxy.seen();
    for number in 0..60 {
        let repository = cluster
            .node(number % nodes)
            .repository(&format!("r{number}"));
        repository.push("v1", &Content::index(Family::Oci, &[]));
    }
    wait_until("the history is compacted", DEADLINE, || {
        seaweed
            .keys("compacted/roadstead/replication/notes/")
            .is_empty()
    });

    let mut requests = proxy.seen();
    requests.retain(|request| {
        ["notes", "journal", "?delete"]
            .iter()
            .any(|word| request.contains(word))
    });
    println!(
        "the history of 60 pushes at {nodes} nodes: {} requests",
        requests.len()
    );
    assert!(
        (120..=400).contains(&requests.len()),
        "{} requests",
        requests.len()
    );
    assert_eq!(seaweed.keys("compacted/roadstead/journal/").len(), 60);
}

#[test]
fn three_nodes_compact_their_history_once() {
    compacts_once(3);
}

#[test]
fn ten_nodes_compact_their_history_once() {
    compacts_once(10);
}

#[test]
fn nodes_stop_checking_each_other_after_each_outage() {
    let mut cluster = Cluster::start(1);
    let address = unused_address();
    let link = TcpProxy::new(address.ip(), address);
    cluster.variables = vec![(
        "REGISTRY_CLUSTER_ADVERTISE".to_owned(),
        link.addr().to_string(),
    )];
    cluster.add_with(&format!("http: {{addr: '{address}'}}\n"), None);

    for _outage in 0..2 {
        let mut sent = link.sent();
        cluster.stop_metadata();
        wait_until("the first node checks the second", DEADLINE, || {
            link.sent() > sent
        });

        cluster.start_metadata();
        let mut last_check = Instant::now();
        wait_until("the checks end", DEADLINE, || {
            if std::mem::replace(&mut sent, link.sent()) != sent {
                last_check = Instant::now();
            }
            last_check.elapsed() > QUIET
        });
    }
}

#[test]
fn a_machine_is_checked_by_only_a_few_others_in_each_round() {
    let mut machines = Machines::new(14, "");
    let address = machines.addr(13);
    let link = TcpProxy::new(address.ip(), address);
    machines.variables[13] = vec![(
        "REGISTRY_CLUSTER_ADVERTISE".to_owned(),
        link.addr().to_string(),
    )];
    machines.run(0..14);

    // The first checks follow each other more quickly.
    wait_until("the checks have begun", DEADLINE, || {
        link.connections() >= 100
    });
    let before = link.connections();
    let began = Instant::now();
    wait_until("the checks go on", DEADLINE, || {
        link.connections() >= before + 200
    });

    // A round takes two seconds, and a check two connections. A busy machine only lowers this rate.
    let checks_in_a_round = 200.0 / began.elapsed().as_secs_f64();
    assert!(checks_in_a_round < 9.0, "{checks_in_a_round:.1} checks");
}

/// It checks only a sample of them in each round.
#[test]
fn a_node_without_a_lease_finds_the_last_of_many_others() {
    let mut cluster = Cluster::start(9);
    let nowhere = format!("[127.0.0.1:{}]", free_port());
    cluster.variables = vec![("REGISTRY_CLUSTER_METADATA".to_owned(), nowhere)];
    let client = cluster.add_cold(HTTP).client();

    for killed in [0, 8] {
        (0..killed).for_each(|node| cluster.kill(node));
        wait_until("the node relays", DEADLINE, || {
            client.post("/v2/app/blobs/uploads/").status == 202
        });
    }

    let image = Image::new(1).build();
    client.repository("app").push("v1", &image);
    cluster
        .node(8)
        .repository("app")
        .assert_serves("v1", &image);
}
