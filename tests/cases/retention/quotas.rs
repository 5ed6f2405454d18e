//! Quotas, and `roadstead usage`.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Answer, Client, Content, Docker, Document, Image, Options, Registry, Seaweed, wait_until,
};
use serde_json::{Value, json};

use super::runs::{DEADLINE, GC, retention};
use crate::cluster::nodes::Cluster;
use crate::failures::session::pause;
use crate::operations::observed;

/// Enough for two images.
const QUOTA: &str = "quotas: [{prefix: team, limit: 250kB}]\n";

fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(100_000).build()
}

fn bytes(image: &Content) -> usize {
    image.documents().map(|it| it.bytes.len()).sum()
}

/// The first refusal, or the answer to the manifest.
pub(crate) fn try_push(client: &Client, name: &str, image: &Content) -> Answer {
    try_push_as(client, name, "new", image)
}

pub(crate) fn try_push_as(client: &Client, name: &str, tag: &str, image: &Content) -> Answer {
    let repository = client.repository(name);
    let mut blobs = Vec::from_iter(image.blobs());
    blobs.sort_by_key(|blob| std::cmp::Reverse(blob.bytes.len()));
    for blob in blobs {
        let pushed = repository.push_blob(&blob.bytes, &blob.digest);
        if pushed.status != 201 {
            return pushed;
        }
    }
    repository.push_manifest(tag, image.root())
}

/// Also returns the settings of its nodes.
fn cluster_with(nodes: usize, quotas: &str) -> (Cluster, String) {
    let mut cluster = Cluster::start(0);
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{quotas}");
    for _ in 0..nodes {
        cluster.add_with(&keys, None);
    }
    (cluster, keys)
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
    let layer = images[2].blobs().iter().map(|blob| blob.bytes.len()).max();
    let detail = json!({"prefix": "team/", "used": used, "limit": 250_000, "needed": layer});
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
    let (cluster, keys) = cluster_with(2, QUOTA);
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

    // A mount takes no space, so only the manifest is refused.
    let image = image(6);
    client.repository("other").push("v1", &image);
    for blob in image.blobs() {
        client
            .post(&format!(
                "/v2/team/app/blobs/uploads/?mount={}&from=other",
                blob.digest
            ))
            .expect_status(201);
    }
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

/// Too large for the path of small blobs.
fn layer(seed: u8) -> Document {
    Document::new("application/octet-stream", vec![seed; 400_000])
}

#[test]
fn uploads_without_a_manifest_fill_the_quota_and_no_more() {
    let (mut cluster, keys) = cluster_with(3, "quotas: [{prefix: team, limit: 1MB}]");
    let upload = |client: &Client, seed: u8| {
        client
            .repository(&format!("team/r{seed}"))
            .push_blob(&layer(seed).bytes, &layer(seed).digest)
    };

    let clients = [0, 1, 2].map(|node| cluster.node(node).client());
    std::thread::scope(|scope| {
        for (seed, client) in (0..9).zip(clients.iter().cycle()) {
            scope.spawn(move || upload(client, seed));
        }
    });
    let stored: Vec<u8> = (0..9)
        .filter(|seed| upload(&clients[0], *seed).status == 201)
        .collect();
    assert_eq!(stored.len(), 2, "{stored:?}");

    let config = cluster.node_with(&keys, None);
    wait_until("the refused bytes are gone", DEADLINE, || {
        let usage = command()
            .args(["usage", "--json", "--config"])
            .arg(&config)
            .ok()
            .json();
        assert_eq!(usage["storage"]["garbage"], 800_000);
        assert_eq!(usage["quotas"][0]["used"], 800_000);
        usage["storage"]["uploads"] == 0
    });

    (0..3).for_each(|node| cluster.kill(node));
    cluster.add_with(&keys, None);
    let client = cluster.node(3).client();
    let refused = upload(&client, 9).expect_status(403).text();
    assert!(
        refused.contains("800 kB belongs") && refused.contains("without a manifest"),
        "{refused}"
    );

    client
        .delete(&format!(
            "/v2/team/r{}/blobs/{}",
            stored[0],
            layer(stored[0]).digest
        ))
        .expect_status(202);
    upload(&client, 9).expect_status(201);
}

#[test]
fn an_image_that_is_deleted_at_once_leaves_no_uploads_in_the_quota() {
    let (cluster, _keys) = cluster_with(2, QUOTA);
    for (node, image) in (0..2).cycle().zip((1..9).map(image)) {
        try_push(&cluster.node(node).client(), "team/app", &image).expect_status(201);
        cluster
            .node(node)
            .repository("team/app")
            .delete_manifest(image.root().digest.as_str())
            .expect_status(202);
    }
}

#[test]
fn images_that_retention_has_removed_count_only_after_their_restoration() {
    let rules = "retention: {interval: 0, undo: 1h, rules: [{repositories: ['**'], tags: ['*'], keep: {newest: 1}}]}";
    let (registry, debug) = observed(&format!("{QUOTA}{rules}\n"));
    for seed in 1..7 {
        try_push_as(
            &registry.client(),
            "team/app",
            &format!("v{seed}"),
            &image(seed),
        )
        .expect_status(201);
        retention(&registry.config(), &["run"]);
    }

    let line = format!(
        "roadstead_quota_used_bytes{{prefix=\"team/\"}} {}\n",
        bytes(&image(6))
    );
    wait_until("the count has all removals", DEADLINE, || {
        debug.get("/metrics").text().contains(&line)
    });

    retention(&registry.config(), &["restore", "team/app:v1"]);
    try_push(&registry.client(), "team/app", &image(7)).expect_status(403);
}

#[test]
fn a_lost_or_damaged_count_is_made_again() {
    let (mut cluster, keys) = cluster_with(1, QUOTA);
    for seed in [1, 2] {
        try_push(&cluster.node(0).client(), "team/app", &image(seed)).expect_status(201);
    }

    let directory = cluster.root().join("roadstead/quotas");
    for file in ["unrelated", "count-7"] {
        cluster.stop(0);
        std::fs::remove_dir_all(&directory).expect("the count");
        std::fs::create_dir_all(&directory).expect("a directory");
        std::fs::write(directory.join(file), "damage").expect("a file");

        cluster.restart_with(0, &keys);
        try_push(&cluster.node(0).client(), "team/app", &image(3)).expect_status(403);
    }
}

#[test]
fn an_upload_that_another_node_withdraws_fails_no_push() {
    let (cluster, _keys) = cluster_with(1, QUOTA);
    let client = cluster.node(0).client();
    try_push(&client, "team/app", &image(1)).expect_status(201);

    // Dated ahead, so that it stays recent on a slow machine.
    let at =
        (std::time::UNIX_EPOCH.elapsed().expect("a clock") + Duration::from_mins(5)).as_millis();
    let hash = Document::new("", "team/app").digest;
    let change = cluster.root().join(format!(
        "roadstead/quotas/0.{at}.0.{0:.32}.u.{0:.32}.900000",
        hash.hex()
    ));
    std::fs::write(&change, "team/app").expect("a change");
    try_push(&client, "team/app", &image(2)).expect_status(403);

    std::thread::scope(|scope| {
        scope.spawn(|| try_push(&client, "team/app", &image(2)).expect_status(201));
        pause(Duration::from_millis(500));
        std::fs::remove_file(change).expect("the change");
    });
}

#[test]
fn the_advice_names_no_deleted_tag() {
    let registry =
        Registry::roadstead(Options::default().yaml("quotas: [{prefix: team, limit: 150kB}]"));
    for (tag, image_of_tag) in [("v1", image(1)), ("v2", image(2))] {
        registry.repository("team/app").push(tag, &image_of_tag);
        let refused = try_push(&registry.client(), "team/app", &image(3))
            .expect_status(403)
            .text();
        assert!(
            refused.contains(&format!("Oldest tags of team/app: {tag}")),
            "{refused}"
        );
        registry
            .repository("team/app")
            .delete_manifest(image_of_tag.root().digest.as_str())
            .expect_status(202);
    }
}
