//! A storage that refuses writes: servers start on it, and status names it before a push does.

use std::path::Path;
use std::process::Command;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::process::Process;
use roadstead_tests::registry::{announced, program};
use roadstead_tests::{
    Client, FaultProxy, Image, Options, ProxyFault, Registry, Run, Seaweed, scratch, seaweed,
    wait_until,
};

use super::{wait_until_only_pulls_work, wait_until_well};
use crate::check::storage::UNPRIVILEGED;
use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::collecting::full::{SmallDisk, push};
use crate::retention::runs::retention;

const HTTP: &str = "http: {addr: '127.0.0.1:0'}\n";

#[track_caller]
fn assert_refuses(config: &Path, cause: &str) {
    wait_until_only_pulls_work(config, &[cause]);
}

fn assert_only_pulls_work(client: &Client) {
    let app = client.repository("app");
    app.assert_serves("v1", &Image::new(1).build());

    let image = Image::new(2).build();
    app.push_blob(&image.config().bytes, &image.config().digest)
        .expect_status(503);
}

fn assert_recovers(config: &Path, client: &Client) {
    wait_until_well(config);
    push(client, 2..3);
}

#[test]
fn a_registry_starts_on_a_read_only_disk_and_recovers() {
    for has_own_files in [true, false] {
        let disk = SmallDisk::with_inodes(1000);
        let mut registry =
            Registry::roadstead(Options::default().root(disk.root()).at(unused_address()));
        push(&registry.client(), 1..2);
        registry.stop();
        if !has_own_files {
            std::fs::remove_dir_all(disk.root().join("roadstead")).expect("a directory");
        }

        disk.remount("ro");
        registry.restart();
        assert_refuses(&registry.config(), "Read-only file system");
        assert_only_pulls_work(&registry.client());

        disk.remount("rw");
        assert_recovers(&registry.config(), &registry.client());
        assert!(
            disk.root()
                .join("roadstead/admin.sock")
                .symlink_metadata()
                .is_ok()
        );
        registry.stop();
    }
}

#[test]
fn a_registry_starts_on_the_files_of_another_user_and_keeps_its_pulls() {
    let rules = "retention: {interval: 0, rules: [{repositories: [app], tags: ['*'], keep: {pulledwithin: 1h}}]}\n";
    let mut first = Registry::roadstead(Options::default().yaml(rules));
    push(&first.client(), 1..2);
    first.stop();

    let config = first.config();
    let tag = first
        .root()
        .join("docker/registry/v2/repositories/app/_manifests/tags/v1/current/link");
    Run::new("touch").args(["-d", "yesterday"]).arg(tag).ok();
    let give_to = |owner| Run::new("chown").args(["-R", owner]).arg(first.root()).ok();
    give_to("4321");

    let logs = scratch();
    let mut command = Command::new("setpriv");
    command
        .args(UNPRIVILEGED)
        .arg(program())
        .arg("serve")
        .arg(&config);
    command
        .env_clear()
        .env("REGISTRY_HTTP_ADDR", unused_address().to_string());
    let mut process = Process::start(command, &logs.path().join("log"));
    let address = process.wait_for_log("the registry listens", DEADLINE, announced);
    let client = Client::new(&format!("http://{address}"));
    assert_only_pulls_work(&client);

    give_to("0");
    wait_until("the registry starts again", DEADLINE, || {
        process.log().matches("listening on").count() == 2
    });
    assert_recovers(&config, &client);
    wait_until("the pull from before the restart counts", DEADLINE, || {
        retention(&config, &["preview"]).contains("rule 1: pulled ")
    });
}

#[test]
fn a_node_starts_on_a_read_only_disk_and_recovers() {
    let disk = SmallDisk::with_inodes(1000);
    let mut cluster = Cluster::start(0);
    cluster.add_with(HTTP, Some(&disk.root()));
    push(&cluster.node(0).client(), 1..2);
    cluster.stop(0);

    disk.remount("ro");
    cluster.add_with(HTTP, Some(&disk.root()));
    let config = cluster.node_with(HTTP, Some(&disk.root()));
    assert_refuses(&config, "Read-only file system");
    assert_only_pulls_work(&cluster.node(1).client());

    disk.remount("rw");
    wait_until(
        "the node has an epoch that the directory knows",
        DEADLINE,
        || {
            cluster
                .nodes()
                .iter()
                .any(|node| node["lease"].as_u64() > Some(2))
        },
    );
    assert_recovers(&config, &cluster.node(1).client());
}

#[test]
fn an_idle_registry_and_an_idle_cluster_name_a_bucket_that_refuses_writes() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = |root| seaweed::storage(&proxy.addr().to_string(), root);
    let mut registry = Registry::roadstead(Options::default().storage(storage("single")));
    let mut cluster = Cluster::start(0);
    cluster.store_in(storage("nodes"));
    cluster.add_with(HTTP, None);
    push(&registry.client(), 1..2);
    push(&cluster.node(0).client(), 1..2);
    let configs = [registry.config(), cluster.node_with(HTTP, None)];

    proxy.set(ProxyFault::Unwritable(402, "BillUnpaid"));
    for config in &configs {
        assert_refuses(config, "BillUnpaid");
    }

    registry.stop();
    registry.restart();
    cluster.stop(0);
    cluster.restart_with(0, HTTP);
    let clients = [registry.client(), cluster.node(0).client()];
    clients.iter().for_each(assert_only_pulls_work);

    proxy.set(ProxyFault::None);
    for (config, client) in configs.iter().zip(&clients) {
        assert_recovers(config, client);
    }
}
