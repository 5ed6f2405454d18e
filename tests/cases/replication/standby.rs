//! What `verify`, `status` and `fetch` tell the operator of a standby site.

use roadstead_tests::registry::command;
use roadstead_tests::site::EVERYTHING;
use roadstead_tests::{Options, Registry, Site};

use super::copies::with_layer;
use super::kept::{collect, digest};
use super::sites::{APP, catch_up, image, push_untagged, status_when};
use crate::blocked::block;
use crate::collecting::full::SmallDisk;

#[test]
fn a_pull_by_digest_at_the_peer_keeps_an_untagged_image_without_any_retention() {
    let (us, mut eu) = Site::one_way(EVERYTHING);
    let (app, pinned, unused) = (us.repository(APP), image(1), image(2));
    app.push("prod", &pinned);
    for reference in [digest(&pinned), "prod"] {
        app.manifest(reference).expect_status(200);
    }
    app.push("prod", &unused);
    app.manifest("prod").expect_status(200);
    app.push("prod", &image(3));
    catch_up(&us, &eu, 0);
    eu.wait_for("the pulls have arrived", || {
        let feed = eu.client().get("/v2/_roadstead/replication/changes");
        feed.text().contains("pinned_until")
    });
    collect(&mut eu, &["--delete-untagged"]);
    assert!(eu.stores(APP, &pinned) && !eu.stores(APP, &unused));
}

#[test]
fn the_status_shows_a_loss_until_verify_passes() {
    let (us, eu) = Site::one_way(EVERYTHING);
    us.repository(APP).push("v1", &image(1));
    catch_up(&us, &eu, 0);
    let layers = "docker/registry/v2/repositories/team/app/_layers";
    std::fs::remove_dir_all(eu.root().join(layers)).unwrap();
    eu.command(&["replication", "verify"]).fails();
    let status = eu.command(&["replication", "status"]).fails().text();
    assert!(
        status.contains("team/app:v1 is incomplete here"),
        "{status}"
    );
    eu.command(&["replication", "fetch", APP]).ok();
    eu.command(&["replication", "verify"]).ok();
    status_when(&eu, "the loss is gone", |it| it["state"] == "current");
}

#[test]
fn a_blocked_image_holds_up_no_other_and_fetch_names_it() {
    let (mut us, mut eu) = Site::one_way(EVERYTHING);
    us.repository(APP).push("bad", &image(1));
    push_untagged(&us, &image(1));
    us.repository(APP).push("good", &image(2));
    catch_up(&us, &eu, 0);
    let here = eu.repository(APP);
    let delete = |seed| {
        here.delete_manifest(digest(&image(seed)))
            .expect_status(202)
    };
    delete(1);
    delete(2);
    block(&mut us, image(1).root());
    for words in [
        &["replication", "fetch", APP][..],
        &["replication", "verify"],
    ] {
        let text = eu.command(words).ok().text();
        assert!(text.contains("team/app:bad is blocked"), "{text}");
    }
    assert_eq!(here.tags(), ["good"]);

    block(&mut eu, image(3).root());
    us.repository(APP).push("new", &image(3));
    status_when(&eu, "the copy fails", |it| it["failing"] == 1);
    let fetch = eu.command(&["replication", "fetch", APP, "--timeout", "1s"]);
    let text = fetch.fails().printed();
    assert!(text.contains("steals tokens"), "{text}");
}

#[test]
fn fetch_brings_back_more_tags_than_one_command_holds() {
    let (us, eu) = Site::one_way(EVERYTHING);
    let (app, content) = (us.repository(APP), image(1));
    app.push("v1", &content);
    for number in 0..330 {
        let tag = format!("{number:0128}");
        app.push_manifest(&tag, content.root()).expect_status(201);
    }
    catch_up(&us, &eu, 0);

    let here = eu.repository(APP);
    here.delete_manifest(digest(&content)).expect_status(202);
    eu.command(&["replication", "fetch", APP]).ok();
    assert_eq!(eu.stored_tags(), us.stored_tags());
}

#[test]
fn fetch_names_a_full_disk() {
    let (mut us, disk) = (Site::new("us"), SmallDisk::with_inodes(1000));
    us.start(Options::default(), &[]);
    let section = format!(
        "replication:\n  site: eu\n  peers:\n{}",
        us.as_peer(EVERYTHING)
    );
    let eu = Registry::roadstead(Options::default().root(disk.root()).yaml(&section));
    std::fs::write(disk.root().join("ballast"), vec![1; 30 << 20]).unwrap();
    us.repository(APP).push("v1", &with_layer(1, 3 << 10).0);
    us.wait_for("fetch has the cause", || {
        let fetch = command().args(["replication", "fetch", APP, "--timeout", "1s", "--config"]);
        let text = fetch.arg(eu.config()).fails().text();
        text.contains("team/app:v1: ") && text.contains("the storage is full")
    });
}

#[test]
fn the_timeout_of_fetch_also_ends_a_comparison() {
    let (mut us, eu) = Site::one_way(EVERYTHING);
    us.process().signal(rustix::process::Signal::STOP);
    let fetch = eu.command(&["replication", "fetch", APP, "--timeout", "1s"]);
    let text = fetch.fails().printed();
    us.process().signal(rustix::process::Signal::CONT);
    assert!(text.contains("raise --timeout"), "{text}");
}
