//! Ordinary states that are no problem, or a smaller one than they may seem.

use std::fs;
use std::process::Command;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::image::noise;
use roadstead_tests::process::Process;
use roadstead_tests::registry::{announced, command, program};
use roadstead_tests::{
    FaultProxy, Image, Options, ProxyFault, Registry, Seaweed, scratch, seaweed, wait_until,
};
use rustix::process::Signal;

use super::{wait_for_problem, wait_for_status, wait_until_only_pulls_work, wait_until_well};
use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::collecting::full::push;

const READ_ONLY: &str = "  maintenance: {readonly: {enabled: true}}\n";
const SERVES_PULLS: &[&str] = &["All is well.", "Pulls work", "read-only"];

#[test]
fn only_a_refused_layer_that_could_fit_into_its_quota_is_a_problem() {
    let registry =
        Registry::roadstead(Options::default().yaml("quotas: [{prefix: team, limit: 100kB}]\n"));
    let push_layer = |seed, size| {
        let layer = noise(seed, size);
        let digest = Digest::of(Algorithm::Sha256, &layer);
        registry.repository("team/app").push_blob(&layer, &digest)
    };

    push_layer(1, 200_000).expect_status(403);
    wait_until_well(&registry.config());

    push_layer(2, 60_000).expect_status(201);
    push_layer(3, 60_000).expect_status(403);
    wait_for_problem(&registry.config(), &["quota", "has refused"]);
}

#[test]
fn pushes_work_while_the_storage_refuses_only_some_nodes() {
    let seaweed = Seaweed::start();
    let proxies = [(); 2].map(|()| FaultProxy::to(seaweed.addr()));
    let mut cluster = Cluster::start(0);
    let mut configs = Vec::new();
    for proxy in &proxies {
        cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "one-refused"));
        cluster.add();
        configs.push(cluster.node_with("", None));
    }
    push(&cluster.node(0).client(), 1..2);

    proxies[1].set(ProxyFault::Unwritable(402, "BillUnpaid"));
    let image = Image::new(2).build();
    let refused = cluster.node(1).client().unrelayed().repository("app");
    refused
        .push_blob(&image.config().bytes, &image.config().digest)
        .expect_status(503);
    wait_for_problem(&configs[0], &["Pulls and pushes work.", "BillUnpaid"]);
    push(&cluster.node(0).client(), 3..4);

    // The other node notices without a push.
    proxies[0].set(ProxyFault::Unwritable(402, "BillUnpaid"));
    wait_until_only_pulls_work(&configs[0], &["BillUnpaid"]);
}

#[test]
fn a_read_only_registry_has_a_status_but_does_not_answer_for_a_stopped_writer() {
    let (seaweed, home) = (Seaweed::start(), scratch());
    let in_directory = format!(
        "  filesystem: {{rootdirectory: {}}}\n",
        home.path().display()
    );
    let in_bucket = seaweed::storage(&seaweed.addr().to_string(), "read-only-status");

    for storage in [in_directory, in_bucket] {
        let mut writer = Registry::roadstead(Options::default().storage(storage.clone()));
        push(&writer.client(), 1..2);
        let mut reader =
            Registry::roadstead(Options::default().storage(format!("{storage}{READ_ONLY}")));
        wait_for_status(&reader.config(), 0, SERVES_PULLS);
        wait_until_well(&writer.config());

        writer.stop();
        wait_for_status(&reader.config(), 0, SERVES_PULLS);
        wait_for_status(&writer.config(), 2, &["no registry serves"]);

        let text = fs::read_to_string(reader.config()).unwrap();
        fs::write(reader.config(), text.replace(READ_ONLY, "")).unwrap();
        reader.process().signal(Signal::HUP);
        wait_for_problem(&reader.config(), &["not in force: `storage.maintenance`"]);

        reader.stop();
        wait_for_status(&reader.config(), 2, &["no registry serves"]);
    }
}

#[test]
fn a_starting_registry_waits_for_a_command_that_has_the_storage() {
    // The command keeps the storage for seconds, while it tries to deliver its event.
    let yaml = format!(
        "notifications: {{endpoints: [{{name: down, url: 'http://{}'}}]}}\n",
        unused_address()
    );
    let mut registry = Registry::roadstead(Options::default().yaml(&yaml));
    for seed in [1, 2] {
        registry
            .repository("app")
            .push("v1", &Image::new(seed).build());
    }
    registry.kill();

    let logs = scratch();
    let start = |words: &[&str]| {
        let mut command = Command::new(program());
        command
            .env_clear()
            .args(words)
            .arg("--config")
            .arg(registry.config());
        Process::start(command, &logs.path().join(words[0]))
    };
    let link = "docker/registry/v2/repositories/app/_manifests/tags/v1/current/link";
    let tagged = || fs::read(registry.root().join(link)).expect("a tag");
    let before = tagged();
    let mut restoring = start(&["restore", "app:v1"]);
    wait_until("the command has the storage", DEADLINE, || {
        tagged() != before
    });
    restoring.signal(Signal::STOP);

    let mut server = start(&["serve"]);
    server.wait_for_log("the registry names the command", DEADLINE, |log| {
        log.contains("`roadstead restore`").then_some(())
    });

    restoring.signal(Signal::CONT);
    server.wait_for_log("the registry listens", DEADLINE, announced);
}

#[test]
fn an_exported_server_beside_an_exported_storage_or_cluster_is_refused() {
    let home = scratch();
    let server = format!("http://{}", unused_address());
    for (variable, value) in [
        (
            "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY",
            home.path().to_str().unwrap(),
        ),
        ("REGISTRY_STORAGE", "inmemory"),
        ("REGISTRY_CLUSTER_METADATA", "[127.0.0.1:1]"),
    ] {
        for subcommand in ["status", "garbage-collect"] {
            let run = command().arg(subcommand).env("ROADSTEAD_SERVER", &server);
            let printed = run.env(variable, value).fails().printed();
            let refusal = format!("ROADSTEAD_SERVER and {variable}");
            assert!(printed.contains(&refusal), "{printed}");
        }
    }
}
