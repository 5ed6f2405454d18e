//! A listed peer that is restored from a backup, and sites that begin as copies of each other.

use std::fs;

use roadstead_tests::site::{FOLLOWING, peer};
use roadstead_tests::{Options, Registry, Run, Site, free_port, scratch};
use tempfile::TempDir;

use super::sites::{APP, copy_tree, image, status_when};

/// A registry without a feed, and a site that follows its deletions.
struct Listed {
    old: Registry,
    eu: Site,
    backup: TempDir,
}

impl Listed {
    fn new() -> Self {
        let options = Options::default().at(([127, 0, 0, 1], free_port()).into());
        let (old, mut eu) = (Registry::roadstead(options), Site::new("eu"));
        let keys = format!("interval: 1s\n{FOLLOWING}");
        eu.start(Options::default(), &[peer("old", &old.url(), &keys)]);
        let backup = scratch();
        Self { old, eu, backup }
    }

    fn push(&self, repository: &str, tag: &str, seed: u64) {
        self.old.repository(repository).push(tag, &image(seed));
        self.eu.wait_for_tag(repository, tag, &image(seed));
    }

    fn back_up(&self) {
        copy_tree(
            &self.old.root().join("docker"),
            &self.backup.path().join("docker"),
        );
    }

    fn restore(&mut self) {
        self.old.stop();
        copy_tree(
            &self.backup.path().join("docker"),
            &self.old.root().join("docker"),
        );
        self.old.restart();
    }

    #[track_caller]
    fn wait_for_held(&self, deletions: u64, conflicts: u64) {
        status_when(&self.eu, "the changes wait", |peer| {
            peer["held_deletions"] == deletions
                && peer["waiting_conflicts"] == conflicts
                && peer["hints"].to_string().contains("backup") == (deletions + conflicts > 0)
        });
    }
}

#[test]
fn a_restored_listed_peer_changes_no_tag_until_an_operator_decides() {
    let mut sites = Listed::new();
    sites.push(APP, "prod", 1);
    sites.push("team/web", "v1", 2);
    sites.back_up();
    sites.push(APP, "prod", 3);
    for tag in ["v2", "v3"] {
        sites.push("team/web", tag, 4);
    }
    let before = sites.eu.stored_tags();
    sites.restore();
    sites.wait_for_held(2, 1);
    sites.eu.stop();
    sites.eu.restart();
    sites.push("team/web", "later", 5);
    let mut after = sites.eu.stored_tags();
    after.remove("team/web:later");
    assert_eq!(after, before);

    // One tag is wanted, and the other is not.
    sites.push("team/web", "v2", 4);
    sites.wait_for_held(1, 1);
    let eu = &sites.eu;
    for words in [["confirm", "old"], ["accept", "team/app:prod"]] {
        eu.wait_for("the command is taken", || {
            eu.command(&["replication"])
                .args(words)
                .output()
                .status
                .success()
        });
    }
    eu.wait_for_no_tag("team/web", "v3");
    eu.wait_for_tag(APP, "prod", &image(1));
    sites.wait_for_held(0, 0);
}

#[test]
fn a_clients_changes_at_a_listed_peer_are_followed_but_a_lost_tag_of_an_older_image_waits() {
    let mut sites = Listed::new();
    for (tag, seed) in [("rc", 1), ("own", 2), ("prod", 3), ("prod", 4)] {
        sites.push(APP, tag, seed);
    }
    let app = sites.old.repository(APP);
    app.delete_manifest("own").expect_status(202);
    // A rollback, and the removal of the bad image.
    app.push("prod", &image(3));
    app.delete_manifest(image(4).root().digest.as_str())
        .expect_status(202);
    sites.eu.wait_for_no_tag(APP, "own");
    sites.eu.wait_for_tag(APP, "prod", &image(3));

    sites.back_up();
    sites.push(APP, "v1", 1);
    sites.restore();
    sites.wait_for_held(1, 0);
    assert!(sites.eu.stored_tag(APP, "v1").is_some());
}

#[test]
fn without_any_records_an_earlier_copy_loses_in_spite_of_its_newer_files() {
    let (mut us, mut eu, backup) = (Site::new("us"), Site::new("eu"), scratch());
    for site in [&mut us, &mut eu] {
        site.start(Options::default(), &[]);
    }
    us.repository(APP).push("prod", &image(1));
    copy_tree(&us.root().join("docker"), &backup.path().join("docker"));
    us.repository(APP).push("prod", &image(2));
    for site in [&mut us, &mut eu] {
        site.stop();
        // A site that stops at once has none yet.
        let records = site.root().join("roadstead/replication");
        assert!(fs::remove_dir_all(&records).is_ok() || !records.is_dir());
    }
    Run::new("cp")
        .arg("-r")
        .arg(backup.path().join("docker"))
        .arg(eu.root())
        .ok();
    let link = "docker/registry/v2/repositories/team/app/_manifests/tags/prod/current/link";
    Run::new("touch")
        .args(["-d", "yesterday"])
        .arg(us.root().join(link))
        .ok();
    us.start(Options::default(), &[eu.as_peer(FOLLOWING)]);
    eu.start(Options::default(), &[us.as_peer(FOLLOWING)]);
    eu.wait_for_tag(APP, "prod", &image(2));
    us.wait_for_tag(APP, "prod", &image(2));
    status_when(&eu, "the conflict is shown", |peer| {
        peer["recent_conflicts"] == 1
    });
    eu.command(&["replication", "restore", "team/app:prod"])
        .ok();
    us.wait_for_tag(APP, "prod", &image(1));
}

#[test]
fn a_source_that_is_restored_without_records_and_file_times_rolls_no_receiver_back() {
    let ((mut us, eu), backup) = (Site::one_way(FOLLOWING), scratch());
    us.repository(APP).push("prod", &image(1));
    copy_tree(&us.root().join("docker"), &backup.path().join("docker"));
    us.repository(APP).push("prod", &image(2));
    eu.wait_for_tag(APP, "prod", &image(2));
    us.stop();
    fs::remove_dir_all(us.root()).expect("removed");
    Run::new("cp")
        .arg("-r")
        .arg(backup.path())
        .arg(us.root())
        .ok();
    us.restart();
    status_when(&eu, "the conflict is shown", |peer| {
        peer["recent_conflicts"] == 1
    });
    eu.repository(APP).assert_serves("prod", &image(2));
}
