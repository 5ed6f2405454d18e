//! Sites that pull from each other: what arrives, and what two writable sites agree on.

use std::path::Path;

use roadstead_tests::site::{EVERYTHING, FOLLOWING, peer};
use roadstead_tests::{Content, Document, Family, Image, Options, Run, Site, scratch};
use serde_json::{Value, json};

pub(crate) const APP: &str = "team/app";

pub(crate) fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(100).build()
}

pub(crate) fn referrer(seed: u64, subject: &Content) -> Content {
    let referrer = Image::new(seed).layers(1).layer_size(50);
    referrer
        .artifact_type("application/vnd.example.sbom")
        .subject(subject.root())
        .build()
}

pub(super) fn push_untagged(site: &Site, content: &Content) {
    site.repository(APP)
        .push(content.root().digest.as_str(), content);
}

pub(crate) fn signature_tag(image: &Content) -> String {
    format!("sha256-{}.sig", image.root().digest.hex())
}

/// Waits until the status of the site's first peer meets the condition.
#[track_caller]
pub(super) fn status_when(site: &Site, sentence: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let mut peer = Value::Null;
    site.wait_for(sentence, || {
        let status = site.command(&["replication", "status", "--json"]).output();
        peer = status.json()["peers"][0].take();
        holds(&peer)
    });
    peer
}

/// Waits until all earlier changes of the source have been decided at the receiver.
#[track_caller]
pub(crate) fn catch_up(source: &Site, receiver: &Site, seed: u64) {
    let marker = image(1000 + seed);
    source
        .repository("team/marker")
        .push(source.name(), &marker);
    receiver.wait_for_tag("team/marker", source.name(), &marker);
    let now = receiver
        .command(&["replication", "status", "--json"])
        .output()
        .json();
    let seen = now["peers"][0]["contact"].as_u64();
    status_when(receiver, "the peer's state has arrived", |peer| {
        peer["complete"].as_u64() > seen
    });
}

/// Runs `changes` while neither site reaches the other.
pub(crate) fn apart(eu: &Site, us: &Site, changes: impl FnOnce()) {
    eu.link().refuse();
    us.link().refuse();
    changes();
    eu.link().heal();
    us.link().heal();
}

pub(crate) fn copy_tree(from: &Path, to: &Path) {
    let _absent = std::fs::remove_dir_all(to);
    Run::new("cp").arg("-a").arg(from).arg(to).ok();
}

#[test]
fn existing_and_new_images_arrive_with_their_referrers_and_signatures() {
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    let index = Content::index(
        Family::Oci,
        &[image(1), Image::new(2).architecture("arm64").build()],
    );
    let (sbom, signature, untagged) = (referrer(3, &index), image(4), image(5));
    us.repository(APP).push("v1", &index);
    us.repository(APP).push(&signature_tag(&index), &signature);
    push_untagged(&us, &sbom);
    push_untagged(&us, &untagged);
    // As if the images were from before the section `replication`.
    us.stop();
    std::fs::remove_dir_all(us.root().join("roadstead/replication")).unwrap();
    us.restart();
    eu.start(Options::default(), &[us.as_peer(EVERYTHING)]);
    eu.wait_for_tag(APP, "v1", &index);
    assert!(eu.stores(APP, &sbom) && eu.stores(APP, &signature));
    eu.wait_for_content(APP, &untagged);

    let late = referrer(6, &sbom);
    push_untagged(&us, &late);
    eu.wait_for_content(APP, &late);
    us.repository(APP).push("v1", &image(7));
    eu.wait_for_tag(APP, "v1", &image(7));
}

#[test]
fn rules_select_and_rename_and_signatures_follow_their_image() {
    let (us, eu) = Site::one_way("pull: [{repositories: ['team/**'], tags: ['v*'], prefix: us}]");
    let (candidate, signature, local) = (image(1), image(2), "us/team/app");
    let sbom = referrer(3, &candidate);
    us.repository(APP).push("candidate", &candidate);
    us.repository(APP)
        .push(&signature_tag(&candidate), &signature);
    push_untagged(&us, &sbom);
    push_untagged(&us, &image(4));
    us.repository("other/app").push("v1", &image(5));
    us.repository(APP).push("v0", &image(6));
    eu.wait_for_tag(local, "v0", &image(6));
    status_when(&eu, "nothing waits", |peer| peer["state"] == "current");
    assert_eq!(
        eu.stored_tags().into_keys().collect::<Vec<_>>(),
        ["us/team/app:v0"]
    );
    assert!(!eu.stores(local, &sbom) && !eu.stores(local, &image(4)));

    us.repository(APP).push("v1", &candidate);
    eu.wait_for_tag(local, "v1", &candidate);
    assert!(eu.stores(local, &sbom));
    eu.wait_for_tag(local, &signature_tag(&candidate), &signature);
}

#[test]
fn a_site_catches_up_after_an_outage_and_after_crashes_of_both() {
    let (mut us, mut eu) = Site::one_way(EVERYTHING);
    us.link().refuse();
    for seed in 0..20 {
        us.repository(APP).push(&format!("v{seed}"), &image(seed));
    }
    us.kill();
    us.restart();
    us.link().heal();
    eu.wait_for("the copy has begun", || !eu.stored_tags().is_empty());
    eu.kill();
    eu.restart();
    for seed in 0..20 {
        eu.wait_for_tag(APP, &format!("v{seed}"), &image(seed));
    }
    // No interrupted copy counts as a push at the receiver.
    for seed in 0..20 {
        us.repository(APP)
            .push_manifest(&format!("v{seed}"), image(0).root())
            .expect_status(201);
    }
    eu.wait_for("the tags are equal", || {
        eu.stored_tags() == us.stored_tags()
    });
    assert!(!eu.log().contains("at the same time"), "{}", eu.log());
}

#[test]
fn a_rollback_stays_and_idle_sites_write_no_records() {
    let (eu, us) = Site::pair(FOLLOWING);
    for (site, other, seed) in [(&eu, &us, 1), (&us, &eu, 2), (&eu, &us, 1)] {
        site.repository(APP).push("prod", &image(seed));
        other.wait_for_tag(APP, "prod", &image(seed));
    }
    let files = |site: &Site| {
        std::fs::read_dir(site.root().join("roadstead/replication/log"))
            .unwrap()
            .count()
    };
    let idle = |site: &Site| {
        let seen = status_when(site, "a status", |_| true)["contact"].as_u64();
        status_when(site, "the peer is asked again", |peer| {
            peer["complete"].as_u64() > seen
        });
    };
    idle(&eu);
    let before = (files(&eu), files(&us));
    idle(&us);
    assert_eq!((files(&eu), files(&us)), before);
    for site in [&eu, &us] {
        assert_eq!(
            site.stored_tag(APP, "prod").as_ref(),
            Some(&image(1).root().digest)
        );
        assert!(!site.log().contains("at the same time"), "{}", site.log());
    }
}

#[test]
fn the_later_push_wins_a_conflict_and_the_loser_outlasts_a_collection() {
    let (mut eu, us) = Site::pair(FOLLOWING);
    apart(&eu, &us, || {
        eu.repository(APP).push("prod", &image(1));
        us.repository(APP).push("prod", &image(2));
    });
    eu.wait_for_tag(APP, "prod", &image(2));
    status_when(&eu, "the conflict is shown", |peer| {
        peer["recent_conflicts"] == 1
    });
    assert_eq!(us.stored_tag(APP, "prod"), eu.stored_tag(APP, "prod"));

    eu.stop();
    let collect =
        roadstead_tests::registry::command().args(["garbage-collect", "--delete-untagged"]);
    collect.arg(eu.config()).ok();
    eu.restart();
    eu.command(&["replication", "restore", "team/app:prod"])
        .env("USER", "ann")
        .ok();
    let history = eu.command(&["history", "team/app:prod"]).ok().text();
    assert!(history.contains("local:ann@"), "{history}");
    eu.wait_for_tag(APP, "prod", &image(1));
    us.wait_for_tag(APP, "prod", &image(1));
}

#[test]
fn the_present_undo_decides_whether_a_loser_is_restored() {
    let undo = |period: &str| Options::default().yaml(&format!("history: {{undo: {period}}}\n"));
    let (mut eu, us) = Site::pair_with(&undo("1ms"), FOLLOWING);
    apart(&eu, &us, || {
        eu.repository(APP).push("prod", &image(1));
        us.repository(APP).push("prod", &image(2));
    });
    eu.wait_for_tag(APP, "prod", &image(2));
    status_when(&eu, "the conflict is shown", |peer| {
        peer["recent_conflicts"] == 1
    });
    let restore = ["replication", "restore", "team/app:prod"];
    for (period, seed) in [("7d", 1), ("1ms", 1), ("7d", 2)] {
        eu.start(undo(period), &[us.as_peer(FOLLOWING)]);
        if (period, seed) == ("7d", 1) {
            status_when(&eu, "the loser is offered", |peer| {
                !peer["conflicts"][0]["restorable_until"].is_null()
            });
        }
        eu.command(&restore).output();
        eu.repository(APP).assert_serves("prod", &image(seed));
    }
}

#[test]
fn an_immutable_tag_keeps_its_image_at_each_site_until_a_client_deletes_one() {
    let immutable = Options::default().yaml("immutable: [{repositories: ['**'], tags: ['v*']}]");
    let (eu, us) = Site::pair_with(&immutable, FOLLOWING);
    apart(&eu, &us, || {
        eu.repository(APP).push("v1", &image(1));
        us.repository(APP).push("v1", &image(2));
    });
    for (site, seed) in [(&eu, 1), (&us, 2)] {
        status_when(site, "the conflict waits", |peer| {
            peer["waiting_conflicts"] == 1
        });
        assert_eq!(
            site.stored_tag(APP, "v1").as_ref(),
            Some(&image(seed).root().digest)
        );
    }
    us.repository(APP).delete_manifest("v1").expect_status(202);
    us.wait_for_tag(APP, "v1", &image(1));
    for site in [&eu, &us] {
        status_when(site, "no conflict waits", |peer| {
            peer["waiting_conflicts"] == 0
        });
    }
}

#[test]
fn signatures_that_were_added_at_two_sites_are_all_kept() {
    let (eu, us) = Site::pair(EVERYTHING);
    let tag = signature_tag(&image(1));
    apart(&eu, &us, || {
        eu.repository(APP).push(&tag, &image(2));
        us.repository(APP).push(&tag, &image(3));
    });
    let layers = |site: &Site| site.repository(APP).manifest(&tag).json()["layers"].take();
    eu.wait_for("both sites have both signatures", || {
        eu.stored_tag(APP, &tag) == us.stored_tag(APP, &tag)
            && layers(&eu).as_array().map(Vec::len) == Some(2)
    });
    let added: Vec<Document> = [3, 2].map(|seed| image(seed).blobs()[1].clone()).into();
    for site in [&eu, &us] {
        assert_eq!(
            layers(site),
            json!([added[0].descriptor(), added[1].descriptor()])
        );
        for layer in &added {
            site.client()
                .head(&format!("/v2/{APP}/blobs/{}", layer.digest))
                .expect_status(200);
        }
    }
}

#[test]
fn a_push_to_a_restored_site_loses_no_push_that_the_backup_lacks() {
    let (eu, mut us) = Site::pair(FOLLOWING);
    let backup = scratch();
    us.repository(APP).push("prod", &image(1));
    eu.wait_for_tag(APP, "prod", &image(1));
    us.stop();
    copy_tree(us.root(), &backup.path().join("root"));
    us.restart();
    for tag in ["prod", "new"] {
        us.repository(APP).push(tag, &image(2));
        eu.wait_for_tag(APP, tag, &image(2));
    }
    us.stop();
    copy_tree(&backup.path().join("root"), us.root());
    eu.link().refuse();
    us.restart();
    us.repository(APP).push("prod", &image(3));
    eu.link().heal();
    us.wait_for_tag(APP, "new", &image(2));
    eu.wait_for_tag(APP, "prod", &image(3));
    let status = status_when(&eu, "the conflict is shown", |peer| {
        peer["recent_conflicts"] == 1
    });
    assert_eq!(
        status["conflicts"][0]["other"],
        image(2).root().digest.as_str()
    );
}

#[test]
fn a_peer_that_is_this_site_or_has_its_name_is_refused() {
    let (mut eu, mut twin) = (Site::new("eu"), Site::new("eu"));
    twin.start(Options::default(), &[]);
    twin.repository(APP).push("v1", &image(1));
    let url = |site: &Site| format!("http://{}", site.link().addr());
    let peers = [
        peer("us", &url(&twin), FOLLOWING),
        peer("shared", &url(&eu), FOLLOWING),
    ];
    eu.start(Options::default(), &peers);
    eu.wait_for("the status names both mistakes", || {
        let status = eu
            .command(&["replication", "status", "--json"])
            .output()
            .text();
        status.contains("its own replication.site") && status.contains("this site itself")
    });
    assert!(eu.stored_tags().is_empty());
}

#[test]
fn the_feed_shows_only_what_its_caller_may_pull() {
    let home = scratch();
    let users = home.path().join("users");
    let line = |user: &str| format!("{user}:{}\n", bcrypt::hash("secret", 4).unwrap());
    std::fs::write(&users, line("eu")).unwrap();
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    for name in [APP, "public/app", "secret/app"] {
        us.repository(name).push("v1", &image(1));
    }
    let untagged = image(2).root().digest.to_string();
    us.repository("public/app").push(&untagged, &image(2));
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\naccess:\n  rules:\n    \
         - {{repositories: ['team/**'], users: [eu], actions: [pull]}}\n    \
         - {{repositories: ['public/**'], anonymous: true, actions: [pull]}}",
        users.display()
    );
    us.start(Options::default().yaml(&auth), &[]);
    let login = format!("username: eu\npassword: secret\n{EVERYTHING}");
    eu.start(Options::default(), &[us.as_peer(&login)]);
    eu.wait_for_tag(APP, "v1", &image(1));
    eu.wait_for_tag("public/app", "v1", &image(1));
    status_when(&eu, "nothing fails", |peer| peer["state"] == "current");
    assert_eq!(eu.stored_tags().len(), 2);

    let feed = |login: &[&str]| {
        let url = format!("{}/v2/_roadstead/replication/changes", us.url());
        Run::new("curl").args(login).arg(url).ok().text()
    };
    assert!(feed(&["--user", "eu:secret"]).contains(&untagged));

    let token = &us.client().get("/auth/token").json()["token"];
    let anonymous = feed(&["--oauth2-bearer", token.as_str().unwrap()]);
    assert!(anonymous.contains("public/app"), "{anonymous}");
    for hidden in ["team/", "secret/", &untagged] {
        assert!(!anonymous.contains(hidden), "{anonymous}");
    }
}
