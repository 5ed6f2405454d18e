//! Referrers and quotas where reading everything takes long.

use std::thread;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Document, FaultProxy, Image, ProxyFault, Repository, Seaweed, seaweed, wait_until,
};
use serde_json::json;

use super::SOON;
use crate::cluster::nodes::Cluster;
use crate::retention::quotas::try_push;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const KEYS: &str = "http:\n  addr: 127.0.0.1:0\n";

fn manifest(number: usize, subject: Option<&Document>) -> Document {
    let mut index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": []});
    index["annotations"] = json!({"number": number.to_string()});
    if let Some(subject) = subject {
        index["subject"] = subject.descriptor();
    }
    Document::new(INDEX, index.to_string())
}

fn push(repository: &Repository, manifest: &Document) {
    repository
        .push_manifest(manifest.digest.as_str(), manifest)
        .expect_status(201);
}

/// As another registry would.
fn write(seaweed: &Seaweed, manifest: &Document) {
    let (root, hex) = ("large/docker/registry/v2", manifest.digest.hex());
    let data = format!("{root}/blobs/sha256/{}/{hex}/data", hex.split_at(2).0);
    seaweed.write(&data, &manifest.bytes);
    let link = format!("{root}/repositories/big/app/_manifests/revisions/sha256/{hex}/link");
    seaweed.write(&link, manifest.digest.as_str().as_bytes());
}

#[test]
fn the_referrers_of_an_image_cost_few_requests_in_a_large_repository() {
    let (seaweed, mut cluster) = (Seaweed::dedicated(), Cluster::start(0));
    let proxy = FaultProxy::to(seaweed.addr());
    let asked = |text: &str| proxy.seen().iter().filter(|it| it.contains(text)).count();
    cluster.store_in(seaweed.storage("large"));
    cluster.add();
    let (writer, image) = (&cluster.node(0).repository("big/app"), manifest(0, None));
    writer.push_manifest("v1", &image).expect_status(201);
    thread::scope(|scope| {
        for first in 1..=16 {
            let numbers = (first..1020).step_by(16);
            scope.spawn(move || numbers.for_each(|it| push(writer, &manifest(it, None))));
        }
    });
    wait_until("the pushes have begun a search", SOON, || {
        seaweed.has("large/roadstead/referrers/bigSapp/searched")
    });
    let [before, between, pushed, beside] = [1, 2, 3, 4].map(|it| manifest(it, Some(&image)));
    write(&seaweed, &before);
    let listed = |at: &Repository| at.referrers(&image.digest).len();
    wait_until("the search finds it", SOON, || listed(writer) == 1);

    write(&seaweed, &between);
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "large"));
    cluster.add();
    let reader = &cluster.node(1).repository("big/app");
    assert_eq!(listed(reader), 2);
    assert!(asked("/data") < 30, "a new node reads few manifests");
    for _ in 0..2 {
        push(writer, &pushed);
        assert_eq!(listed(reader), 3);
        writer
            .delete_manifest(pushed.digest.as_str())
            .expect_status(202);
        assert_eq!(listed(reader), 2);
    }
    assert!(asked("revisions%2Fsha512") < 4, "not each request searches");
    assert_eq!(seaweed.keys("large/roadstead/referrers/").len(), 1);

    write(&seaweed, &beside);
    let home = tempfile::tempdir().expect("a directory");
    let (layout, config) = (home.path().join("layout"), cluster.node_with(KEYS, None));
    command()
        .arg("export")
        .arg(&layout)
        .arg("--config")
        .arg(config)
        .ok();
    assert!(
        layout
            .join("blobs/sha256")
            .join(beside.digest.hex())
            .is_file()
    );
    assert!(asked("/data") < 60, "an export reads few manifests");
    wait_until("a later search finds it", SOON, || listed(reader) == 3);
}

#[test]
fn a_new_node_that_cannot_count_refuses_only_what_does_not_fit() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let images = [1, 2, 3].map(|seed| Image::new(seed).layers(1).layer_size(100_000).build());
    let keys = format!("{KEYS}quotas: [{{prefix: team, limit: 250kB}}]\n");

    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed.storage("counted"));
    cluster.add_with(&keys, None);
    let slow = cluster.node(0).repository("team/slow");
    let until_merged = || {
        wait_until("the leader has merged", SOON, || {
            seaweed.keys("counted/roadstead/quotas/").len() == 1
        });
    };
    slow.push("v1", &images[0]);
    until_merged();

    proxy.set(ProxyFault::Held("slow"));
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "counted"));
    cluster.add_with(&keys, None);
    let push = |image| try_push(&cluster.node(1).client(), "team/app", image);
    push(&images[1]).expect_status(201);
    push(&images[2]).expect_status(403);

    slow.delete_manifest(images[0].root().digest.as_str())
        .expect_status(202);
    until_merged();
    push(&images[2]).expect_status(201);
}
