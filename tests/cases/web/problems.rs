//! Refused writes and waiting safeguards reach an operator.

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::image::noise;
use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, FaultProxy, Image, Options, ProxyFault, Registry, Repository, Seaweed, seaweed,
    wait_until,
};

use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::durability::disk::Disk;

const STATUS: &str = "/ui/-/status";

fn with_metrics(options: Options) -> (Registry, Client) {
    let addr = unused_address().to_string();
    let options = options
        .env("REGISTRY_HTTP_DEBUG_ADDR", &addr)
        .env("REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED", "true");
    (
        Registry::roadstead(options),
        Client::new(&format!("http://{addr}")),
    )
}

fn shows(client: &Client, path: &str, text: &str) {
    wait_until(text, DEADLINE, || client.get(path).text().contains(text));
}

fn push(repository: &Repository, bytes: &[u8], status: u16) {
    repository
        .push_blob(bytes, &Digest::of(Algorithm::Sha256, bytes))
        .expect_status(status);
}

#[test]
fn a_refused_write_shows_with_its_cause_until_a_push_succeeds_or_space_is_free() {
    let disk = Disk::mount();
    let (registry, debug) = with_metrics(Options::default().root(disk.root()));
    let (client, repository) = (registry.client(), registry.repository("app"));
    repository.push("v1", &Image::new(1).build());
    for (cause, bytes) in [("full", noise(1, 3_000_000)), ("read-only", noise(2, 100))] {
        if cause == "full" {
            disk.power().fill_after(0);
        } else {
            disk.power().set_read_only(true);
        }
        push(&repository, &bytes, 503);
        assert_eq!(
            client.get("/readyz").expect_status(200).json()["cause"],
            cause
        );
        shows(&client, STATUS, "refuses writes");
        shows(&client, STATUS, &format!("storage is {cause}"));
        shows(
            &debug,
            "/metrics",
            &format!("refusal{{cause=\"{cause}\"}} 1"),
        );
        shows(&debug, "/metrics", "\nroadstead_storage_refuses_pushes 1");
        disk.power().set_capacity(None);
        disk.power().set_read_only(false);
        push(&repository, &bytes, 201);
        shows(&client, STATUS, "All is well");
        shows(&debug, "/metrics", "\nroadstead_storage_refuses_pushes 0");
    }
    shows(&debug, "/metrics", "roadstead_storage_free_inodes{");

    // Less than the disk holds, so it stays full when the server removes a temporary file.
    disk.power().set_capacity(Some(1 << 20));
    shows(&client, STATUS, "little free space");
    shows(&client, STATUS, "Pulls work");
    shows(&client, STATUS, "Pushes fail");
    push(&repository, &noise(3, 3_000_000), 503);
    shows(&debug, "/metrics", "\nroadstead_storage_refuses_pushes 1");
    wait_until("the free space is measured", DEADLINE, || {
        let metrics = debug.get("/metrics").text();
        let mut free = metrics
            .lines()
            .filter(|it| it.starts_with("roadstead_storage_free_bytes"));
        free.any(|it| it.ends_with(" 0"))
    });
    disk.power().set_capacity(None);
    shows(&client, STATUS, "All is well");
}

#[test]
fn each_node_shows_that_the_bucket_refuses_writes() {
    let seaweed = Seaweed::start();
    let (proxy, mut cluster) = (FaultProxy::to(seaweed.addr()), Cluster::start(0));
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "refusing"));
    cluster.add();
    cluster.add();
    let repository = cluster.node(0).repository("app");
    repository.push("v1", &Image::new(1).build());
    proxy.set(ProxyFault::Denied("PUT", ""));
    push(&repository, b"refused", 503);
    let ready = cluster.node(0).client().get("/readyz").json();
    assert_eq!(ready["cause"], "permission denied");
    shows(
        &cluster.node(1).client(),
        STATUS,
        "The storage refuses writes",
    );
}

#[test]
fn a_refused_record_shows_until_it_is_written() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "refusing-records");
    let (registry, debug) = with_metrics(Options::default().storage(storage));
    let client = registry.client();
    proxy.set(ProxyFault::Denied("PUT", "/replication/notes/"));
    registry
        .repository("app")
        .push("v1", &Image::new(1).build());
    shows(&client, "/readyz", "permission denied");
    shows(&client, STATUS, "The storage refuses writes");
    shows(&debug, "/metrics", "\nroadstead_storage_refuses_pushes 1");
    proxy.set(ProxyFault::None);
    shows(&debug, "/metrics", "\nroadstead_storage_refuses_pushes 0");
}

#[test]
fn a_waiting_retention_shows_after_a_restart_and_until_it_is_confirmed() {
    let rules = "retention: {interval: 1s, rules: [{repositories: [app], tags: ['x*'], keep: {newest: 1}}]}";
    let mut first = Registry::roadstead(Options::default());
    let (repository, old) = (first.repository("app"), Image::new(1).build());
    repository.push("x", &old);
    for number in 0..101 {
        let (client, path) = (first.client(), format!("/v2/app/manifests/x{number}"));
        let call = client
            .call("PUT", &path)
            .header("content-type", &old.root().media_type);
        call.body(old.root().bytes.as_slice())
            .send()
            .expect_status(201);
    }
    repository.push("xz", &Image::new(2).build());
    first.stop();
    let start =
        |rules: &str| Registry::roadstead(Options::default().root(first.root()).yaml(rules));
    let (mut registry, waits) = (start(rules), "Retention waits");
    shows(&registry.client(), STATUS, waits);
    registry.stop();
    let registry = start(&rules.replace("1s", "24h"));
    assert!(registry.client().get(STATUS).text().contains(waits));
    command()
        .args(["retention", "run", "--config"])
        .arg(registry.config())
        .ok();
    shows(&registry.client(), STATUS, "All is well");
}

#[test]
fn a_collection_that_refuses_and_a_tight_quota_show() {
    let keys = "gc: {interval: 1s}\nquotas: [{prefix: app, limit: 1MB}]";
    let (registry, debug) = with_metrics(Options::default().yaml(keys));
    let image = Image::new(1).layers(1).layer_size(950_000).build();
    registry.repository("app").push("v1", &image);
    let lists = registry.root().join("roadstead/retention/removed");
    std::fs::create_dir_all(&lists).expect("a directory");
    std::fs::write(lists.join("1-a"), "unreadable").expect("a list");
    shows(&registry.client(), STATUS, "% of its quota");
    shows(&registry.client(), STATUS, "garbage collection failed");
    shows(
        &debug,
        "/metrics",
        "problems{kind=\"garbage collection\"} 1",
    );
}
