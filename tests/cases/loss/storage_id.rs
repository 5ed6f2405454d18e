//! A single registry with a state directory refuses any storage but its own.

use std::fs;
use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, Run, Seaweed, scratch};

use crate::cluster::nodes::Cluster;

const REFUSAL: &str = "is another storage than this registry has served";

fn with_state(state: &Path) -> Options {
    Options::default().yaml(&format!("metadata: {{dir: {}}}", state.display()))
}

/// The server and its check. Returns the server's message.
#[track_caller]
fn assert_refused(config: &Path, with_variables: impl Fn(Run) -> Run) -> String {
    let run = |words: &[&str]| {
        let printed = with_variables(command())
            .args(words)
            .arg(config)
            .fails()
            .printed();
        assert!(printed.contains(REFUSAL), "{words:?}: {printed}");
        printed
    };

    run(&["check", "--connect"]);
    run(&["serve"])
}

#[test]
fn a_start_without_the_mount_is_refused_and_leaves_the_mount_point_empty() {
    let state = scratch();
    let mut registry = Registry::roadstead(with_state(state.path()));
    let image = Image::new(1).build();
    registry.repository("app").push("v1", &image);
    registry.stop();

    let root = registry.root().to_owned();
    let disk = root.with_extension("disk");
    fs::rename(&root, &disk).unwrap();
    fs::create_dir(&root).unwrap();
    assert_refused(&registry.config(), |run| run);
    assert_eq!(fs::read_dir(&root).unwrap().count(), 0);

    // A restored backup has the id.
    Run::new("cp").arg("-aT").arg(&disk).arg(&root).ok();
    registry.restart();
    registry.repository("app").assert_serves("v1", &image);
}

/// A package starts its service at the installation.
#[test]
fn a_registry_remembers_only_a_storage_with_images() {
    let state = scratch();
    Registry::roadstead(with_state(state.path())).stop();

    let mut former = Registry::roadstead(Options::default());
    former.repository("app").push("v1", &Image::new(1).build());
    former.stop();
    let mut registry = Registry::roadstead(with_state(state.path()).root(former.root()));
    registry.stop();

    let mount_point = scratch();
    assert_refused(&registry.config(), |run| {
        run.env(
            "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY",
            mount_point.path(),
        )
    });
}

#[test]
fn another_volume_is_served_only_after_the_remedy_in_the_refusal() {
    let state = scratch();
    let of_systemd = state.path().display().to_string();
    let mut registry = Registry::roadstead(Options::default().env("STATE_DIRECTORY", &of_systemd));
    registry
        .repository("app")
        .push("v1", &Image::new(2).build());
    registry.stop();

    let mut other = Registry::roadstead(Options::default());
    let image = Image::new(1).build();
    other.repository("other").push("v1", &image);
    other.stop();
    fs::remove_dir_all(registry.root()).unwrap();
    fs::rename(other.root(), registry.root()).unwrap();

    let refusal = assert_refused(&registry.config(), |run| {
        run.env("STATE_DIRECTORY", &of_systemd)
    });
    let collection = command()
        .env("STATE_DIRECTORY", &of_systemd)
        .arg("garbage-collect");
    let printed = collection.arg(registry.config()).fails().printed();
    assert!(printed.contains(REFUSAL), "{printed}");

    let file = state.path().join("storage-id");
    assert!(
        refusal.contains(&format!("remove {}", file.display())),
        "{refusal}"
    );

    fs::remove_file(file).unwrap();
    registry.restart();
    registry.repository("other").assert_serves("v1", &image);
}

#[test]
fn a_single_registry_refuses_a_mistyped_root_in_its_bucket() {
    let (seaweed, state) = (Seaweed::start(), scratch());
    let mut registry =
        Registry::roadstead(with_state(state.path()).storage(seaweed.storage("own-root")));
    registry
        .repository("app")
        .push("v1", &Image::new(1).build());
    registry.stop();

    assert_refused(&registry.config(), |run| {
        run.env("REGISTRY_STORAGE_S3_ROOTDIRECTORY", "/mistyped-root")
    });
    assert_eq!(seaweed.keys("mistyped-root"), [""; 0]);

    registry.restart();
    assert_eq!(registry.repository("app").tags(), ["v1"]);
}

#[test]
fn the_id_outlasts_a_change_to_a_cluster_and_back() {
    let state = scratch();
    let mut cluster = Cluster::start(0);
    let mut registry = Registry::roadstead(with_state(state.path()).root(cluster.root()));
    let image = Image::new(1).build();
    registry.repository("app").push("v1", &image);
    registry.stop();
    let id = fs::read(cluster.root().join("roadstead/store")).expect("the storage has an id");

    // The members of a new cluster know no storage yet.
    let keys = format!(
        "http:\n  addr: 127.0.0.1:0\nmetadata: {{dir: {}}}\n",
        state.path().display()
    );
    let mount_point = scratch();
    let refusal = cluster.refused(&cluster.node_with(&keys, Some(mount_point.path())));
    assert!(refusal.contains(REFUSAL), "{refusal}");

    cluster.add_with(&keys, None);
    cluster
        .node(0)
        .repository("app")
        .assert_serves("v1", &image);
    cluster.stop(0);

    let options = with_state(state.path()).root(cluster.root());
    let registry = Registry::roadstead(options.starts_within(super::DEADLINE));
    registry.repository("app").assert_serves("v1", &image);
    assert_eq!(
        fs::read(cluster.root().join("roadstead/store")).unwrap(),
        id
    );
}
