//! Quotas, and `roadstead usage`.

use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Answer, Client, Content, Docker, Document, Image, Options, Registry, Seaweed, wait_until,
};
use serde_json::{Value, json};

use super::runs::{DEADLINE, GC};
use crate::cluster::nodes::Cluster;
use crate::operations::observed;

/// Enough for two images.
const QUOTA: &str = "quotas: [{prefix: team, limit: 250kB}]\n";

fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(100_000).build()
}

fn bytes(image: &Content) -> usize {
    image.documents().map(|it| it.bytes.len()).sum()
}

fn try_push(client: &Client, name: &str, image: &Content) -> Answer {
    let repository = client.repository(name);
    for blob in image.blobs() {
        repository
            .push_blob(&blob.bytes, &blob.digest)
            .expect_status(201);
    }
    repository.push_manifest("new", image.root())
}

fn is_enforced(one: &Client, other: &Client, config: &Path) {
    let images = [1, 2, 3].map(image);
    one.repository("team/app").push("v1", &images[0]);
    other.repository("team").push("v2", &images[1]);
    // Shared layers count once, and another namespace not at all.
    other.repository("team/a/copy").push("v1", &images[0]);
    one.repository("teams/app").push("v3", &images[2]);

    let refused = try_push(one, "team/app", &images[2])
        .expect_status(403)
        .json();
    let used = bytes(&images[0]) + bytes(&images[1]);
    let detail =
        json!({"prefix": "team/", "used": used, "limit": 250_000, "needed": bytes(&images[2])});
    assert_eq!(refused["errors"][0]["detail"], detail);
    assert_eq!(one.repository("team/app").tags(), ["v1"]);
    let usage = command()
        .args(["usage", "--json", "--config"])
        .arg(config)
        .ok()
        .json();
    assert_eq!(usage["quotas"][0]["used"], used);
    assert_eq!(usage["bytes"], used + bytes(&images[2]));
    let namespace = json!({"name": "team", "bytes": bytes(&images[0]), "tags": 2, "manifests": 2});
    assert_eq!(usage["namespaces"][0], namespace);

    let deleted = images[1].root().digest.to_string();
    other
        .repository("team")
        .delete_manifest(&deleted)
        .expect_status(202);
    try_push(one, "team/app", &images[2]).expect_status(201);
}

#[test]
fn a_quota_counts_distinct_bytes_and_a_deletion_frees_them_in_a_bucket() {
    let seaweed = Seaweed::start();
    let options = Options::default().storage(seaweed.storage("quota"));
    let registry = Registry::roadstead(options.yaml(QUOTA));
    is_enforced(&registry.client(), &registry.client(), &registry.config());
}

#[test]
fn a_quota_holds_for_all_nodes_together() {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{QUOTA}");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let config = cluster.node_with(&keys, None);
    is_enforced(
        &cluster.node(0).client(),
        &cluster.node(1).client(),
        &config,
    );
}

#[test]
fn neither_concurrent_pushes_nor_false_sizes_pass_the_limit() {
    let registry = Registry::roadstead(Options::default().yaml(QUOTA));
    let client = &registry.client();
    let mut statuses = std::thread::scope(|scope| {
        let pushes = [1, 2, 3, 4, 5]
            .map(|seed| scope.spawn(move || try_push(client, "team/app", &image(seed)).status));
        pushes.map(|push| push.join().expect("the client ends"))
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 201, 403, 403, 403]);

    let image = image(6);
    try_push(client, "team/app", &image).expect_status(403);
    let mut manifest: Value = serde_json::from_slice(&image.root().bytes).expect("JSON");
    manifest["layers"][0]["size"] = json!(1);
    let manifest = Document::new(&image.root().media_type, manifest.to_string());
    client
        .repository("team/app")
        .push_manifest("small", &manifest)
        .expect_status(403);
}

#[test]
fn docker_shows_the_quota_and_what_to_delete() {
    let old = image(1);
    let quotas = format!(
        "quotas: [{{prefix: team, limit: {}}}, {{prefix: full, limit: 0}}]",
        bytes(&old) + 1
    );
    let (registry, docker) = (
        Registry::roadstead(Options::default().yaml(&quotas)),
        Docker::start(),
    );
    registry.repository("team/app").push("v1", &old);
    let name = registry.image("team/app:v2");
    docker.build(&name, &[("file", b"more".to_vec())]);
    let output = docker.fails(&["push", &name]).printed();
    for words in [
        "quota of team/ exceeded",
        "kB used of",
        "kB allowed",
        "Oldest tags of team/app: v1",
    ] {
        assert!(output.contains(words), "{output}");
    }
    registry
        .client()
        .post("/v2/full/app/blobs/uploads/")
        .expect_status(403);
}

#[test]
fn the_count_is_exact_after_a_collection() {
    let (registry, debug) = observed(&format!("{QUOTA}{GC}"));
    let (repository, images) = (registry.repository("team/app"), [1, 2].map(image));
    let is_used = |bytes: usize| {
        let line = format!("roadstead_quota_used_bytes{{prefix=\"team/\"}} {bytes}\n");
        wait_until(&line, DEADLINE, || {
            debug.get("/metrics").text().contains(&line)
        });
    };
    repository.push("v1", &images[0]);
    repository.push("v2", &images[1]);
    is_used(images.iter().map(bytes).sum());
    repository.delete_manifest("v1").expect_status(202);
    is_used(bytes(&images[1]));
}
