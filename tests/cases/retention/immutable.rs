//! Immutable tags: refused replacements, as clients see them, and pushes that race at several nodes.

use std::path::Path;

use roadstead_tests::proxy::Proxy;
use roadstead_tests::{
    Client, Content, Docker, Family, Image, Options, Registry, Seaweed, wait_until,
};

use super::runs::{DEADLINE, push, retention};
use crate::cluster::nodes::Cluster;

const IMMUTABLE: &str = "immutable: [{repositories: [team/**], tags: ['v*']}]\n";

fn registry() -> Registry {
    let options = Options::default().yaml(IMMUTABLE);
    Registry::roadstead(options.env("REGISTRY_STORAGE_DELETE_ENABLED", "true"))
}

#[test]
fn an_immutable_tag_is_written_once() {
    let mut registry = registry();
    let (first, second) = (Image::new(1).build(), Image::new(2).build());
    registry.repository("team/app").push("v1", &first);
    registry.restart();
    let repository = registry.repository("team/app");
    repository.push("v1", &first);
    repository.push("latest", &second);
    let refused = repository.push_manifest("v1", second.root());
    let refused = refused.expect_status(400).json();
    let error = &refused["errors"][0];
    assert_eq!(error["code"], "TAG_INVALID");
    let digest = first.root().digest.to_string();
    assert_eq!(error["detail"]["digest"], digest);
    let message = error["message"].as_str().expect("a message");
    assert!(
        message.contains("tag v1 of team/app is immutable"),
        "{message}"
    );
    repository.assert_serves("v1", &first);

    repository.delete_manifest("v1").expect_status(202);
    repository.push("v1", &second);
    repository.assert_serves("v1", &second);
}

#[test]
fn all_tags_except_some_are_immutable() {
    let keys = "immutable: [{repositories: ['**'], tags: ['*'], except: [latest, '*SNAPSHOT*'], deletable: false}]
retention: {interval: 0, rules: [{repositories: ['**'], tags: [none], keep: {always: true}}, {repositories: ['**'], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let registry = Registry::roadstead(Options::default().yaml(keys));
    let images = push(&registry.client(), &["v1", "latest", "1-SNAPSHOT", "v2"]);
    let app = registry.repository("team/app");
    for (tag, status) in [("v1", 400), ("latest", 201), ("1-SNAPSHOT", 201)] {
        app.push_manifest(tag, images[3].root())
            .expect_status(status);
    }
    app.delete_manifest("v1").expect_status(403);
    app.delete_manifest("latest").expect_status(202);
    retention(&registry.config(), &["run"]);
    assert_eq!(app.tags(), ["v1", "v2"]);
}

#[test]
fn docker_shows_that_a_tag_is_immutable() {
    let (registry, docker) = (registry(), Docker::start());
    let image = registry.image("team/app:v1");
    docker.build(&image, &[("file", b"first".to_vec())]);
    docker.run(&["push", &image]);
    docker.run(&["push", &image]);
    docker.build(&image, &[("file", b"second".to_vec())]);
    let output = docker.fails(&["push", &image]).printed();
    assert!(
        output.contains("tag v1 of team/app is immutable"),
        "{output}"
    );
}

/// Pushes different images under the same tags at two nodes at the same time.
fn one_of_two_nodes_succeeds(cluster: &Cluster) {
    let nodes = [cluster.node(0).client(), cluster.node(1).client()];
    let images = [Image::new(1).build(), Image::new(2).build()];
    for (node, image) in nodes.iter().zip(&images) {
        node.repository("team/app").push("any", image);
    }
    for round in 0..20 {
        let tag = &format!("v{round}");
        let push = |n: usize| {
            let (node, manifest): (&Client, _) = (&nodes[n], images[n].root());
            let pushed = node.repository("team/app").push_manifest(tag, manifest);
            pushed.status == 201
        };
        let accepted = std::thread::scope(|scope| {
            let other = scope.spawn(|| push(1));
            [push(0), other.join().expect("the client ends")]
        });
        assert_ne!(accepted[0], accepted[1], "{tag}: {accepted:?}");
        let winner = usize::from(accepted[1]);
        for node in &nodes {
            let served = node.repository("team/app").manifest(tag);
            assert_eq!(served.expect_status(200).body, images[winner].root().bytes);
        }
    }
}

fn add_two_nodes(cluster: &mut Cluster) {
    for _ in 0..2 {
        cluster.add_with(&format!("http:\n  addr: 127.0.0.1:0\n{IMMUTABLE}"), None);
    }
}

#[test]
fn one_of_two_racing_nodes_creates_an_immutable_tag_in_a_directory() {
    let mut cluster = Cluster::start(0);
    add_two_nodes(&mut cluster);
    one_of_two_nodes_succeeds(&cluster);
}

#[test]
fn one_of_two_racing_nodes_creates_an_immutable_tag_in_a_bucket() {
    let seaweed = Seaweed::start();
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed.storage("immutable"));
    add_two_nodes(&mut cluster);
    one_of_two_nodes_succeeds(&cluster);
}

/// nginx refuses the conditions, as such stores do.
#[test]
fn one_of_two_racing_nodes_creates_an_immutable_tag_without_conditional_writes() {
    let seaweed = Seaweed::start();
    let location = "set $asked $request_method$http_if_none_match$http_if_match; if ($asked ~ ^PUT.) { return 501; }
        proxy_set_header Host $http_host; proxy_pass http://UPSTREAM;";
    let proxy = Proxy::nginx(seaweed.addr(), location);
    let endpoint = format!("https://{}\n    skipverify: true", proxy.addr());
    let storage = seaweed.storage("unconditional");
    let mut cluster = Cluster::start(0);
    cluster.store_in(storage.replace(&format!("http://{}", seaweed.addr()), &endpoint));
    add_two_nodes(&mut cluster);
    one_of_two_nodes_succeeds(&cluster);
}

/// `v1.*` goes at once; no rule matches `v3.0`.
const RELEASES: &str = "retention: {interval: 0, rules: [{repositories: [team/**], tags: ['v1.*'], keep: {pushedwithin: 1ms}},
  {repositories: [team/**], tags: [latest], keep: {always: true}}]}\n";

fn a_removed_tag_keeps_its_image(client: &Client, config: &Path) {
    let images = push(client, &["v1.0", "v1.1", "v3.0", "latest"]);
    let repository = client.repository("team/app");
    wait_until("retention removes v1.*", DEADLINE, || {
        retention(config, &["run"]);
        !repository.tags().iter().any(|tag| tag.starts_with("v1."))
    });
    assert_eq!(repository.tags(), ["latest", "v3.0"]);

    let other = images[3].root();
    let refused = repository.push_manifest("v1.0", other).expect_status(400);
    assert_eq!(refused.codes(), ["TAG_INVALID"]);
    assert!(
        refused.text().contains("can be restored"),
        "{}",
        refused.text()
    );
    retention(config, &["restore", "team/app:v1.0"]);
    repository.assert_serves("v1.0", &images[0]);

    repository.push_manifest("v1.1", other).expect_status(400);
    let deleted = images[1].root().digest.to_string();
    repository.delete_manifest(&deleted).expect_status(202);
    repository.push_manifest("v1.1", other).expect_status(201);
}

#[test]
fn a_removed_immutable_tag_takes_no_other_image_while_it_can_be_restored() {
    let registry = Registry::roadstead(Options::default().yaml(IMMUTABLE).yaml(RELEASES));
    a_removed_tag_keeps_its_image(&registry.client(), &registry.config());
}

#[test]
fn a_removed_immutable_tag_takes_no_other_image_in_a_cluster_on_a_bucket() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed.storage("restorable"));
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{IMMUTABLE}{RELEASES}");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let config = cluster.node_with(&keys, None);
    a_removed_tag_keeps_its_image(&cluster.node(1).client(), &config);
}

#[test]
fn no_part_of_an_undeletable_tag_can_be_deleted() {
    let immutable = IMMUTABLE.replace("}]", ", deletable: false}]");
    let registry = Registry::roadstead(Options::default().yaml(&immutable).yaml(RELEASES));
    let repository = registry.repository("team/app");
    let platforms = [1, 2].map(|seed| Image::new(seed).build());
    let inner = Content::index(Family::Oci, &platforms);
    let (release, other) = (Content::index(Family::Oci, &[inner]), Image::new(3).build());
    repository.push("v1.0", &release);
    repository.push("pr-7", &release);
    repository.push("pr-8", &other);

    let refused = repository.delete_manifest("v1.0").expect_status(403);
    assert!(
        refused.text().contains("tag v1.0 of team/app is immutable"),
        "{}",
        refused.text()
    );
    for manifest in release.manifests() {
        repository
            .delete_manifest(&manifest.digest.to_string())
            .expect_status(403);
    }
    for blob in release.blobs() {
        repository.delete_blob(&blob.digest).expect_status(403);
    }
    assert_eq!(repository.tags(), ["pr-7", "pr-8", "v1.0"]);

    repository.delete_manifest("pr-7").expect_status(202);
    repository
        .delete_manifest(&other.root().digest.to_string())
        .expect_status(202);
    repository
        .delete_blob(&other.config().digest)
        .expect_status(202);
    retention(&registry.config(), &["run"]);
    repository.assert_serves("v1.0", &release);
}
