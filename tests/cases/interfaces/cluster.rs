//! The commands of a cluster.

use roadstead_tests::{Image, Machines};
use serde_json::{Value, json};

use super::shell::{Shell, compare_with_releases};
use crate::cluster::nodes::Cluster;
use crate::metadata::group::Group;

fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Gateways and the nodes' clocks appear some seconds after the start.
fn wait_until_healthy(shell: &Shell, node_count: usize, gateway_count: usize) {
    shell.wait_for("cluster status", |status| {
        let nodes = items(&status["nodes"]).iter();
        let with_clock = nodes.filter(|node| node["clock_offset_seconds"].is_number());
        with_clock.count() == node_count
            && items(&status["gateways"]).len() == gateway_count
            && status["problems"] == json!([])
    });
    shell.wait_for("status", |status| {
        let gateways = items(&status["parts"])
            .iter()
            .filter(|part| part["kind"] == "gateway");
        gateways.count() == gateway_count && status["problems"] == json!([])
    });
}

#[test]
fn commands_for_a_cluster_keep_their_results() {
    compare_with_releases("cluster", |shell| {
        let mut machines = Machines::start(3, "");
        shell.use_config(&machines.config());

        shell.situation("healthy");
        wait_until_healthy(shell, 3, 3);
        machines
            .client(0)
            .repository("team/app")
            .push("v1", &Image::new(1).build());
        shell.observe("status");
        shell.observe("cluster status");
        shell.run("usage");
        shell.run("garbage-collect --dry-run");
        shell.run("cluster apply");
        shell.run("cluster rotate-secret");
        shell.run("cluster allow-auth token");
        shell.run("cluster recover");

        let status = shell.query("cluster status");
        shell.set("NODE", status["nodes"][0]["addr"].as_str().unwrap());
        shell.run("cluster drain $NODE");
        shell.run("cluster drain --undo $NODE");

        shell.situation("all machines are stopped");
        for machine in 0..3 {
            machines.process(machine).kill();
        }
        shell.observe("cluster status");
    });
}

#[test]
fn commands_for_separate_roles_keep_their_results() {
    compare_with_releases("roles", |shell| {
        let mut group = Group::new(1..=3);
        let all_members = group.peers.clone();
        group.peers.retain(|id, _| *id == 1);
        group.start_all();
        let mut cluster = Cluster::around(group, 1);
        shell.use_config(&cluster.node_with("", None));

        shell.situation("one member and one node");
        wait_until_healthy(shell, 1, 0);
        shell.observe("cluster status");

        shell.situation("further members have started");
        cluster.group().peers = all_members;
        for id in [2, 3] {
            cluster.group().start(id, &[]);
            shell.set("ADDRESS", &cluster.group().peers[&id]);
            shell.run(&format!("cluster add {id} $ADDRESS"));
        }

        shell.situation("a member is down");
        cluster.group().kill(3);
        shell.observe("cluster status");
        shell.run("cluster remove 3");
    });
}
