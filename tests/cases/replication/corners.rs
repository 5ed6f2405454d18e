//! Where replication meets copied storage, retention, mirrors, immutable tags and outages.

use std::fs;

use roadstead_tests::image::layout;
use roadstead_tests::site::{EVERYTHING, FOLLOWING, peer};
use roadstead_tests::{
    Fault, MockUpstream, Options, Registry, Run, Site, UpstreamRequest, registry, scratch,
};
use serde_json::json;

use super::sites::{APP, apart, image, push_untagged, referrer, status_when};

const IMMUTABLE: &str = "immutable: [{repositories: ['**'], tags: ['v*']}]";

#[test]
fn a_site_that_began_as_an_older_copy_rolls_no_recorded_push_back() {
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[eu.as_peer(FOLLOWING)]);
    eu.start(Options::default(), &[]);
    eu.stop();
    let (backup, seeded) = (scratch(), eu.root().to_owned());
    let copy = backup.path().join("docker");
    us.repository(APP).push("prod", &image(1));
    Run::new("cp")
        .arg("-r")
        .arg(us.root().join("docker"))
        .arg(&copy)
        .ok();
    us.repository(APP).push("prod", &image(2));
    fs::remove_dir_all(&seeded).unwrap();
    fs::create_dir(&seeded).unwrap();
    Run::new("cp").arg("-r").arg(&copy).arg(&seeded).ok();
    eu.start(Options::default(), &[us.as_peer(FOLLOWING)]);
    eu.wait_for_tag(APP, "prod", &image(2));
    us.wait_for_tag(APP, "prod", &image(2));
}

#[test]
fn verify_leaves_out_what_retention_removed_until_the_peer_moves_the_tag() {
    let (mut us, mut eu) = (Site::new("us"), Site::new("eu"));
    us.start(Options::default(), &[]);
    for (seed, tag) in [(1, "b"), (2, "a")] {
        us.repository(APP).push(tag, &image(seed));
    }
    let rules = "retention: {interval: 0, rules: [{repositories: ['team/app'], tags: ['*'], keep: {newest: 1}}]}";
    eu.start(Options::default().yaml(rules), &[us.as_peer(EVERYTHING)]);
    eu.wait_for("both tags have arrived", || eu.stored_tags().len() == 2);
    eu.wait_for("retention has removed a tag", || {
        eu.command(&["retention", "run"]).output();
        eu.stored_tag(APP, "b").is_none()
    });
    eu.wait_for("verify passes", || {
        let verified = eu.command(&["replication", "verify"]).output();
        verified.status.success() && verified.text().contains("1 tag removed")
    });
    eu.stop();
    us.repository(APP).push("b", &image(3));
    let printed = eu.command(&["replication", "verify"]).fails().printed();
    assert!(printed.contains("team/app:b is missing"), "{printed}");
}

#[test]
fn verify_and_read_through_leave_out_the_peers_mirrors() {
    let (hub, mut us, mut eu) = (MockUpstream::start(), Site::new("us"), Site::new("eu"));
    hub.push("app", "v1", &image(1));
    let mirrors = format!("mirrors: {{hub: {{remoteurl: '{}'}}}}", hub.url());
    us.start(Options::default().yaml(&mirrors), &[]);
    us.repository("hub/app").assert_serves("v1", &image(1));
    us.wait_for("clients see the cache", || {
        us.client().get("/v2/_catalog").text().contains("hub/app")
    });
    us.repository(APP).push("v1", &image(2));
    eu.start(Options::default(), &[us.as_peer(EVERYTHING)]);
    eu.wait_for_tag(APP, "v1", &image(2));
    eu.command(&["replication", "verify"]).ok();

    // Read-through reaches neither the cache nor the mirrored registry.
    hub.push("app", "v2", &image(3));
    let mirrored = eu.repository("hub/app");
    for tag in ["v1", "v2"] {
        mirrored.manifest(tag).expect_status(404);
    }
    mirrored.blob(&image(3).config().digest).expect_status(404);
    us.repository("hub/app").assert_serves("v2", &image(3));
}

#[test]
fn an_immutable_tag_that_is_read_through_takes_no_other_image() {
    let (source, mut eu) = (MockUpstream::start(), Site::new("eu"));
    source.fail_for(UpstreamRequest::Tags, Fault::Status(500));
    source.push(APP, "v1", &image(1));
    let old = peer("old", &source.url(), EVERYTHING);
    eu.start(Options::default().yaml(IMMUTABLE), &[old]);
    let repository = eu.repository(APP);
    repository.push("v2", &image(2));
    let with_tag = format!("{}?tag=v1", image(2).root().digest);
    for reference in ["v1", &with_tag] {
        let refusal = repository.push_manifest(reference, image(2).root()).text();
        assert!(refusal.contains("is immutable"), "{refusal}");
    }
    let import = |seed, option: &str| {
        let home = scratch();
        layout::write(home.path(), "v1", &image(seed));
        let run = eu.command(&["import", "--to", APP, option]);
        run.arg(home.path()).output()
    };
    for option in ["--overwrite", "--dry-run"] {
        let refused = import(2, option);
        assert!(
            !refused.status.success() && refused.printed().contains("is immutable"),
            "{refused:?}"
        );
    }
    assert!(import(1, "--dry-run").status.success());
    repository.assert_serves("v1", &image(1));
    repository.push("v1", &image(1));
}

#[test]
fn a_referrer_whose_deletion_was_followed_is_not_listed_until_it_is_pushed_again() {
    let (us, eu) = Site::one_way(FOLLOWING);
    let subject = image(1);
    let mut referrers = [2, 3].map(|seed| referrer(seed, &subject));
    referrers.sort_by_key(|it| it.root().digest.to_string());
    us.repository(APP).push("v1", &subject);
    for content in &referrers {
        push_untagged(&us, content);
        eu.wait_for_content(APP, content);
    }
    let [deleted, kept] = referrers.each_ref().map(|it| it.root().digest.as_str());
    us.repository(APP)
        .delete_manifest(deleted)
        .expect_status(202);
    status_when(&eu, "the deletion is followed", |peer| peer["deleted"] == 1);
    let digest = &subject.root().digest;
    assert_eq!(eu.repository(APP).referrers(digest).len(), 1);
    let first = eu
        .client()
        .get(&format!("/v2/{APP}/referrers/{digest}?n=1"));
    assert_eq!(first.json()["manifests"][0]["digest"], kept);
    push_untagged(&eu, &referrers[0]);
    assert_eq!(eu.repository(APP).referrers(digest).len(), 2);
}

#[test]
fn wait_finds_a_stored_digest_while_the_peer_is_down() {
    let (us, eu) = Site::one_way(EVERYTHING);
    us.repository(APP).push("v1", &image(1));
    eu.wait_for_tag(APP, "v1", &image(1));
    us.link().refuse();
    let wait = |tag: &str, seed| {
        let wanted = format!("{APP}{tag}@{}", image(seed).root().digest);
        eu.command(&["replication", "wait", &wanted, "--timeout", "0"])
    };
    for tag in [":v1", ""] {
        let text = wait(tag, 1).ok().text();
        assert!(text.contains("signatures were not"), "{text}");
    }
    wait(":v1", 2).fails();
    wait(":v2", 1).fails();
}

#[test]
fn after_accept_only_a_restoration_that_works_is_advised() {
    let (eu, us) = Site::pair_with(&Options::default().yaml(IMMUTABLE), FOLLOWING);
    apart(&eu, &us, || {
        eu.repository(APP).push("v1", &image(1));
        us.repository(APP).push("v1", &image(2));
    });
    status_when(&eu, "the conflict waits", |peer| {
        peer["waiting_conflicts"] == 1
    });
    eu.command(&["replication", "accept", "team/app:v1"]).ok();
    status_when(&eu, "the conflict is decided", |peer| {
        peer["recent_conflicts"] == 1
    });
    let status = eu.command(&["replication", "status"]).output().printed();
    assert!(!status.contains("replication restore"), "{status}");
    let restore = || eu.command(&["replication", "restore", "team/app:v1"]);
    let refusal = restore().fails().printed();
    assert!(refusal.contains("delete the tag"), "{refusal}");
    eu.repository(APP).delete_manifest("v1").expect_status(202);
    restore().ok();
    eu.wait_for_tag(APP, "v1", &image(1));
}

#[test]
fn the_referrer_of_an_image_that_fails_for_its_name_is_not_imported() {
    let [source, target] = [(); 2].map(|()| Registry::roadstead(Options::default()));
    let (home, sbom) = (scratch(), referrer(3, &image(1)));
    source.repository(APP).push("v1", &image(1));
    source
        .repository(APP)
        .push(sbom.root().digest.as_str(), &sbom);
    source.repository("other").push("v1", &image(2));
    let run = |action: &str, at: &Registry| {
        let run = registry::command()
            .arg(action)
            .arg(home.path().join("layout"));
        run.arg("--config").arg(at.config())
    };
    run("export", &source).ok();
    let report = run("import", &target)
        .args(["--to", "a/b", "--json"])
        .fails()
        .json();
    assert_eq!(report["failed"], 2, "{report}");
    let catalog = target.client().get("/v2/_catalog").json();
    assert_eq!(catalog["repositories"], json!([]), "{report}");
}
