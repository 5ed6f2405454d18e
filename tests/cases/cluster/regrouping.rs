//! Changes of the list of machines, and the recovery from the loss of the metadata service.

use std::os::unix::net::UnixDatagram;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::registry::built;
use roadstead_tests::{
    Client, Image, Machines, Run, Seaweed, free_port, scratch, shorten_protocol_times, wait_for,
    wait_until,
};
use rustix::process::Signal;

use super::nodes::{Cluster, DEADLINE};
use crate::metadata::group::Group;

/// Waits until exactly these machines vote, and returns their ids.
fn voters(machines: &Machines, expected: &[usize]) -> Vec<u64> {
    wait_for("the listed machines vote", DEADLINE, || {
        let status = machines.command(&["cluster", "status", "--json"]).output();
        let status = status.json();
        let members = status["group"]["members"].as_array()?;
        let ids = expected.iter().map(|n| {
            let is_at = |it: &&serde_json::Value| it["addr"] == *machines.entries[*n];
            let member = members.iter().find(is_at)?;
            let asked = status["asked"].as_array()?.iter().find(is_at)?;
            let votes = member["role"] != "learner" && asked["id"] == member["id"];
            member["id"].as_u64().filter(|_| votes)
        });
        let is_whole = status["quorum"] == true && members.len() == expected.len();
        ids.collect::<Option<_>>().filter(|_| is_whole)
    })
}

fn logs(machines: &mut Machines, n: usize, words: &str) {
    let is_logged = |log: &str| log.contains(words).then_some(());
    machines.process(n).wait_for_log(words, DEADLINE, is_logged);
}

pub(super) fn takes_pushes(client: &Client) {
    let repository = client.repository("after");
    wait_until("the node takes pushes", DEADLINE, || {
        client.post(&repository.path("blobs/uploads/")).status == 202
    });
    let digest = Digest::of(Algorithm::Sha256, b"after");
    repository.push_blob(b"after", &digest).expect_status(201);
}

fn lose_disk(machines: &mut Machines, n: usize) {
    machines.process(n).kill();
    std::fs::remove_dir_all(machines.dir(n)).expect("a directory");
}

#[test]
fn machines_are_added_reordered_renumbered_and_replaced_by_their_list() {
    let mut machines = Machines::new(5, "");
    machines.list([0]);
    machines.run([0]);
    let first = voters(&machines, &[0])[0];
    takes_pushes(&machines.client(0));

    // Two empty machines that list no member form no second group.
    machines.list([1, 2]);
    machines.run([1, 2]);
    logs(&mut machines, 1, "the storage belongs to cluster");
    machines.list([2, 1, 0]);
    for n in [1, 2] {
        machines.stop(n);
        machines.run([n]);
    }
    machines.command(&["cluster", "apply"]).ok();
    let ids = voters(&machines, &[0, 1, 2]);
    assert_eq!(ids[0], first);

    // Another order and another address need no command, and keep the ids.
    machines.stop(0);
    machines.entries[0] = format!("127.0.0.1:{}", free_port());
    machines.list([1, 0, 2]);
    machines.run([0]);
    assert_eq!(voters(&machines, &[0, 1, 2]), ids);

    // Neither does a new disk.
    lose_disk(&mut machines, 1);
    machines.run([1]);
    assert_ne!(voters(&machines, &[0, 1, 2])[1], ids[1]);

    // One machine is lost for good, and another retires.
    machines.process(2).kill();
    machines.list([3, 4, 1]);
    machines.run([3, 4]);
    let output = machines.command(&["cluster", "apply"]).ok().text();
    assert_eq!(output.matches("is removed").count(), 2, "{output}");
    machines.stop(0);
    voters(&machines, &[3, 4, 1]);
    takes_pushes(&machines.client(3));
}

#[test]
fn one_command_recovers_machines_that_lost_most_disks() {
    shorten_protocol_times();
    let (seaweed, mut machines) = (Seaweed::start(), Machines::new(3, ""));
    machines.storage = seaweed.storage("recovered");
    machines.list(0..3);
    machines.run(0..3);
    let image = Image::new(1).layers(1).layer_size(100).build();
    takes_pushes(&machines.client(0));
    machines.client(0).repository("kept").push("v1", &image);
    let recover = |machines: &Machines| machines.command(&["cluster", "recover"]);
    let output = recover(&machines).fails().printed();
    assert!(output.contains("is not lost"), "{output}");

    lose_disk(&mut machines, 1);
    lose_disk(&mut machines, 2);
    machines.run([1]);
    let output = recover(&machines).fails().printed();
    assert!(output.contains("may still have its disk"), "{output}");
    machines.run([2]);
    recover(&machines).ok();
    voters(&machines, &[0, 1, 2]);
    wait_until("the survivor serves again", DEADLINE, || {
        machines.process(0).log().matches("listening on").count() > 1
    });
    for n in 0..3 {
        takes_pushes(&machines.client(n));
        let repository = machines.client(n).repository("kept");
        repository.assert_serves("v1", &image);
    }
}

#[test]
fn a_recovery_yields_to_a_forgotten_cluster_and_fences_a_paused_node() {
    shorten_protocol_times();
    let mut cluster = Cluster::start(1);
    let addr = format!("127.0.0.1:{}", free_port());
    cluster.add_with(&format!("http: {{addr: '{addr}'}}\n"), None);
    let image = Image::new(1).layers(1).layer_size(100).build();
    cluster.node(1).repository("kept").push("v1", &image);

    // The operator believes the member lost, and starts an empty one elsewhere.
    let mut empty = Group::new([1]);
    empty.start_all();
    empty.leader(1, None);
    let recover = |cluster: &Cluster| {
        let command = Run::new(built("roadstead")).args(["cluster", "recover", "--config"]);
        command.arg(cluster.node_with("", None)).deadline(DEADLINE)
    };
    std::mem::swap(cluster.group(), &mut empty);
    let output = recover(&cluster).fails().printed();
    assert!(output.contains("still in use"), "{output}");
    std::mem::swap(cluster.group(), &mut empty);
    takes_pushes(&cluster.node(1).client());

    // Now it is lost, and forms a new group at its address.
    cluster.signal(0, Signal::STOP);
    cluster.stop_metadata();
    std::fs::remove_dir_all(cluster.group().dir(1)).expect("a directory");
    cluster.start_metadata();
    recover(&cluster).ok();
    wait_until("the node has started again", DEADLINE, || {
        cluster.node(1).log().matches("listening on").count() > 1
    });
    takes_pushes(&cluster.node(1).client());
    let repository = cluster.node(1).repository("kept");
    repository.assert_serves("v1", &image);
    cluster.signal(0, Signal::CONT);
    let output = cluster.failure(0);
    assert!(output.contains("without further writes"), "{output}");
}

#[test]
fn the_list_of_a_node_removes_no_member() {
    let cluster = Cluster::start(0);
    let apply = Run::new(built("roadstead")).args(["cluster", "apply", "--config"]);
    let output = apply.arg(cluster.node_with("", None)).fails().printed();
    assert!(output.contains("cluster.machines"), "{output}");
}

#[test]
fn a_node_with_a_quorum_removes_the_flag_of_an_interrupted_recovery() {
    let mut cluster = Cluster::start(1);
    cluster.stop(0);
    let flag = cluster.root().join("roadstead/recovery");
    std::fs::write(&flag, "").expect("a flag");
    cluster.restart(0);
    wait_until("the flag is gone", DEADLINE, || !flag.is_file());
    takes_pushes(&cluster.node(0).client());
}

#[test]
fn a_node_under_systemd_exits_after_a_recovery_to_get_its_socket_again() {
    let (mut cluster, home) = (Cluster::start(0), scratch());
    let socket = home.path().join("notify").display().to_string();
    let _systemd = UnixDatagram::bind(&socket).expect("a socket");
    cluster.variables.push(("NOTIFY_SOCKET".to_owned(), socket));
    cluster.add();
    takes_pushes(&cluster.node(0).client());
    cluster.stop_metadata();
    let logs = |words: &str| wait_until(words, DEADLINE, || cluster.node(0).has_logged(words));
    logs("the lease is not renewed");
    let flag = cluster.root().join("roadstead/recovery");
    std::fs::write(&flag, "").expect("a flag");
    logs("giving up the claim");
    std::fs::remove_file(flag).expect("the flag");
    let output = cluster.failure(0);
    assert!(output.contains("systemd"), "{output}");
}
