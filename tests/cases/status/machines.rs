//! A cluster of machines is judged against its list, and each machine is one process.

use std::collections::HashSet;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Client, Image, Machines, scratch, wait_until};

use super::{wait_for_problem, wait_for_status, wait_until_well};
use crate::cluster::nodes::DEADLINE;

fn set(machines: &mut Machines, machine: usize, name: &str, value: &str) {
    machines.variables[machine].push((name.to_owned(), value.to_owned()));
}

#[test]
fn the_status_begins_with_what_clients_get_while_machines_fail() {
    let mut machines = Machines::start(3, "");
    let config = machines.config();
    wait_until_well(&config);

    machines.process(1).kill();
    let lost = machines.entries[1].clone();
    let summary = format!("{lost} is down. Pulls and pushes work. One more failure stops pushes.");
    let status = wait_for_problem(&config, &[&summary, &format!("{lost} down")]);
    assert!(status.starts_with(&summary), "{status}");
    assert_eq!(status.matches("problem:").count(), 1, "{status}");

    machines.process(2).kill();
    wait_for_problem(
        &config,
        &[
            "are down",
            "Pulls work",
            "Pushes fail.",
            "no quorum",
            "cluster recover",
        ],
    );

    machines.process(0).kill();
    wait_for_problem(&config, &["No process"]);

    machines.run(0..3);
    wait_until_well(&config);
}

#[test]
fn the_status_lists_each_machine_once() {
    let machines = Machines::start(3, "");

    let status = wait_for_status(&machines.config(), 0, &["All is well."]);

    for entry in &machines.entries {
        let rows = status.split(' ').filter(|word| word == entry);
        assert_eq!(rows.count(), 1, "{status}");
    }
    assert!(!status.contains("KIND"), "{status}");
}

#[test]
fn a_machine_that_is_refused_shows_its_reason() {
    let mut machines = Machines::start(3, "");
    let config = machines.config();
    machines
        .client(0)
        .repository("app")
        .push("v1", &Image::new(1).build());

    let unmounted = scratch();
    machines.stop(2);
    set(
        &mut machines,
        2,
        "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY",
        unmounted.path().to_str().unwrap(),
    );
    machines.spawn(2);

    let refusal = format!("Machine {} cannot start: ", machines.entries[2]);
    wait_until(&refusal, DEADLINE, || {
        // As its service manager does.
        if machines.process(2).ended().is_some() {
            machines.spawn(2);
        }
        machines.command(&["cluster", "status"]).fails();
        machines
            .command(&["status"])
            .fails()
            .text()
            .contains(&refusal)
    });

    machines.variables[2].clear();
    machines.run([2]);
    wait_until_well(&config);
}

#[test]
fn a_listed_machine_that_does_not_vote_is_a_problem_until_it_is_added() {
    let mut machines = Machines::new(3, "");
    let config = machines.config();
    machines.list([0]);
    machines.run([0]);

    machines.list(0..3);
    machines.run(1..3);
    wait_for_problem(
        &config,
        &["Pulls and pushes work.", "does not vote", "cluster apply"],
    );
    machines.command(&["cluster", "status"]).fails();

    machines.command(&["cluster", "apply"]).ok();
    wait_for_problem(&config, &["not in force: `cluster.machines`"]);

    machines.stop(0);
    machines.run([0]);
    wait_until_well(&config);
}

#[test]
fn a_machine_has_one_debug_port_one_name_and_a_quiet_log() {
    let mut machines = Machines::new(1, "");
    let debug = unused_address().to_string();
    set(&mut machines, 0, "REGISTRY_HTTP_DEBUG_ADDR", &debug);
    set(
        &mut machines,
        0,
        "REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED",
        "true",
    );
    machines.run([0]);

    let log = machines.process(0).log();
    let (before_ready, _) = log.split_once("listening on").expect("a start");
    assert!(before_ready.contains("debug server listening"), "{log}");

    let debug = Client::new(&format!("http://{debug}"));
    let is_up = |line: &str| line.starts_with("roadstead_gateway_node_up{") && line.ends_with(" 1");
    wait_until("the machine has checked itself", DEADLINE, || {
        debug.get("/metrics").text().lines().any(is_up)
    });

    let metrics = debug.get("/metrics").text();
    for sample in [
        "roadstead_raft_role{role=\"leader\"} 1",
        "roadstead_cluster_nodes 1",
    ] {
        assert!(metrics.contains(sample), "{metrics}\nlacks {sample}");
    }
    let mut seen = HashSet::new();
    for line in metrics.lines() {
        assert!(
            seen.insert(line.rsplit_once(' ').unwrap().0),
            "twice: {line}"
        );
    }

    for (name, undo, status) in [
        (machines.entries[0].as_str(), &[][..], 503),
        ("127.0.0.1", &["--undo"], 200),
    ] {
        machines
            .command(&["cluster", "drain", name])
            .args(undo)
            .ok();
        wait_until(name, DEADLINE, || {
            machines.client(0).get("/readyz").status == status
        });
    }

    machines.stop(0);
    let log = machines.process(0).log();
    assert!(
        log.contains("GET /readyz") && !log.contains("GET /v2/ "),
        "{log}"
    );
}

/// Nothing listens at the listed addresses, as behind NAT without a hairpin.
#[test]
fn a_machine_reaches_its_own_roles_without_their_listed_addresses() {
    let mut machines = Machines::new(1, "");
    set(
        &mut machines,
        0,
        "REGISTRY_METADATA_ADDR",
        &unused_address().to_string(),
    );
    set(
        &mut machines,
        0,
        "REGISTRY_CLUSTER_ADVERTISE",
        &unused_address().to_string(),
    );
    machines.run([0]);

    let client = machines.client(0);
    client.repository("app").push("v1", &Image::new(1).build());
    wait_until("the machine finds its node", DEADLINE, || {
        let page = client.get("/ui/-/status").text();
        page.contains("All is well.") && page.contains(">1 of 1<")
    });
}

#[test]
fn one_read_only_machine_is_a_problem_but_stops_no_rolling_restart() {
    let mut machines = Machines::start(3, "");
    machines.stop(2);
    set(
        &mut machines,
        2,
        "REGISTRY_STORAGE_MAINTENANCE_READONLY",
        "{enabled: true}",
    );
    machines.run([2]);

    let named = format!("Machine {} is read-only", machines.entries[2]);
    wait_for_problem(&machines.config(), &[&named]);
    wait_until("the cluster is complete", DEADLINE, || {
        machines
            .command(&["cluster", "status"])
            .output()
            .status
            .success()
    });
}
