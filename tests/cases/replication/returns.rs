//! An old state that returns is no new push, and a deleted manifest that returns is one.

use std::fs;

use roadstead_tests::site::{EVERYTHING, FOLLOWING};
use roadstead_tests::{Content, Family, Options, Run, Site, scratch};

use super::kept::{collect, digest, keeping, wait_for_tags};
use super::sites::{APP, apart, catch_up, copy_tree, image, push_untagged, referrer, status_when};

#[test]
fn restored_tags_keep_their_push_times_and_their_protection_at_the_peer() {
    let (eu, us) = Site::pair_with(&keeping("newest: 2", "1h"), EVERYTHING);
    let tags = ["va", "vc", "vb", "ve", "vd"];
    for (seed, tag) in (1..).zip(tags) {
        eu.repository(APP).push(tag, &image(seed));
    }
    catch_up(&eu, &us, 0);
    eu.command(&["retention", "run"]).ok();
    eu.command(&["retention", "restore", APP]).ok();
    catch_up(&eu, &us, 1);
    us.command(&["retention", "run"]).ok();
    assert_eq!(us.repository(APP).tags(), ["va", "vb", "vc", "vd", "ve"]);
}

#[test]
fn a_backup_without_file_times_rolls_the_peer_back_neither_by_its_links_nor_by_its_records() {
    let (mut eu, us) = Site::pair(FOLLOWING);
    let (backup, root, app) = (scratch(), eu.root().to_owned(), eu.repository(APP));
    let save = |part: &str| copy_tree(&root.join(part), &backup.path().join(part));
    let restore = |site: &mut Site, part: &str| {
        site.stop();
        fs::remove_dir_all(root.join(part)).unwrap();
        let copy = Run::new("cp").arg("-r").arg(backup.path().join(part));
        copy.arg(&root).ok();
        site.restart();
    };
    for (tag, seed) in [("prod", 1), ("v2", 2), ("deleted", 3), ("untagged", 4)] {
        app.push(tag, &image(seed));
    }
    catch_up(&eu, &us, 0);
    save("docker");
    app.push("prod", &image(2));
    for reference in [digest(&image(3)), "untagged"] {
        app.delete_manifest(reference).expect_status(202);
    }
    wait_for_tags(&us, &["prod", "v2"]);
    us.wait_for_tag(APP, "prod", &image(2));
    restore(&mut eu, "docker");
    eu.wait_for_tag(APP, "prod", &image(2));
    wait_for_tags(&eu, &["prod", "v2"]);
    catch_up(&eu, &us, 1);
    assert_eq!(us.repository(APP).tags(), ["prod", "v2"]);

    // The records are copied first, and the peer moves the tag after the backup.
    eu.stop();
    save("roadstead");
    eu.restart();
    eu.repository(APP).push("prod", &image(5));
    us.wait_for_tag(APP, "prod", &image(5));
    eu.stop();
    save("docker");
    us.repository(APP).push("prod", &image(6));
    copy_tree(&backup.path().join("roadstead"), &root.join("roadstead"));
    fs::remove_dir_all(root.join("docker")).unwrap();
    let copy = Run::new("cp").arg("-r").arg(backup.path().join("docker"));
    copy.arg(&root).ok();
    eu.restart();
    eu.wait_for_tag(APP, "prod", &image(6));
    us.wait_for_tag(APP, "prod", &image(6));
}

#[test]
fn a_followed_deletion_frees_the_quota_and_is_undone_by_a_push_or_a_restoration() {
    let (eu, mut us) = Site::pair(FOLLOWING);
    let index = Content::index(Family::Oci, &[image(1), image(2)]);
    let (sbom, untagged, tagged) = (referrer(3, &index), image(4), image(5));
    let (app, here) = (eu.repository(APP), us.repository(APP));
    app.push("v1", &index);
    for content in [&sbom, &untagged, &tagged] {
        push_untagged(&eu, content);
    }
    catch_up(&eu, &us, 0);
    let usage = |site: &Site| {
        site.command(&["usage", "--json"]).ok().json()["repositories"][0]["bytes"]
            .as_u64()
            .expect("a size")
    };
    apart(&eu, &us, || {
        here.push("new", &tagged);
        // A platform goes before its index.
        for content in [&image(1), &sbom, &untagged, &tagged] {
            app.delete_manifest(digest(content)).expect_status(202);
        }
    });
    us.wait_for("two manifests are gone", || {
        !us.stores(APP, &sbom) && !us.stores(APP, &untagged)
    });
    assert!(us.stores(APP, &index) && us.stores(APP, &tagged));
    eu.wait_for_tag(APP, "new", &tagged);
    app.delete_manifest(digest(&index)).expect_status(202);
    us.wait_for("the index is gone with its deleted platform", || {
        let is_gone = |it: &Content| here.manifest(digest(it)).status == 404;
        is_gone(&index) && is_gone(&image(1))
    });
    for content in [&sbom, &untagged] {
        here.manifest(digest(content)).expect_status(404);
    }
    catch_up(&us, &eu, 1);
    assert_eq!(usage(&us), usage(&eu));

    push_untagged(&us, &untagged);
    eu.wait_for_content(APP, &untagged);
    collect(&mut us, &[]);
    us.command(&["retention", "restore", APP]).ok();
    eu.wait_for_tag(APP, "v1", &index);
    eu.wait_for_content(APP, &sbom);
    assert_eq!(us.repository(APP).tags(), ["new", "v1"]);
}

#[test]
fn a_manifest_that_an_earlier_release_left_after_a_followed_deletion_is_removed() {
    let ((us, mut eu), backup) = (Site::one_way(FOLLOWING), scratch());
    push_untagged(&us, &image(1));
    eu.wait_for_content(APP, &image(1));
    let (links, saved) = (eu.root().join("docker"), backup.path().join("docker"));
    copy_tree(&links, &saved);
    let deletion = us.repository(APP).delete_manifest(digest(&image(1)));
    deletion.expect_status(202);
    status_when(&eu, "the deletion is followed", |peer| peer["deleted"] == 1);
    eu.stop();
    copy_tree(&saved, &links);
    eu.start(Options::default(), &[us.as_peer(FOLLOWING)]);
    eu.wait_for("the manifest is gone", || !eu.stores(APP, &image(1)));
}
