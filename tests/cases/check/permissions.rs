//! Directories that another user has left, and links to disks that are not mounted.

use std::fs::{Permissions, create_dir_all, remove_dir, remove_file, set_permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::registry::{command, program};
use roadstead_tests::{Run, scratch, wait_until};

use super::storage::{UNPRIVILEGED, protect};
use super::{Checked, SOON};

const PERMISSIONS: &str = "storage: permissions";

/// Writes a configuration whose storage is `root` in this directory. Returns the file, and the top of the layout.
fn configure(home: &Path, more: &str) -> (PathBuf, PathBuf) {
    let (root, file) = (home.join("root"), home.join("config.yml"));
    let yaml = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: '{}'}}}}\nhttp: {{addr: '127.0.0.1:0'}}\n{more}",
        root.display()
    );
    std::fs::write(&file, yaml).expect("a configuration");
    let layout = root.join("docker/registry/v2");
    create_dir_all(&layout).expect("a directory");
    (file, layout)
}

fn check(file: &Path) -> Checked {
    let run = Run::new("setpriv").args(UNPRIVILEGED).arg(program());
    Checked::by(
        run.args(["check", "--connect", "--timeout", "1m"])
            .arg(file),
    )
}

/// Starts a registry, and waits for a line of its log with both texts.
fn start_logs(file: &Path, texts: [&str; 2]) {
    let (mut command, logs) = (Command::new("setpriv"), scratch());
    command.args(UNPRIVILEGED).arg(program());
    command.arg("serve").arg(file).env_clear();
    let process = Process::start(command, &logs.path().join("log"));
    wait_until("the start warns", SOON, || {
        let log = process.log();
        log.lines()
            .any(|line| texts.iter().all(|it| line.contains(it)))
    });
}

#[test]
fn a_directory_that_only_some_pushes_need_is_named() {
    let home = scratch();
    let (file, layout) = configure(home.path(), "");
    for unused in ["repositories/lost+found", "blobs/sha256/lost+found"] {
        protect(&layout.join(unused));
    }
    check(&file).passes();
    for name in [
        "blobs/sha256/fe",
        "repositories/team",
        "repositories/a/b/_manifests/tags/latest",
    ] {
        protect(&layout.join(name));
        check(&file)
            .fails(&[PERMISSIONS])
            .has(PERMISSIONS, "failed", name);
        start_logs(&file, ["pushes will fail", name]);
        remove_dir(layout.join(name)).expect("an empty directory");
    }
    for number in 0..2000 {
        create_dir_all(layout.join(format!("repositories/r{number}"))).expect("a directory");
    }
    check(&file).has(PERMISSIONS, "ok", "the others");
}

#[test]
fn a_link_to_a_missing_disk_fails() {
    let home = scratch();
    let (file, layout) = configure(home.path(), "");
    let link = |name: &str| symlink(home.path().join("gone"), layout.join(name)).expect("a link");
    link("blobs");
    check(&file).has("storage: list", "failed", "mount the disk");
    start_logs(&file, ["pushes will fail", "mount the disk"]);
    remove_file(layout.join("blobs")).expect("a link");
    create_dir_all(layout.join("repositories")).expect("a directory");
    link("repositories/team");
    check(&file).has(PERMISSIONS, "failed", "team is a link");
}

#[test]
fn an_unwritable_directory_of_roadstead_fails_commands_and_not_pushes() {
    let home = scratch();
    let (file, _) = configure(home.path(), "");
    protect(&home.path().join("root/roadstead/uploads"));
    protect(&home.path().join("root/roadstead"));
    let names_commands = || {
        check(&file)
            .fails(&["storage: records"])
            .has("storage: records", "failed", "token create");
    };
    names_commands();
    start_logs(&file, ["pushes work", "token create"]);
    names_commands();
}

#[test]
fn a_missing_htpasswd_file_that_the_start_cannot_create_fails() {
    let home = scratch();
    let users = home.path().join("etc/auth/htpasswd");
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n",
        users.display()
    );
    let (file, _) = configure(home.path(), &auth);
    check(&file).passes().has("auth", "warning", "creates it");
    protect(&home.path().join("etc"));
    check(&file)
        .fails(&["auth"])
        .has("auth", "failed", "fails to create");
}

/// Lets other users enter a scratch directory.
fn open_to_all(directory: &Path) {
    set_permissions(directory, Permissions::from_mode(0o755)).expect("a mode");
}

#[test]
fn root_checks_the_files_as_the_owner_of_the_storage() {
    roadstead_tests::tools::require_root();
    let home = tempfile::tempdir_in("/tmp").expect("a directory");
    open_to_all(home.path());
    let users = home.path().join("htpasswd");
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n",
        users.display()
    );
    let (file, _) = configure(home.path(), &auth);
    command()
        .args(["htpasswd", "-cb"])
        .arg(&users)
        .args(["ann", "secret"])
        .ok();
    let root = home.path().join("root");
    Run::new("chown").args(["-R", "4321:4321"]).arg(root).ok();

    let remedy = format!("`chown 4321 {}`", users.display());
    let refused = super::command(&file).fails().text();
    for words in ["belongs to user root", "runs as user 4321", &remedy] {
        assert!(refused.contains(words), "{refused}");
    }
    let noted = command().arg("check").arg(&file).ok().stderr;
    assert!(noted.contains(&remedy), "{noted}");

    Run::new("chown").arg("4321").arg(&users).ok();
    Checked::file(&file).passes();
}

#[test]
fn a_refused_storage_is_reported_with_its_owner_the_user_and_the_remedy() {
    roadstead_tests::tools::require_root();
    let home = tempfile::tempdir_in("/tmp").expect("a directory");
    open_to_all(home.path());
    let (file, _) = configure(home.path(), "");
    let root = home.path().join("root");
    let refusal = |words: &str| {
        // The user may be unable to reach the program's directory, so root opens it.
        let script = format!(
            "exec setpriv --reuid=4321 --regid=4321 --clear-groups /proc/self/fd/3 {words} \"$1\" 3<\"$0\""
        );
        let run = Run::new("sh").args(["-c", &script]).arg(program());
        run.arg(&file).fails().stderr
    };

    let started = refusal("serve");
    set_permissions(&root, Permissions::from_mode(0o700)).expect("a mode");
    let asked = refusal("usage");

    let remedy = format!("`chown -R 4321 {}`", root.display());
    for refused in [started, asked] {
        for words in ["belongs to user root", "runs as user 4321", &remedy] {
            assert!(refused.contains(words), "{refused}");
        }
        assert!(!refused.contains("readonly"), "{refused}");
    }
}
