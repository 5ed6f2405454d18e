//! `roadstead history`, and the push times that it records.

mod interrupted;
mod rows;

use std::fs;
use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{Options, Registry, Run, Site, scratch, wait_until};
use serde_json::{Value, json};

use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::replication::sites::{APP, image};
use crate::web::delete_repository;

const NEWEST: &str =
    "retention: {interval: 0, rules: [{repositories: ['**'], tags: ['*'], keep: {newest: 1}}]}\n";

fn history(config: &Path, of: &str) -> Vec<Value> {
    let run = command().args(["history", of, "-n0", "--json", "--config"]);
    let document = run.arg(config).ok().json();
    document["changes"].as_array().expect("a list").clone()
}

fn digest(seed: u64) -> String {
    image(seed).root().digest.to_string()
}

#[test]
fn the_history_has_each_change_and_outlasts_its_repository() {
    let mut registry = Registry::roadstead(Options::default());
    let app = registry.repository(APP);
    for seed in [1, 2, 2] {
        app.push("v1", &image(seed));
    }
    let link = "docker/registry/v2/repositories/team/app/_manifests/tags/v1/current/link";
    fs::write(registry.root().join(link), digest(1)).expect("a link");
    assert_eq!(history(&registry.config(), APP)[0]["time"], Value::Null);
    app.delete_manifest(&digest(1)).expect_status(202);
    delete_repository(registry.client(), APP);
    registry.kill();
    let changes = history(&registry.config(), APP);
    let changes = changes
        .iter()
        .map(|it| json!([it["cause"], it["tag"], it["old"], it["new"]]));
    let expected = json!([
        ["web_deletion", null, digest(2), null],
        ["deletion", null, digest(1), null],
        ["deletion", "v1", digest(1), null],
        ["outside", "v1", digest(2), digest(1)],
        ["push", "v1", digest(1), digest(2)],
        ["push", "v1", null, digest(1)],
    ]);
    assert_eq!(changes.collect::<Value>(), expected);
    assert_eq!(history(&registry.config(), "team/app:v1").len(), 4);
}

#[test]
fn reading_the_history_leaves_the_storage_as_it_is() {
    let mut registry = Registry::roadstead(Options::default());
    registry.repository(APP).push("v1", &image(1));
    registry.stop();
    let own = registry.root().join("roadstead");
    fs::remove_dir_all(&own).expect("removed");
    assert_eq!(
        history(&registry.config(), "team/app:v1")[0]["cause"],
        "outside"
    );
    assert!(!own.try_exists().unwrap());
}

#[test]
fn nodes_compact_the_history_to_its_bound() {
    let (mut cluster, keys) = (Cluster::start(0), "http: {addr: '127.0.0.1:0'}\n");
    let images = [image(1), image(2)];
    for (node, image) in images.iter().enumerate() {
        cluster.add_with(keys, None);
        cluster.node(node).repository(APP).push("latest", image);
    }
    for turn in 0..127 {
        let app = cluster.node(0).repository(APP);
        app.push_manifest("latest", images[turn % 2].root())
            .expect_status(201);
    }
    let config = cluster.node_with(keys, None);

    // The leader compacts the last batches up to a minute later.
    wait_until(
        "the history is short",
        DEADLINE + std::time::Duration::from_mins(1),
        || {
            let changes = history(&config, APP);
            assert!(changes.len() >= 100 && changes.iter().all(|it| it["cause"] == "push"));
            changes.len() == 100
        },
    );
}

#[test]
fn a_refused_batch_fails_no_push_and_is_saved_later() {
    let registry = Registry::roadstead(Options::default());
    let obstacle = registry.root().join("roadstead/replication");
    fs::write(&obstacle, "no directory").expect("a file");
    let app = registry.repository(APP);
    app.push("v1", &image(1));
    app.delete_manifest("v1").expect_status(202);
    fs::remove_file(obstacle).expect("removed");
    wait_until("the batch is saved", DEADLINE, || {
        registry.root().join("roadstead/replication/notes").is_dir()
    });
    app.push("v2", &image(2));
    assert_eq!(history(&registry.config(), APP).len(), 3);
}

/// The tags that retention keeps in a copy without file times.
fn newest_in_copy(root: &Path) -> Vec<String> {
    let copy = scratch();
    Run::new("cp")
        .arg("-r")
        .arg(root.join("."))
        .arg(copy.path())
        .ok();
    let registry = Registry::roadstead(Options::default().root(copy.path()).yaml(NEWEST));
    command()
        .args(["retention", "run", "--config"])
        .arg(registry.config())
        .ok();
    registry.repository(APP).tags()
}

#[test]
fn push_times_outlast_copies_and_replication() {
    let mut first = Registry::roadstead(Options::default());
    // The repeated push counts.
    for seed in [4, 2, 5, 1, 3, 2] {
        first
            .repository(APP)
            .push(&format!("v{seed}"), &image(seed));
    }
    first.stop();
    assert_eq!(newest_in_copy(first.root()), ["v2"]);

    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    us.stop();
    fs::remove_dir_all(us.root()).expect("removed");
    Run::new("cp")
        .arg("-r")
        .arg(first.root())
        .arg(us.root())
        .ok();
    us.restart();
    eu.start(Options::default(), &[us.as_peer(FOLLOWING)]);
    eu.wait_for("all tags have arrived", || eu.stored_tags().len() == 5);
    eu.wait_for("each has its entry", || {
        history(&eu.config(), APP)
            .iter()
            .all(|it| it["peer"] == "us")
    });
    eu.stop();
    assert_eq!(newest_in_copy(eu.root()), ["v2"]);
}
