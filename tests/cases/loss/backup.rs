//! `roadstead backup`: no accident of the registry, the command or the target loses a backup.

mod buckets;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use roadstead_tests::registry::command;
use roadstead_tests::{Content, Document, Image, Options, Registry, Run, scratch};
use serde_json::Value;
use tempfile::TempDir;

use super::DEADLINE;
use crate::collecting::full::SmallDisk;
use crate::retention::runs::has_any;

const REPOSITORIES: &str = "docker/registry/v2/repositories";

fn backup(config: &Path, target: &Path) -> Run {
    let run = command().arg("backup").arg(target).deadline(DEADLINE);
    run.arg("--config").arg(config)
}

#[track_caller]
fn back_up(registry: &Registry, target: &Path) -> Value {
    backup(&registry.config(), target).arg("--json").ok().json()
}

#[track_caller]
fn listed(target: &Path) -> Vec<Value> {
    let list = command().args(["backup", "--list", "--json"]).arg(target);
    serde_json::from_value(list.ok().json()["backups"].take()).expect("a list")
}

#[track_caller]
fn assert_refused(run: Run, cause: &str) {
    let refusal = run.fails().printed();
    assert!(refusal.contains(cause), "{refusal}");
}

/// A configuration file with this section `storage`.
fn config_file(home: &TempDir, name: &str, storage: &str) -> PathBuf {
    let file = home.path().join(name);
    fs::write(&file, format!("version: 0.1\nstorage:\n{storage}")).expect("a file");
    file
}

/// A new directory, and a configuration for it.
struct EmptyStorage {
    home: TempDir,
    config: PathBuf,
}

impl EmptyStorage {
    fn new() -> Self {
        let home = scratch();
        let storage = format!(
            "  filesystem: {{rootdirectory: {}/root}}\n",
            home.path().display()
        );
        let config = config_file(&home, "config.yml", &storage);
        Self { home, config }
    }

    fn root(&self) -> PathBuf {
        self.home.path().join("root")
    }

    fn restore(&self, target: &Path) -> Run {
        backup(&self.config, target).arg("--restore")
    }

    #[track_caller]
    fn assert_serves(&self, name: &str, tag: &str, image: &Content) {
        let restored = Registry::roadstead(Options::default().root(self.root()));
        restored.repository(name).assert_serves(tag, image);
    }
}

#[track_caller]
fn assert_restores(target: &Path, name: &str, tag: &str, image: &Content) {
    let empty = EmptyStorage::new();
    empty.restore(target).ok();
    empty.assert_serves(name, tag, image);
}

fn blob_file(root: &Path, blob: &Document) -> PathBuf {
    let hex = blob.digest.hex();
    root.join(format!(
        "docker/registry/v2/blobs/sha256/{}/{hex}/data",
        hex.split_at(2).0
    ))
}

fn collect(registry: &Registry) {
    let collection = command().args(["garbage-collect", "--now", "-m"]);
    collection.arg(registry.config()).ok();
}

fn with_image(name: &str, tag: &str, image: &Content) -> Registry {
    let registry = Registry::roadstead(Options::default());
    registry.repository(name).push(tag, image);
    registry
}

#[test]
fn a_backup_is_a_private_plain_storage_with_the_times_of_its_files() {
    let large = Image::new(1).layer_size(3 << 20).build();
    let small = Image::new(2).build();
    let registry = with_image("team/app", "v1", &large);
    registry.repository("team/app").push("gone", &large);
    let home = scratch();
    let target = home.path().join("backups/registry");
    back_up(&registry, &target);

    let app = registry.repository("team/app");
    app.push("v2", &small);
    app.delete_manifest("gone").expect_status(202);
    let second = back_up(&registry, &target);
    assert_eq!(second["copied"]["blobs"], small.documents().count());
    assert_eq!(second["backup"]["tags"], 2);
    assert_eq!(
        fs::metadata(&target).unwrap().permissions().mode() & 0o777,
        0o700
    );

    let reference = Registry::reference(&target);
    assert_eq!(reference.repository("team/app").tags(), ["v1", "v2"]);
    reference.repository("team/app").assert_serves("v1", &large);

    let empty = EmptyStorage::new();
    empty.restore(&target).ok();
    let link = format!("{REPOSITORIES}/team/app/_manifests/tags/v1/current/link");
    let time = |root: &Path| root.join(&link).metadata().unwrap().modified().unwrap();
    assert_eq!(time(&target), time(registry.root()));
    assert_eq!(time(&empty.root()), time(registry.root()));
    empty.assert_serves("team/app", "v2", &small);
}

#[test]
fn kept_backups_share_their_layers_until_the_last_one_goes() {
    roadstead_tests::shorten_protocol_times();
    let [first, second] = [1, 2].map(|seed| Image::new(seed).build());
    let registry = with_image("app", "latest", &first);
    let home = scratch();
    let target = home.path();
    backup(&registry.config(), target)
        .args(["--keep", "2"])
        .ok();

    registry.repository("app").push("latest", &second);
    collect(&registry);
    assert!(!has_any(registry.root(), first.blobs()));
    assert_eq!(
        back_up(&registry, target)["kept"],
        2,
        "--keep is remembered"
    );

    let earlier = EmptyStorage::new();
    assert_refused(
        earlier.restore(target).args(["--number", "7"]),
        "has no backup 7",
    );
    earlier.restore(target).args(["--number", "1"]).ok();
    earlier.assert_serves("app", "latest", &first);

    back_up(&registry, target);
    let backups = listed(target);
    assert_eq!(
        Vec::from_iter(backups.iter().map(|it| &it["number"])),
        [2, 3]
    );
    assert!(!has_any(target, first.blobs()));
    assert_restores(target, "app", "latest", &second);

    assert_eq!(backups[0]["missing"], 0);
    fs::remove_file(blob_file(target, &second.blobs()[0])).unwrap();
    assert_eq!(listed(target)[0]["missing"], 1);
}

#[test]
fn a_collection_in_the_target_takes_no_layer_of_an_earlier_backup() {
    roadstead_tests::shorten_protocol_times();
    let [first, second] = [1, 2].map(|seed| Image::new(seed).build());
    let registry = with_image("app", "latest", &first);
    let served = EmptyStorage::new();
    let target = &served.root();
    backup(&registry.config(), target)
        .args(["--keep", "2"])
        .ok();
    registry.repository("app").push("latest", &second);
    collect(&registry);
    back_up(&registry, target);

    let collection = |config: &Path| command().args(["garbage-collect", "--now"]).arg(config);
    assert_refused(collection(&served.config), "this storage holds backups");
    let running = Registry::roadstead(Options::default().root(target.clone()));
    assert_refused(collection(&running.config()), "this storage holds backups");

    let earlier = EmptyStorage::new();
    earlier.restore(target).args(["--number", "1"]).ok();
    collection(&earlier.config).ok();
    earlier.assert_serves("app", "latest", &first);

    fs::remove_dir_all(target.join("roadstead/snapshots")).unwrap();
    collect(&running);
    assert!(!has_any(target, first.blobs()));
}

#[test]
fn a_backup_writes_only_to_a_place_of_its_own() {
    let image = Image::new(1).build();
    let registry = with_image("app", "v1", &image);
    let config = registry.config();
    let home = scratch();
    fs::create_dir(home.path().join("photos")).unwrap();

    assert_refused(backup(&config, home.path()), "is not empty");
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1);
    assert_refused(backup(&config, registry.root()), "is not empty");
    let within = registry.root().join(REPOSITORIES).join("backup");
    assert_refused(backup(&config, &within), "is in the registry's storage");
    assert_refused(
        backup(&config, Path::new("s3://key:secret@bucket")),
        "write its settings into a file",
    );

    // After the loss of its disk, the registry is started on the backup, and the nightly job goes on.
    let target = home.path().join("backup");
    back_up(&registry, &target);
    let mut standby = Registry::roadstead(Options::default().root(&target));
    assert_refused(backup(&config, &target), "is in use");
    let later = Image::new(2).build();
    standby.repository("app").push("v2", &later);
    standby.stop();

    assert_refused(
        backup(&standby.config(), &target),
        "the registry's own storage",
    );
    assert_refused(backup(&config, &target), "1 image (app:v2)");
    assert_restores(&target, "app", "v2", &later);
}

#[test]
fn another_storage_replaces_no_backup() {
    let image = Image::new(1).build();
    let registry = with_image("app", "v1", &image);
    let home = scratch();
    back_up(&registry, home.path());

    let without_mount = Registry::roadstead(Options::default());
    assert_refused(backup(&without_mount.config(), home.path()), "has no image");
    let other = Image::new(2).build();
    without_mount.repository("app").push("v1", &other);
    assert_refused(
        backup(&without_mount.config(), home.path()),
        "is another storage",
    );

    assert!(!has_any(home.path(), other.blobs()));
    assert_restores(home.path(), "app", "v1", &image);
}

#[test]
fn a_backup_loses_only_the_tags_whose_removal_the_history_has() {
    let mut registry = Registry::roadstead(Options::default());
    let home = scratch();
    for (seed, name) in (1..).zip(["deleted", "moved", "team/app"]) {
        registry
            .repository(name)
            .push("v1", &Image::new(seed).build());
    }

    // Tags from the CNCF registry have no history.
    registry.stop();
    fs::remove_dir_all(registry.root().join("roadstead")).expect("the records");
    back_up(&registry, home.path());
    registry.restart();

    registry
        .repository("deleted")
        .delete_manifest("v1")
        .expect_status(202);
    registry
        .repository("moved")
        .push("v1", &Image::new(4).build());
    back_up(&registry, home.path());

    let repositories = registry.root().join(REPOSITORIES);
    fs::rename(repositories.join("team"), registry.root().join("team")).unwrap();
    assert_refused(
        backup(&registry.config(), home.path()),
        "lacks 1 tag (team/app:v1)",
    );

    fs::rename(registry.root().join("team"), repositories.join("team")).unwrap();
    fs::remove_dir_all(repositories.join("moved")).unwrap();
    assert_refused(backup(&registry.config(), home.path()), "moved:v1");
    assert_restores(home.path(), "moved", "v1", &Image::new(4).build());
}

#[test]
fn damage_in_the_registry_reaches_no_backup() {
    let [first, second] = [1, 2].map(|seed| Image::new(seed).build());
    let registry = with_image("app", "latest", &first);
    let home = scratch();
    backup(&registry.config(), home.path())
        .args(["--keep", "5"])
        .ok();

    fs::write(blob_file(registry.root(), &first.blobs()[0]), "cut off").unwrap();
    let warned = backup(&registry.config(), home.path()).ok().stderr;
    assert!(warned.contains("lacks 1 linked blob"), "{warned}");

    registry.repository("app").push("latest", &second);
    let layer = &second.blobs()[0];
    fs::write(
        blob_file(registry.root(), layer),
        vec![0; layer.bytes.len()],
    )
    .unwrap();
    assert_refused(
        backup(&registry.config(), home.path()).args(["--keep", "1"]),
        "affects: app:latest",
    );
    assert_eq!(
        listed(home.path()).len(),
        2,
        "a failed backup removes no earlier one"
    );
    assert_restores(home.path(), "app", "latest", &first);
}

#[test]
fn a_full_target_keeps_its_last_backup() {
    let first = Image::new(1).build();
    let registry = with_image("app", "latest", &first);
    let disk = SmallDisk::with_inodes(1000);
    back_up(&registry, &disk.root());

    let too_large = Image::new(2).layers(1).layer_size(33 << 20).build();
    registry.repository("app").push("latest", &too_large);
    assert_refused(backup(&registry.config(), &disk.root()), "is full");

    let verify = command()
        .args(["verify", "--content", "--backup"])
        .arg(disk.root());
    verify.arg("--config").arg(registry.config()).ok();
    assert_restores(&disk.root(), "app", "latest", &first);
}

#[test]
fn a_full_target_gets_room_from_a_lower_number_of_backups() {
    roadstead_tests::shorten_protocol_times();
    let registry = Registry::roadstead(Options::default());
    let disk = SmallDisk::with_inodes(1000);
    let keeping = |count| backup(&registry.config(), &disk.root()).args(["--keep", count]);
    let replace_image = |seed| {
        let image = Image::new(seed).layers(1).layer_size(12 << 20).build();
        registry.repository("app").push("latest", &image);
        collect(&registry);
    };

    for seed in 1..=2 {
        replace_image(seed);
        keeping("3").ok();
    }
    replace_image(3);
    assert_refused(keeping("3"), "is full");
    assert_eq!(listed(&disk.root()).len(), 2);

    keeping("1").ok();
    assert_eq!(listed(&disk.root())[0]["number"], 3);
}

#[test]
fn a_restore_needs_an_empty_storage_and_names_damaged_images() {
    let [damaged, sound] = [1, 2].map(|seed| Image::new(seed).build());
    let mut registry = with_image("app", "damaged", &damaged);
    registry.repository("app").push("sound", &sound);
    let home = scratch();
    back_up(&registry, home.path());

    let config = registry.config();
    assert_refused(
        backup(&config, home.path()).arg("--restore"),
        "stop the registry",
    );
    registry.stop();
    assert_refused(
        backup(&config, home.path()).arg("--restore"),
        "needs an empty storage",
    );

    // A package starts its service at the installation.
    let empty = EmptyStorage::new();
    Registry::roadstead(Options::default().root(empty.root())).stop();
    let layer = &damaged.blobs()[0];
    fs::write(blob_file(home.path(), layer), vec![0; layer.bytes.len()]).unwrap();
    assert_refused(empty.restore(home.path()), "affects: app:damaged");
    empty.assert_serves("app", "sound", &sound);
}

#[test]
fn a_copy_by_another_program_is_restored() {
    let image = Image::new(1).build();
    let mut registry = with_image("app", "v1", &image);
    registry.stop();
    assert_restores(registry.root(), "app", "v1", &image);
}
