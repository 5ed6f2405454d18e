//! Partial restorations, wrong addresses, and settings that change at the peer.

use std::fs;
use std::time::Duration;

use roadstead_tests::site::{EVERYTHING, FOLLOWING, peer};
use roadstead_tests::{Options, Registry, Site, scratch};

use super::sites::{APP, catch_up, copy_tree, image, push_untagged, referrer, status_when};

#[test]
fn images_from_a_backup_roll_no_peer_back_and_later_referrers_return() {
    let (eu, mut us) = Site::pair(FOLLOWING);
    let (backup, images) = (scratch(), us.root().join("docker"));
    us.repository(APP).push("prod", &image(1));
    eu.wait_for_tag(APP, "prod", &image(1));
    copy_tree(&images, &backup.path().join("docker"));
    let sbom = referrer(3, &image(2));
    us.repository(APP).push("prod", &image(2));
    push_untagged(&us, &sbom);
    eu.wait_for_tag(APP, "prod", &image(2));
    eu.wait_for_content(APP, &sbom);

    us.stop();
    copy_tree(&backup.path().join("docker"), &images);
    us.restart();
    us.wait_for_tag(APP, "prod", &image(2));
    us.wait_for_content(APP, &sbom);

    // A backup that is unpacked over the storage leaves the later image there.
    us.stop();
    let link = images.join("registry/v2/repositories/team/app/_manifests/tags/prod/current/link");
    fs::remove_file(&link).unwrap();
    fs::write(&link, image(1).root().digest.as_str()).unwrap();
    let earlier = fs::metadata(&link).unwrap().modified().unwrap() - Duration::from_hours(1);
    fs::File::open(&link)
        .unwrap()
        .set_modified(earlier)
        .unwrap();
    us.restart();
    us.wait_for_tag(APP, "prod", &image(2));
    eu.wait_for_tag(APP, "prod", &image(2));

    // The restored image has lost a conflict, so the operator can still choose it.
    us.command(&["replication", "restore", "team/app:prod"])
        .ok();
    eu.wait_for_tag(APP, "prod", &image(1));
}

#[test]
fn another_address_of_a_listed_peer_deletes_only_tags_that_were_seen_there() {
    let [first, second] = [(); 2].map(|()| Registry::roadstead(Options::default()));
    for (source, tags) in [(&first, ["first", "both"]), (&second, ["both", "second"])] {
        for tag in tags {
            source.repository(APP).push(tag, &image(tag.len() as u64));
        }
    }
    let (mut eu, keys) = (Site::new("eu"), format!("interval: 1s\n{FOLLOWING}"));
    for (source, tag) in [(&first, "first"), (&second, "second")] {
        eu.start(Options::default(), &[peer("old", &source.url(), &keys)]);
        eu.wait_for_tag(APP, tag, &image(tag.len() as u64));
        eu.wait_for_tag(APP, "both", &image(4));
    }
    status_when(&eu, "nothing waits", |peer| peer["state"] == "current");
    second.repository(APP).push("marker", &image(2));
    eu.wait_for_tag(APP, "marker", &image(2));
    second
        .repository(APP)
        .delete_manifest("both")
        .expect_status(202);
    eu.wait_for_no_tag(APP, "both");
    assert_eq!(eu.repository(APP).tags(), ["first", "marker", "second"]);
}

#[test]
fn the_tags_of_a_listed_peer_follow_it_under_a_new_name_and_its_deletions_wait() {
    let source = Registry::roadstead(Options::default());
    let (mut eu, keys) = (Site::new("eu"), format!("interval: 1s\n{FOLLOWING}"));
    for tag in ["latest", "gone"] {
        source.repository(APP).push(tag, &image(1));
    }
    eu.start(Options::default(), &[peer("old", &source.url(), &keys)]);
    // A tag is stored before its record, and the first listing after a start misses a tag without one.
    status_when(&eu, "both tags are recorded", |peer| {
        peer["complete"].is_u64()
    });
    assert_eq!(eu.stored_tags().len(), 2);
    eu.stop();
    let deleted = source.repository(APP).delete_manifest("gone");
    deleted.expect_status(202);
    for (seed, name) in [(2, "renamed"), (3, "old")] {
        source.repository(APP).push("latest", &image(seed));
        eu.start(Options::default(), &[peer(name, &source.url(), &keys)]);
        eu.wait_for_tag(APP, "latest", &image(seed));
        status_when(&eu, "the deletion waits", |peer| {
            peer["held_for_new_rules"] == true && peer["held_images"][0] == "team/app:gone"
        });
        assert!(eu.stored_tag(APP, "gone").is_some());
    }
}

#[test]
fn neither_the_site_itself_nor_an_empty_peer_proves_that_images_have_arrived() {
    let mut eu = Site::new("eu");
    let own = peer("us", &format!("http://{}", eu.link().addr()), EVERYTHING);
    eu.start(Options::default(), &[own]);
    eu.repository(APP).push("v1", &image(1));
    for words in ["verify", "preview", "wait team/app:v1 --timeout 1s"] {
        let command = eu.command(&["replication"]).args(words.split(' '));
        let printed = command.fails().printed();
        assert!(printed.contains("this site itself"), "{printed}");
    }
    let empty = Registry::roadstead(Options::default());
    eu.start(Options::default(), &[peer("us", &empty.url(), EVERYTHING)]);
    let printed = eu.command(&["replication", "verify"]).fails().printed();
    assert!(printed.contains("nothing was compared"), "{printed}");
}

#[test]
fn a_peer_is_no_longer_listed_once_it_has_its_feed_again() {
    let (mut us, eu) = Site::one_way(EVERYTHING);
    catch_up(&us, &eu, 0);
    us.start(
        Options::default().env("REGISTRY_STORAGE_MAINTENANCE_READONLY", "{enabled: true}"),
        &[],
    );
    status_when(&eu, "the peer is listed", |peer| {
        peer["source"] == "listed" && peer["state"] == "current"
    });
    us.start(Options::default(), &[]);
    us.repository(APP).push("v1", &image(1));
    eu.wait_for_tag(APP, "v1", &image(1));
}

#[test]
fn wider_rights_of_the_login_bring_existing_images() {
    let home = scratch();
    let users = home.path().join("users");
    fs::write(
        &users,
        format!("eu:{}\n", bcrypt::hash("secret", 4).unwrap()),
    )
    .unwrap();
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    for name in [APP, "other/app"] {
        us.repository(name).push("v1", &image(1));
    }
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n\
         access: {{rules: [{{repositories: ['team/**'], users: [eu], actions: [pull]}}]}}",
        users.display()
    );
    us.start(Options::default().yaml(&auth), &[]);
    let login = format!("username: eu\npassword: secret\n{EVERYTHING}");
    eu.start(Options::default(), &[us.as_peer(&login)]);
    eu.wait_for_tag(APP, "v1", &image(1));
    let wider = fs::read_to_string(us.config())
        .unwrap()
        .replace("team/**", "**");
    fs::write(us.config(), wider).unwrap();
    eu.wait_for_tag("other/app", "v1", &image(1));
}
