//! The documented backup of a running registry.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use roadstead_tests::registry::{command, program};
use roadstead_tests::{Image, Options, Registry, Run, scratch, wait_until};

use super::DEADLINE;
use crate::retention::runs::has_any;

/// Says that it has copied, and ends when the test has answered.
const PAUSING_RSYNC: &str = r#"#!/bin/sh
/usr/bin/rsync "$@" || exit
touch copied
while [ -e copied ]; do sleep 0.02; done
"#;

/// The manual's script, for a backup in `home`.
fn script(registry: &Registry, home: &Path) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/backup.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let (_, section) = page.split_once("\n## Backup\n").expect("the section");
    let script = section.split("```").nth(1).expect("commands");
    script
        .trim_start_matches("sh")
        .replace("/var/lib/registry", &registry.root().display().to_string())
        .replace("to=/backup", &format!("to={}", home.display()))
        .replace(
            "roadstead verify",
            &format!("{} verify", program().display()),
        )
        .replace("config.yml", &registry.config().display().to_string())
}

/// Runs the script, and `meanwhile` after each of its copies. Returns whether the script has succeeded.
fn back_up(registry: &Registry, home: &Path, mut meanwhile: impl FnMut(u64)) -> bool {
    let rsync = home.join("rsync");
    std::fs::write(&rsync, PAUSING_RSYNC).expect("a script");
    std::fs::set_permissions(&rsync, std::fs::Permissions::from_mode(0o755)).expect("a mode");
    let backup = Run::new("sh")
        .args(["-c", &script(registry, home)])
        .dir(home)
        .deadline(DEADLINE);
    let backup = backup.env("PATH", format!("{}:/usr/bin:/bin", home.display()));
    let backup = std::thread::spawn(|| backup.output());

    let copied = home.join("copied");
    let mut copies = 0;
    wait_until("the backup has ended", DEADLINE, || {
        if copied.is_file() {
            copies += 1;
            meanwhile(copies);
            std::fs::remove_file(&copied).expect("the backup goes on");
        }
        backup.is_finished()
    });
    assert!(copies > 3, "the script has made its copies");
    backup.join().expect("the script ends").status.success()
}

#[test]
fn a_tag_that_moves_during_the_documented_backup_has_a_whole_image_in_it() {
    let registry = Registry::roadstead(Options::default());
    let home = scratch();
    let app = registry.repository("team/app");
    app.push("latest", &Image::new(0).build());

    assert!(back_up(&registry, home.path(), |copy| {
        app.push("latest", &Image::new(copy).build());
        app.push(&format!("v{copy}"), &Image::new(copy).build());
    }));

    let restored = Registry::roadstead(Options::default().root(home.path().join("registry")));
    restored
        .repository("team/app")
        .assert_serves("latest", &Image::new(0).build());
}

#[test]
fn a_backup_that_a_collection_breaks_fails_and_leaves_the_last_one() {
    roadstead_tests::shorten_protocol_times();
    let registry = Registry::roadstead(Options::default());
    let home = scratch();
    let backup = home.path().join("registry");
    let app = registry.repository("team/app");
    let [first, second] = [1, 2].map(|seed| Image::new(seed).build());
    app.push("latest", &first);
    assert!(back_up(&registry, home.path(), drop));

    let after_the_links = |copy| {
        if copy == 3 {
            app.push("latest", &second);
            command()
                .args(["garbage-collect", "--now", "-m"])
                .arg(registry.config())
                .ok();
        }
    };
    assert!(!back_up(&registry, home.path(), after_the_links));
    assert!(has_any(&backup, first.blobs()));

    assert!(back_up(&registry, home.path(), drop));
    assert!(!has_any(&backup, first.blobs()));
    let restored = Registry::roadstead(Options::default().root(backup));
    restored
        .repository("team/app")
        .assert_serves("latest", &second);
}

#[test]
fn a_backup_replaces_no_directory_that_it_has_not_made() {
    let registry = Registry::roadstead(Options::default());
    registry
        .repository("app")
        .push("latest", &Image::new(1).build());
    let home = scratch();
    let foreign = home.path().join("registry/photos");
    std::fs::create_dir_all(&foreign).expect("a directory");

    let refused = Run::new("sh")
        .args(["-c", &script(&registry, home.path())])
        .fails()
        .printed();
    assert!(refused.contains("choose a new path"), "{refused}");
    assert!(foreign.is_dir());
}

#[track_caller]
fn assert_backup_refused(registry: &Registry, home: &Path, cause: &str) {
    let backup = Run::new("sh").args(["-c", &script(registry, home)]);
    let refusal = backup.deadline(DEADLINE).fails().printed();
    assert!(refusal.contains(cause), "{refusal}");
}

#[test]
fn a_copy_of_another_storage_replaces_no_backup() {
    let registry = Registry::roadstead(Options::default());
    let home = scratch();
    let backup = home.path().join("registry");
    let image = Image::new(1).build();
    registry.repository("app").push("v1", &image);
    assert!(back_up(&registry, home.path(), drop));

    let without_mount = Registry::roadstead(Options::default());
    without_mount
        .repository("app")
        .push("v1", &Image::new(2).build());
    assert_backup_refused(&without_mount, home.path(), "it is of another storage");

    // As release 1.2.0 has made it.
    std::fs::remove_file(backup.join("roadstead/store")).expect("the backup has an id");
    assert_backup_refused(&without_mount, home.path(), "does not explain (app:v1)");
    assert!(has_any(&backup, image.blobs()));
    assert!(back_up(&registry, home.path(), drop));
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
    std::fs::remove_dir_all(registry.root().join("roadstead")).expect("the records");
    registry.restart();
    assert!(back_up(&registry, home.path(), drop));

    registry
        .repository("deleted")
        .delete_manifest("v1")
        .expect_status(202);
    registry
        .repository("moved")
        .push("v1", &Image::new(4).build());
    assert!(back_up(&registry, home.path(), drop));

    let team = registry.root().join("docker/registry/v2/repositories/team");
    std::fs::remove_dir_all(team).expect("the repositories");
    assert_backup_refused(&registry, home.path(), "does not explain (team/app:v1)");

    std::fs::rename(home.path().join("registry"), home.path().join("kept")).expect("the remedy");
    assert!(back_up(&registry, home.path(), drop));
}
