//! `roadstead verify` on a directory.

use std::path::{Path, PathBuf};
use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::registry::{command, program};
use roadstead_tests::{Content, Family, Image, Options, Registry, Run, scratch};

use super::{Harm, SOON, findings, key, layer_link, manifest_link, push_again, tag_link, verify};

/// The damaged file of a repository's image, its harm, and the finding.
const DAMAGE: [(&str, Harm, &str); 15] = [
    ("layer", Harm::Flipped, "damaged_blob"),
    ("layer", Harm::Truncated, "damaged_blob"),
    ("layer", Harm::Emptied, "damaged_blob"),
    ("layer", Harm::Removed, "missing_blob"),
    ("manifest", Harm::Flipped, "damaged_manifest"),
    ("manifest", Harm::Emptied, "damaged_manifest"),
    ("manifest", Harm::Removed, "missing_manifest"),
    ("layer link", Harm::Removed, "broken_blob_link"),
    ("layer link", Harm::Emptied, "broken_blob_link"),
    ("layer link", Harm::Flipped, "broken_blob_link"),
    ("manifest link", Harm::Removed, "broken_manifest_link"),
    ("manifest link", Harm::Emptied, "broken_manifest_link"),
    ("manifest link", Harm::Flipped, "broken_manifest_link"),
    ("tag", Harm::Emptied, "broken_tag"),
    ("tag", Harm::Flipped, "broken_tag"),
];
/// The rows from here on are links.
const LINKS: usize = 7;

fn file(root: &Path, name: &str, image: &Content, what: &str) -> PathBuf {
    let (layer, manifest) = (&image.blobs()[1].digest, &image.root().digest);
    match what {
        "layer" => root.join(key(layer)),
        "manifest" => root.join(key(manifest)),
        "layer link" => layer_link(root, name, layer),
        "manifest link" => manifest_link(root, name, manifest),
        _ => tag_link(root, name),
    }
}

/// A stopped registry with a repository for each kind of damage, their images, and the expected findings.
fn damaged() -> (Registry, Vec<(String, Content)>, Vec<String>) {
    let mut registry = Registry::roadstead(Options::default());
    let (mut images, mut expected) = (Vec::new(), Vec::new());
    for (n, (_, _, kind)) in (10..).zip(DAMAGE) {
        let (name, image) = (
            format!("app{n}"),
            Image::new(2600 + n).layers(1).layer_size(999).build(),
        );
        registry.repository(&name).push("v1", &image);
        expected.push(format!("{kind} {name}:v1"));
        images.push((name, image));
    }
    registry.stop();
    let sound = verify(&registry.config(), &["--content"], 0).text();
    assert!(
        sound.contains("hashed 45 blobs") && sound.ends_with("no damage found"),
        "{sound}"
    );
    for ((name, image), (what, harm, _)) in images.iter().zip(DAMAGE) {
        harm.to(&file(registry.root(), name, image, what));
    }
    (registry, images, expected)
}

#[test]
fn each_kind_of_damage_is_found_and_healed_by_a_push() {
    let (mut registry, images, expected) = damaged();
    let config = registry.config();
    let structure = verify(&config, &["--json", "--config"], 1).json();
    assert_eq!(
        findings(&structure["findings"]),
        expected[1..],
        "only a hash finds a flipped byte"
    );
    let content = verify(&config, &["--content", "--json"], 1).json();
    assert_eq!(findings(&content["findings"]), expected);
    let text = verify(&config, &[], 1).text();
    assert!(
        text.contains("affects: app10:v1\n  remedy: push the image again"),
        "{text}"
    );

    registry.restart();
    for (name, image) in &images {
        let repository = registry.repository(name);
        let answers = [
            repository.manifest("v1"),
            repository.blob(&image.blobs()[1].digest),
        ];
        assert!(
            answers.iter().any(|it| it.status == 404),
            "{name} is served"
        );
        push_again(&registry.image(name), image);
        repository.assert_serves("v1", image);
    }
    verify(&config, &["--content"], 0);
}

#[test]
fn links_are_repaired_and_no_tag_is_deleted() {
    for is_served in [false, true] {
        let (mut registry, images, expected) = damaged();
        if is_served {
            registry.restart();
        }
        let report = verify(&registry.config(), &["--content", "--repair", "--json"], 1).json();
        assert_eq!(findings(&report["repaired"]), expected[LINKS..]);
        assert_eq!(findings(&report["findings"]), expected[..LINKS]);
        if !is_served {
            registry.restart();
        }
        for (n, (name, image)) in images.iter().enumerate() {
            assert_eq!(registry.repository(name).tags(), ["v1"]);
            if n >= LINKS {
                registry.repository(name).assert_serves("v1", image);
            }
        }
    }
}

#[test]
fn a_shared_layer_names_all_its_images_and_a_collection_removes_none() {
    let mut registry = Registry::roadstead(Options::default());
    let [amd, arm] = ["amd64", "arm64"].map(|it| Image::new(2630).architecture(it).build());
    let index = Content::index(Family::Oci, &[amd.clone(), arm]);
    registry.repository("a").push("v1", &index);
    registry.repository("a").push("amd", &amd);
    registry
        .repository("b")
        .push(amd.root().digest.as_str(), &amd);
    registry.stop();
    Harm::Flipped.to(&registry.root().join(key(&amd.blobs()[1].digest)));
    let report = verify(&registry.config(), &["--content", "--json"], 1).json();
    let untagged = format!("damaged_blob b@{}", amd.root().digest);
    assert_eq!(
        findings(&report["findings"]),
        ["damaged_blob a:amd a:v1", untagged.as_str()]
    );

    command().arg("garbage-collect").arg(registry.config()).ok();
    for document in index.documents() {
        assert!(
            registry.root().join(key(&document.digest)).is_file(),
            "{} is gone",
            document.digest
        );
    }
}

#[test]
fn an_interrupted_check_of_the_content_continues() {
    let mut registry = Registry::roadstead(Options::default());
    let image = Image::new(2631).layers(40).layer_size(10_000).build();
    registry.repository("app").push("v1", &image);
    registry.stop();
    let first = image
        .blobs()
        .iter()
        .map(|it| &it.digest)
        .min()
        .expect("blobs");
    let last = image
        .blobs()
        .iter()
        .map(|it| &it.digest)
        .max()
        .expect("blobs");

    let (home, mut slow) = (scratch(), Command::new(program()));
    slow.args(["verify", "--content"]).arg(registry.config());
    slow.env("REGISTRY_VERIFY_BYTES", "10kB");
    let mut slow = Process::start(slow, &home.path().join("log"));
    slow.wait_for_log("progress", SOON, |log| {
        log.contains("hashed ").then_some(())
    });
    slow.kill();

    for digest in [first, last] {
        Harm::Flipped.to(&registry.root().join(key(digest)));
    }
    let continued = verify(&registry.config(), &["--content", "--json"], 1);
    assert!(
        continued.stderr.contains("interrupted check"),
        "{}",
        continued.stderr
    );
    let report = continued.json();
    assert_eq!(report["hashed"]["blobs"], 42);
    assert_eq!(
        findings(&report["findings"]).len(),
        1,
        "the first blob is not read again: {report}"
    );
    let anew = verify(&registry.config(), &["--content", "--json"], 1).json();
    assert_eq!(findings(&anew["findings"]).len(), 2, "{anew}");
}

#[test]
fn read_only_storage_is_checked_and_not_written() {
    let mut registry = Registry::roadstead(Options::default());
    let image = Image::new(2632).build();
    registry.repository("app").push("v1", &image);
    registry.stop();
    Harm::Flipped.to(&registry.root().join(key(&image.blobs()[1].digest)));
    let own = registry.root().join("roadstead");
    std::fs::remove_dir_all(&own).expect("a removal");
    for (option, code, words) in [
        ("--content", 1, "affects: app:v1"),
        ("--repair", 2, "read-only"),
    ] {
        let run = command().args(["verify", option]).arg(registry.config());
        let output = run
            .env("REGISTRY_STORAGE_MAINTENANCE_READONLY_ENABLED", "true")
            .output();
        assert_eq!(output.status.code(), Some(code), "{}", output.printed());
        assert!(output.printed().contains(words), "{}", output.printed());
    }
    assert!(!own.is_dir(), "the storage was written");
}

#[test]
fn a_disk_that_is_not_mounted_is_no_damage() {
    let mut registry = Registry::roadstead(Options::default());
    registry
        .repository("app")
        .push("v1", &Image::new(2633).build());
    registry.stop();
    let away = registry.root().join("away");
    for disk in [
        "docker/registry/v2/blobs",
        "docker/registry/v2/repositories",
    ] {
        let disk = registry.root().join(disk);
        std::fs::rename(&disk, &away).expect("a move");
        std::fs::create_dir(&disk).expect("a mount point");
        let report = verify(&registry.config(), &["--repair", "--json"], 2).json();
        assert!(
            report["error"].to_string().contains("is mounted"),
            "{report}"
        );
        std::fs::rename(&away, &disk).expect("a move");
    }
    verify(&away.join("config.yml"), &[], 2);
}

#[test]
fn a_repaired_tag_pushes_no_release_out_of_the_newest() {
    let rules =
        "retention: {interval: 0, rules: [{repositories: [app], tags: ['v*'], keep: {newest: 2}}]}";
    let registry = Registry::roadstead(Options::default().yaml(rules));
    let (root, repository) = (registry.root(), registry.repository("app"));
    let images = [1, 2, 3].map(|seed| Image::new(seed).build());
    for (image, tag) in images.iter().zip(["v1", "v2", "v3"]) {
        repository.push(tag, image);
    }
    Harm::Flipped.to(&tag_link(root, "app"));
    for (image, (tag, age)) in images.iter().zip([("v1", 9), ("v2", 6), ("v3", 3)]) {
        let tag = super::in_repository(root, "app", &format!("_manifests/tags/{tag}/current/link"));
        let files = [manifest_link(root, "app", &image.root().digest), tag];
        let touch = Run::new("touch").arg(format!("--date={age} days ago"));
        touch.args(files).ok();
    }
    verify(&registry.config(), &["--repair"], 0);
    repository.manifest("v1").expect_status(200);
    let run = command().args(["retention", "run", "--config"]);
    run.arg(registry.config()).ok();
    assert_eq!(repository.tags(), ["v2", "v3"]);
}
