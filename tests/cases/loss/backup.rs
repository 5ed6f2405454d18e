//! The documented backup of a running registry.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use roadstead_tests::{Image, Options, Registry, Run, scratch, wait_until};

use super::DEADLINE;

/// Says that it has copied, and ends when the test has answered.
const PAUSING_RSYNC: &str = r#"#!/bin/sh
/usr/bin/rsync "$@" || exit
touch copied
while [ -e copied ]; do sleep 0.02; done
"#;

#[test]
fn a_tag_that_moves_during_the_documented_backup_has_a_whole_image_in_it() {
    let (registry, home) = (Registry::roadstead(Options::default()), scratch());
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/backup.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let (_, section) = page.split_once("\n## Backup\n").expect("the section");
    let script = section.split("```").nth(1).expect("commands");
    let script = script
        .trim_start_matches("sh")
        .replace("/var/lib/registry", &registry.root().display().to_string())
        .replace("/backup", "backup");
    let rsync = home.path().join("rsync");
    std::fs::write(&rsync, PAUSING_RSYNC).expect("a script");
    std::fs::set_permissions(&rsync, std::fs::Permissions::from_mode(0o755)).expect("a mode");
    let backup = Run::new("sh").args(["-ec", &script]).dir(home.path());
    let backup = backup.env("PATH", format!("{}:/usr/bin:/bin", home.path().display()));

    let mut images = Vec::new();
    let mut move_tag = || {
        let image = Image::new(images.len() as u64).build();
        registry.repository("team/app").push("latest", &image);
        images.push(image);
    };
    move_tag();
    let (backup, copied) = (
        std::thread::spawn(|| backup.ok()),
        home.path().join("copied"),
    );
    wait_until("the backup has ended", DEADLINE, || {
        if copied.is_file() {
            move_tag();
            std::fs::remove_file(&copied).expect("the backup goes on");
        }
        backup.is_finished()
    });
    backup.join().expect("the backup succeeds");
    assert!(images.len() > 2, "the tag has moved between the passes");

    let restored = Registry::roadstead(Options::default().root(home.path().join("backup")));
    let repository = restored.repository("team/app");
    repository.assert_serves("latest", &images[0]);
}
