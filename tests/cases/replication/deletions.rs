//! Replication deletes only what a client deleted, where a rule says so, and with undo and a limit.

use roadstead_tests::site::{EVERYTHING, FOLLOWING};
use roadstead_tests::{Options, Site, scratch};

use super::sites::{APP, apart, catch_up, image, push_untagged, referrer, status_when};

#[test]
fn a_deletion_is_followed_only_by_rule_and_can_be_undone() {
    let rules = "pull: [{repositories: ['team/**'], deletions: follow}, {repositories: ['kept']}]";
    let (us, eu) = Site::one_way(rules);
    for name in [APP, "kept"] {
        us.repository(name).push("v1", &image(1));
        eu.wait_for_tag(name, "v1", &image(1));
    }
    let digest = image(1).root().digest.to_string();
    us.repository("kept")
        .delete_manifest("v1")
        .expect_status(202);
    us.repository(APP)
        .delete_manifest(&digest)
        .expect_status(202);
    eu.wait_for_no_tag(APP, "v1");
    status_when(&eu, "the tag and its manifest are deleted", |peer| {
        peer["deleted"] == 2
    });
    assert!(eu.stored_tag("kept", "v1").is_some());

    eu.command(&["retention", "restore", "team/app:v1"]).ok();
    catch_up(&us, &eu, 0);
    eu.repository(APP).assert_serves("v1", &image(1));
}

#[test]
fn a_deletion_stays_here_and_a_push_beats_a_concurrent_one() {
    let (eu, us) = Site::pair(FOLLOWING);
    for tag in ["moved", "repeated", "deleted"] {
        us.repository(APP).push(tag, &image(1));
        eu.wait_for_tag(APP, tag, &image(1));
    }
    // The links are there before their records.
    catch_up(&us, &eu, 0);
    apart(&eu, &us, || {
        us.repository(APP).push("moved", &image(2));
        us.repository(APP).push("repeated", &image(1));
        for tag in ["moved", "repeated", "deleted"] {
            eu.repository(APP).delete_manifest(tag).expect_status(202);
        }
    });
    eu.wait_for_tag(APP, "moved", &image(2));
    eu.wait_for_tag(APP, "repeated", &image(1));
    us.wait_for_no_tag(APP, "deleted");
    assert_eq!(eu.stored_tags(), us.stored_tags());
}

#[test]
fn what_a_client_deleted_here_does_not_return_from_a_peer_that_keeps_it() {
    let (us, mut eu) = Site::one_way(EVERYTHING);
    us.repository(APP).push("v1", &image(1));
    push_untagged(&us, &image(2));
    eu.wait_for_tag(APP, "v1", &image(1));
    eu.wait_for_content(APP, &image(2));
    catch_up(&us, &eu, 1);
    for reference in ["v1", image(2).root().digest.as_str()] {
        eu.repository(APP)
            .delete_manifest(reference)
            .expect_status(202);
    }
    eu.kill();
    eu.restart();
    catch_up(&us, &eu, 0);
    assert!(eu.stored_tag(APP, "v1").is_none() && !eu.stores(APP, &image(2)));
    us.repository(APP).push("v1", &image(3));
    eu.wait_for_tag(APP, "v1", &image(3));
}

#[test]
fn a_site_that_has_lost_its_images_or_records_deletes_nothing_and_is_filled_again() {
    let (eu, mut us) = Site::pair(FOLLOWING);
    for (seed, lost) in [(1, "docker"), (2, "roadstead/replication"), (3, "")] {
        us.repository(APP).push(&format!("v{seed}"), &image(seed));
        eu.wait_for_tag(APP, &format!("v{seed}"), &image(seed));
        let before = eu.stored_tags();
        us.stop();
        std::fs::remove_dir_all(us.root().join(lost)).unwrap();
        us.restart();
        us.wait_for("the site has all tags again", || us.stored_tags() == before);
        us.repository(APP).push("latest", &image(seed));
        eu.wait_for_tag(APP, "latest", &image(seed));
    }
    catch_up(&us, &eu, 0);
    assert_eq!(eu.repository(APP).tags(), ["latest", "v1", "v2", "v3"]);
    assert!(!eu.log().contains("a peer's deletion"), "{}", eu.log());
}

#[test]
fn unusually_many_deletions_wait_for_a_confirmation_also_after_a_restart() {
    let (us, mut eu) = Site::one_way(FOLLOWING);
    let content = image(1);
    us.repository(APP).push("v0", &content);
    for numbers in [1..=50, 51..=100] {
        let tags: Vec<String> = numbers.map(|number| format!("tag=v{number}")).collect();
        let reference = format!("{}?{}", content.root().digest, tags.join("&"));
        us.repository(APP)
            .push_manifest(&reference, content.root())
            .expect_status(201);
    }
    eu.wait_for("all tags have arrived", || eu.stored_tags().len() == 101);
    us.repository(APP)
        .delete_manifest(content.root().digest.as_str())
        .expect_status(202);
    status_when(&eu, "the deletions wait", |peer| {
        peer["held_deletions"] == 102
    });
    eu.stop();
    eu.restart();
    catch_up(&us, &eu, 0);
    assert_eq!(eu.repository(APP).tags().len(), 101);

    eu.wait_for("the deletions are confirmed", || {
        eu.command(&["replication", "confirm", "us"])
            .output()
            .status
            .success()
    });
    eu.wait_for("only the marker is left", || eu.stored_tags().len() == 1);
}

#[test]
fn deletions_from_before_a_rule_follows_them_wait_for_a_confirmation() {
    let (us, mut eu) = Site::one_way(EVERYTHING);
    let delete = |tag| us.repository(APP).delete_manifest(tag).expect_status(202);
    for tag in ["earlier", "later", "stays"] {
        us.repository(APP).push(tag, &image(1));
        eu.wait_for_tag(APP, tag, &image(1));
    }
    delete("earlier");
    catch_up(&us, &eu, 1);
    eu.start(Options::default(), &[us.as_peer(FOLLOWING)]);
    let peer = status_when(&eu, "the deletion waits", |peer| {
        peer["held_deletions"] == 1
    });
    assert!(
        peer["problems"].to_string().contains("rules changed")
            && peer["hints"]
                .to_string()
                .contains("delete team/app:earlier"),
        "{peer}"
    );
    eu.kill();
    eu.restart();
    catch_up(&us, &eu, 0);
    assert_eq!(eu.repository(APP).tags(), ["earlier", "later", "stays"]);

    eu.wait_for("the deletion is confirmed", || {
        let confirm = eu.command(&["replication", "confirm", "us"]);
        confirm.output().status.success()
    });
    eu.wait_for_no_tag(APP, "earlier");
    eu.stop();
    delete("later");
    eu.restart();
    eu.wait_for_no_tag(APP, "later");
}

#[test]
fn retention_is_local_and_goes_by_the_first_push() {
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    for (seed, tag) in [(1, "d"), (2, "a"), (3, "c"), (4, "b")] {
        us.repository(APP).push(tag, &image(seed));
    }
    // The copy of an old image is the newest file.
    let rules = "retention: {interval: 0, rules: [{repositories: ['team/app'], tags: ['*'], keep: {newest: 2}}]}";
    let options = Options::default().yaml(rules);
    eu.start(
        options.clone(),
        &[us.as_peer("pull: [{repositories: ['**'], tags: [b, c]}]")],
    );
    eu.wait_for("the new tags have arrived", || eu.stored_tags().len() == 2);
    eu.start(options, &[us.as_peer(FOLLOWING)]);
    us.start(Options::default(), &[eu.as_peer(FOLLOWING)]);
    eu.wait_for("all tags have arrived", || eu.stored_tags().len() == 4);
    eu.command(&["retention", "run"]).ok();
    assert_eq!(eu.repository(APP).tags(), ["b", "c"]);

    eu.stop();
    eu.restart();
    catch_up(&us, &eu, 0);
    catch_up(&eu, &us, 1);
    assert_eq!(eu.repository(APP).tags(), ["b", "c"]);
    assert_eq!(us.repository(APP).tags(), ["a", "b", "c", "d"]);
    eu.repository(APP).manifest("a").expect_status(404);
}

#[test]
fn an_export_lacks_the_manifests_whose_deletion_was_followed() {
    let ((us, eu), home) = (Site::one_way(FOLLOWING), scratch());
    let (kept, deleted) = (referrer(2, &image(1)), [referrer(3, &image(1)), image(4)]);
    us.repository(APP).push("v1", &image(1));
    for content in deleted.iter().chain([&kept]) {
        push_untagged(&us, content);
        eu.wait_for_content(APP, content);
    }
    catch_up(&us, &eu, 0);
    for content in &deleted {
        let digest = content.root().digest.as_str();
        us.repository(APP)
            .delete_manifest(digest)
            .expect_status(202);
    }
    status_when(&eu, "both are deleted", |peer| peer["deleted"] == 2);
    let layout = home.path().join("layout");
    eu.command(&["export", "--untagged"]).arg(&layout).ok();
    let index = std::fs::read_to_string(layout.join("index.json")).unwrap();
    let has = |it: &roadstead_tests::Content| index.contains(it.root().digest.as_str());
    assert!(has(&kept) && !deleted.iter().any(has), "{index}");
}

#[test]
fn a_referrer_that_was_deleted_here_is_not_awaited_and_a_deleted_tag_is_explained() {
    let ((us, eu), sbom) = (Site::one_way(EVERYTHING), referrer(2, &image(1)));
    us.repository(APP).push("v1", &image(1));
    push_untagged(&us, &sbom);
    catch_up(&us, &eu, 0);
    let here = eu.repository(APP);
    here.delete_manifest(sbom.root().digest.as_str())
        .expect_status(202);
    eu.command(&["replication", "wait", "team/app:v1", "--timeout", "20s"])
        .ok();
    eu.command(&["replication", "verify"]).ok();
    here.delete_manifest("v1").expect_status(202);
    eu.wait_for("verify names the deletion", || {
        let printed = eu.command(&["replication", "verify"]).fails().printed();
        printed
            .lines()
            .any(|line| line.contains("team/app:v1 is missing") && line.contains("deleted"))
    });
}
