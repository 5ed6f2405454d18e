//! Commands that root runs on the storage of the registry's user.

use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt as _;

use roadstead_tests::registry::{command, program};
use roadstead_tests::{Image, Options, Registry, Run, scratch};

#[test]
fn commands_of_root_leave_only_files_of_the_storage_s_owner() {
    roadstead_tests::tools::require_root();
    for words in [
        "verify --content",
        "garbage-collect",
        "usage",
        "retention restore",
        "tag-referrers",
    ] {
        let home = scratch();
        // Only root can pass, as at systemd's /var/lib/private.
        set_permissions(home.path(), Permissions::from_mode(0o700)).expect("a mode");
        let (root, config) = (home.path().join("root"), home.path().join("config.yml"));
        for part in ["blobs/sha256", "repositories"] {
            std::fs::create_dir_all(root.join("docker/registry/v2").join(part)).expect("a backup");
        }
        let yaml = format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\n",
            root.display()
        );
        std::fs::write(&config, yaml).expect("a configuration");
        Run::new("chown").args(["-R", "4321:4321"]).arg(&root).ok();

        Run::new(program())
            .args(words.split(' '))
            .arg("--config")
            .arg(&config)
            .ok();

        assert!(root.join("roadstead").is_dir(), "{words}");
        let others = Run::new("find")
            .arg(&root)
            .args(["-uid", "0", "-o", "-gid", "0"]);
        assert_eq!(others.ok().text(), "", "{words}");
    }
}

#[test]
fn a_quiet_collection_does_not_name_its_user() {
    roadstead_tests::tools::require_root();
    let mut registry = Registry::roadstead(Options::default());
    registry
        .repository("app")
        .push("v1", &Image::new(1).build());
    registry.stop();
    Run::new("chown")
        .args(["-R", "4321:4321"])
        .arg(registry.root())
        .ok();

    let collection = command().args(["garbage-collect", "--quiet"]);
    let output = collection.arg(registry.config()).ok();

    assert_eq!(output.printed().trim(), "");
}
