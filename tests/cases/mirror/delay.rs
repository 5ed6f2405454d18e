//! `delay`: tags that move upstream keep their former image for a time.

use std::path::Path;

use roadstead_tests::{Content, Image, MockUpstream, Repository, wait_until};
use serde_json::Value;

use super::operators::mirror;
use super::{RECOVERS_WITHIN, hub, mirrors, platforms, registry};
use crate::cluster::nodes::Cluster;

const REPOSITORY: &str = "docker.io/library/alpine";
const IMAGE: &str = "docker.io/library/alpine:3";

fn delayed(hub: &MockUpstream, more: &str) -> String {
    mirrors(&[("docker.io", &hub.url(), &format!("delay: 72h\n{more}"))])
}

#[track_caller]
fn assert_tag(repository: &Repository, tag: &str, image: &Content) {
    let path = repository.path(&format!("manifests/{tag}"));
    for answer in [repository.client().head(&path), repository.manifest(tag)] {
        let digest = answer.header("docker-content-digest");
        assert_eq!(digest, Some(image.root().digest.as_str()));
    }
}

/// Changes the one record as the passing of 72 hours would.
fn let_time_pass(root: &Path) {
    let mut files = std::fs::read_dir(root.join("roadstead/mirror/waiting")).expect("records");
    let file = files.next().expect("a record").expect("a file").path();
    let mut record: Value =
        serde_json::from_slice(&std::fs::read(&file).expect("a file")).expect("JSON");
    for time in ["since", "until"] {
        record[time] = (record[time].as_u64().expect("a time") - 72 * 3_600_000).into();
    }
    std::fs::write(file, record.to_string()).expect("a file");
}

#[test]
fn each_move_starts_the_wait_again_and_a_restart_does_not() {
    let [first, second, third] = [1, 2, 3].map(|seed| Image::new(seed).build());
    let hub = hub(&first);
    let mut registry = registry(&delayed(&hub, "freshness: 0"));
    let repository = registry.repository(REPOSITORY);
    let moved = |to: &Content| {
        hub.push("library/alpine", "3", to);
        assert_tag(&repository, "3", &first);
    };
    moved(&first);
    moved(&second);
    let_time_pass(registry.root());
    moved(&first);
    moved(&second);
    let_time_pass(registry.root());
    moved(&third);

    repository.assert_serves(third.root().digest.as_str(), &third);
    let signature = format!("sha256-{}.sig", first.root().digest.hex());
    for (tag, image) in [("new", &third), (&signature, &second), (&signature, &third)] {
        hub.push("library/alpine", tag, image);
        assert_tag(&repository, tag, image);
    }

    registry.stop();
    let_time_pass(registry.root());
    registry.restart();
    assert_tag(&registry.repository(REPOSITORY), "3", &third);
}

#[test]
fn a_tag_never_moves_to_a_blocked_image() {
    let [good, bad] = [1, 2].map(|seed| Image::new(seed).build());
    let hub = hub(&good);
    let mut registry = registry(&delayed(&hub, "freshness: 0"));
    let repository = registry.repository(REPOSITORY);
    assert_tag(&repository, "3", &good);
    hub.push("library/alpine", "3", &bad);
    assert_tag(&repository, "3", &good);
    crate::blocked::block(&mut registry, bad.root());
    let said = mirror(&registry.config(), &["refresh", IMAGE]).ok().text();
    assert!(said.contains("is blocked"), "{said}");
    let_time_pass(registry.root());
    assert_tag(&repository, "3", &good);
}

#[test]
fn all_nodes_wait_until_an_operator_refreshes_the_tag() {
    let [first, second] = [1, 2].map(|seed| Image::new(seed).build());
    let (hub, mut cluster) = (hub(&first), Cluster::start(0));
    let yaml = format!(
        "http:\n  addr: 127.0.0.1:0\n{}",
        delayed(&hub, "freshness: 1ms")
    );
    for _ in 0..2 {
        cluster.add_with(&yaml, None);
    }
    let config = cluster.node_with(&yaml, None);
    let nodes = [0, 1].map(|node| cluster.node(node).repository(REPOSITORY));
    assert_tag(&nodes[0], "3", &first);
    hub.push("library/alpine", "3", &second);
    mirror(&config, &["prefetch", IMAGE]).ok();
    for node in &nodes {
        assert_tag(node, "3", &first);
    }
    let list = mirror(&config, &["list"]).ok().text();
    let waiting = list.split_once("WAITING").expect("a table").1;
    assert!(
        waiting.contains(IMAGE) && waiting.contains(second.root().digest.as_str()),
        "{list}"
    );
    mirror(&config, &["refresh", IMAGE]).ok();
    for node in &nodes {
        assert_tag(node, "3", &second);
    }
    assert!(!mirror(&config, &["list"]).ok().text().contains("WAITING"));
}

#[test]
fn the_former_image_is_not_evicted_during_the_wait() {
    let (first, second) = (platforms(1), Image::new(2).build());
    let hub = hub(&first);
    let mut registry = registry(&delayed(&hub, "freshness: 0\nttl: 1h"));
    registry.repository(REPOSITORY).assert_serves("3", &first);
    hub.push("library/alpine", "3", &second);
    assert_tag(&registry.repository(REPOSITORY), "3", &first);
    registry.stop();
    let text = std::fs::read_to_string(registry.config()).expect("a configuration");
    std::fs::write(registry.config(), text.replace("ttl: 1h", "ttl: 1s")).expect("a file");
    registry.restart();
    let revisions =
        format!("docker/registry/v2/repositories/{REPOSITORY}/_manifests/revisions/sha256");
    let link = registry
        .root()
        .join(revisions)
        .join(second.root().digest.hex())
        .join("link");
    wait_until("the unused new image is evicted", RECOVERS_WITHIN, || {
        !link.try_exists().expect("a root")
    });
    hub.remove("library/alpine");
    registry.repository(REPOSITORY).assert_serves("3", &first);
}
