//! A collection also removes what deletions leave behind: entries in the indexes of tags, and emptied repositories.

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, shorten_protocol_times};

use super::requested::{GC, output_of};

fn push_and_delete(registry: &Registry, name: &str, seed: u64) {
    let image = Image::new(seed).build();
    let repository = registry.repository(name);
    repository.push("v1", &image);
    repository
        .delete_manifest(image.root().digest.as_str())
        .expect_status(202);
}

fn leaves_no_litter(collect: impl Fn(&mut Registry)) {
    shorten_protocol_times();
    let mut registry = Registry::roadstead(Options::default().yaml(GC));
    let builds = [1, 2, 3].map(|seed| Image::new(seed).build());
    let app = registry.repository("team/app");
    for build in &builds {
        app.push("latest", build);
    }
    for build in &builds[..2] {
        app.delete_manifest(build.root().digest.as_str())
            .expect_status(202);
    }
    push_and_delete(&registry, "team", 4);
    push_and_delete(&registry, "branch/fix/app", 5);

    // An earlier release has collected this one.
    let repositories = registry.root().join("docker/registry/v2/repositories");
    std::fs::create_dir_all(repositories.join("old/_manifests/tags")).expect("a directory");

    collect(&mut registry);

    let entries = |path: &str| {
        std::fs::read_dir(repositories.join(path))
            .expect(path)
            .count()
    };
    assert_eq!(entries("team/app/_manifests/tags/latest/index/sha256"), 1);
    assert_eq!([entries(""), entries("team")], [1, 1]);
    let catalog = registry.client().get("/v2/_catalog").text();
    assert_eq!(catalog.trim(), r#"{"repositories":["team/app"]}"#);
    registry
        .repository("team/app")
        .assert_serves("latest", &builds[2]);

    let history = command().args(["history", "branch/fix/app", "--config"]);
    let history = history.arg(registry.config()).ok().text();
    assert!(history.contains("v1"), "{history}");

    let emptied = registry.repository("branch/fix/app");
    emptied.push("v2", &builds[0]);
    emptied.assert_serves("v2", &builds[0]);
}

#[test]
fn a_running_registry_leaves_no_litter() {
    leaves_no_litter(|registry| drop(output_of(&registry.config(), &["--now"])));
}

#[test]
fn a_stopped_registry_leaves_no_litter() {
    leaves_no_litter(|registry| {
        registry.stop();
        output_of(&registry.config(), &[]);
        registry.restart();
    });
}

#[test]
fn a_damaged_directory_among_the_tags_keeps_no_garbage() {
    let mut registry = Registry::roadstead(Options::default());
    push_and_delete(&registry, "app", 1);
    push_and_delete(&registry, "other", 2);
    registry.stop();

    let repositories = registry.root().join("docker/registry/v2/repositories");
    let damaged = repositories.join("app/_manifests/tags/v1 (copy)");
    std::fs::create_dir_all(&damaged).expect("a directory");
    std::fs::write(damaged.join("notes"), "kept").expect("a file");

    output_of(&registry.config(), &[]);
    assert!(!repositories.join("other").is_dir());
    assert!(damaged.is_dir());
}

#[test]
fn a_storage_whose_last_repository_is_gone_is_collected_and_used_again() {
    let mut registry = Registry::roadstead(Options::default());
    for seed in [1, 2] {
        push_and_delete(&registry, "app", seed);
        registry.stop();
        output_of(&registry.config(), &[]);
        output_of(&registry.config(), &[]);
        assert!(
            !registry
                .root()
                .join("docker/registry/v2/repositories/app")
                .is_dir()
        );
        registry.restart();
    }
}
