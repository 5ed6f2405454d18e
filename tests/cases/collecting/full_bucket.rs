//! A bucket at its quota refuses every record, and still loses no image that is in use.

use std::fs;
use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, FaultProxy, Image, Options, ProxyFault, Registry, Run, Seaweed, scratch, seaweed,
    wait_until,
};

use super::full::{collect, push};
use super::requested::GC;
use super::{BlobStore, DEADLINE, node};
use crate::cluster::nodes::Cluster;

fn keys(home: &Path, undo: &str) -> String {
    format!(
        "{GC}metadata: {{dir: {}}}\nhistory: {{undo: {undo}}}\nretention: {{rules: [\
         {{repositories: [app], tags: ['*'], keep: {{newest: 1}}}}, \
         {{repositories: [other], tags: ['*'], keep: {{pulledwithin: 1s}}}}]}}\n",
        home.display()
    )
}

fn retention(config: &Path) -> Run {
    command().args(["retention", "run", "--config"]).arg(config)
}

fn pull_by_digest(client: &Client, seed: u64) {
    let image = Image::new(seed).build();
    let digest = image.root().digest.to_string();
    client.repository("app").assert_serves(&digest, &image);
}

#[test]
fn retention_frees_a_full_bucket_once_undo_is_off() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, home) = (Seaweed::start(), scratch());
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "tagged");
    let start = |undo| {
        let options = Options::default().storage(storage.clone());
        Registry::roadstead(options.yaml(&keys(home.path(), undo)))
    };
    let mut registry = start("7h");
    registry
        .repository("other")
        .push("pulled", &Image::new(9).build());
    push(&registry.client(), 1..4);
    proxy.set(ProxyFault::Full);
    pull_by_digest(&registry.client(), 2);
    let refused = retention(&registry.config()).fails().printed();
    assert!(refused.contains("set retention.undo to 0s"), "{refused}");
    assert_eq!(registry.repository("app").tags().len(), 3);

    let elsewhere = scratch();
    let config = fs::read_to_string(registry.config()).expect("a file");
    let [here, there] = [&home, &elsewhere].map(|it| it.path().display().to_string());
    let moved = elsewhere.path().join("config.yml");
    fs::write(&moved, config.replace(&here, &there)).expect("a file");
    let refused = retention(&moved).fails().printed();
    assert!(refused.contains("metadata.dir"), "{refused}");

    registry.stop();
    let mut registry = start("0s");
    let printed = retention(&registry.config()).ok().printed();
    assert!(printed.contains("garbage-collect -m --now"), "{printed}");
    assert_eq!(registry.repository("app").tags().len(), 1);
    assert_eq!(registry.repository("other").tags().len(), 1);
    registry.stop();
    collect(&registry.config(), BlobStore::Bucket(&seaweed, "tagged"), 1);

    proxy.set(ProxyFault::None);
    registry.restart();
    pull_by_digest(&registry.client(), 2);
    push(&registry.client(), 4..5);
    assert!(registry.log().contains("may still be freeing the storage"));
}

#[test]
fn an_image_in_use_at_another_node_stays() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, homes) = (Seaweed::start(), [scratch(), scratch()]);
    let (proxy, mut cluster) = (FaultProxy::to(seaweed.addr()), Cluster::start(0));
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "used"));
    let keys = homes.each_ref().map(|it| node(&keys(it.path(), "0s")));
    cluster.add_with(&keys[0], None);
    push(&cluster.node(0).client(), 1..3);
    cluster.add_with(&keys[1], None);
    push(&cluster.node(1).client(), 3..4);
    proxy.set(ProxyFault::Full);
    pull_by_digest(&cluster.node(1).client(), 2);
    let refused = retention(&cluster.node_with(&keys[1], None))
        .fails()
        .printed();
    let port = cluster.node(0).addr().port();
    assert!(refused.contains(&format!(":{port})")), "{refused}");
    let leader = cluster.node_with(&keys[0], None);
    retention(&leader).ok();
    wait_until("the tags are gone", DEADLINE, || {
        cluster.node(1).repository("app").tags().len() == 1
    });
    collect(&leader, BlobStore::Bucket(&seaweed, "used"), 1);
    pull_by_digest(&cluster.node(0).client(), 2);
}

#[test]
fn forgetting_frees_one_repository_of_a_full_bucket_without_a_restart() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let home = scratch();
    let proxy = FaultProxy::to(seaweed.addr());
    let options =
        Options::default().storage(seaweed::storage(&proxy.addr().to_string(), "forgotten"));
    let registry = Registry::roadstead(options.yaml(&keys(home.path(), "7d")));
    for (name, seed) in [("app", 1), ("app", 2), ("other", 3), ("other", 4)] {
        registry
            .repository(name)
            .push("latest", &Image::new(seed).build());
    }
    pull_by_digest(&registry.client(), 1);

    proxy.set(ProxyFault::Full);
    command()
        .args(["history", "forget", "app", "--config"])
        .arg(registry.config())
        .ok();
    collect(
        &registry.config(),
        BlobStore::Bucket(&seaweed, "forgotten"),
        1,
    );

    let overwritten = Image::new(3).build();
    registry
        .repository("other")
        .assert_serves(overwritten.root().digest.as_str(), &overwritten);
}

#[test]
fn forgetting_in_a_full_bucket_fails_without_a_running_registry() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let home = scratch();
    let proxy = FaultProxy::to(seaweed.addr());
    let options =
        Options::default().storage(seaweed::storage(&proxy.addr().to_string(), "stopped"));
    let mut registry = Registry::roadstead(options.yaml(&keys(home.path(), "7d")));
    for seed in [1, 2] {
        registry
            .repository("app")
            .push("latest", &Image::new(seed).build());
    }
    registry.stop();

    proxy.set(ProxyFault::Full);
    let refused = command()
        .args(["history", "forget", "app", "--config"])
        .arg(registry.config())
        .fails()
        .printed();
    assert!(refused.contains("start the registry"), "{refused}");
}
