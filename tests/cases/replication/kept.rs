//! A site has all that its peer keeps, and `verify` passes only then.

use std::fs;

use roadstead_tests::registry::command;
use roadstead_tests::site::{EVERYTHING, FOLLOWING, peer};
use roadstead_tests::{Content, Document, Family, Options, Registry, Site, scratch};
use serde_json::json;

use super::sites::{APP, catch_up, image, push_untagged, referrer, signature_tag, status_when};

pub(super) fn digest(content: &Content) -> &str {
    content.root().digest.as_str()
}

/// `keep` is for the tags `v*`; `prod` always stays.
pub(super) fn keeping(keep: &str, undo: &str) -> Options {
    Options::default().yaml(&format!(
        "retention: {{interval: 0, undo: {undo}, rules: [{{repositories: [team/app], tags: ['v*'], keep: {{{keep}}}}}, \
         {{repositories: [team/app], tags: [prod], keep: {{always: true}}}}]}}"
    ))
}

/// With a file that has only the storage, as that of a cron job may.
pub(super) fn collect(site: &mut Site, flags: &[&str]) {
    let home = scratch();
    let (file, root) = (
        home.path().join("gc.yml"),
        site.root().display().to_string(),
    );
    let storage = format!("version: 0.1\nstorage: {{filesystem: {{rootdirectory: '{root}'}}}}\n");
    fs::write(&file, storage).expect("a file");
    site.stop();
    command().arg("garbage-collect").args(flags).arg(file).ok();
    site.restart();
}

#[track_caller]
pub(super) fn wait_for_tags(site: &Site, tags: &[&str]) {
    site.wait_for(&format!("the tags are {tags:?}"), || {
        let stored = site.stored_tags().into_keys();
        let stored = stored.filter_map(|it| Some(it.strip_prefix("team/app:")?.to_owned()));
        stored.collect::<Vec<_>>() == tags
    });
}

#[test]
fn images_that_are_pulled_or_marked_at_the_peer_stay_or_return_whatever_the_rules_here() {
    let (mut eu, mut us) = (Site::new("eu"), Site::new("us"));
    eu.start(keeping("pulledwithin: 1h", "0s"), &[]);
    us.start(keeping("newest: 1", "0s"), &[eu.as_peer(EVERYTHING)]);
    let pinned = Content::index(Family::Oci, &[image(11), image(12)]);
    let (app, sbom) = (eu.repository(APP), referrer(13, &pinned));
    let all = [image(1), image(2), pinned.clone(), image(4), image(5)];
    for (number, content) in (1..).zip(&all) {
        app.push(&format!("v{number}"), content);
    }
    push_untagged(&eu, &sbom);
    app.manifest("v1").expect_status(200);
    wait_for_tags(&us, &["v1", "v2", "v3", "v4", "v5"]);
    us.wait_for("the pull keeps the tag here", || {
        let preview = us.command(&["retention", "preview"]).output();
        preview.text().contains("at a peer")
    });
    us.command(&["retention", "run"]).ok();
    assert_eq!(us.repository(APP).tags(), ["v1", "v5"]);
    collect(&mut us, &[]);
    assert!(!us.stores(APP, &pinned));
    us.wait_for("verify passes", || {
        us.command(&["replication", "verify"])
            .output()
            .status
            .success()
    });

    // The uses come after the removal.
    us.stop();
    eu.command(&["retention", "mark", "team/app:v2"]).ok();
    let report = us.command(&["replication", "verify"]).fails().text();
    assert!(report.contains("team/app:v2 is missing here"), "{report}");
    app.manifest(digest(&image(11))).expect_status(200);
    us.restart();
    us.wait_for_tag(APP, "v2", &image(2));
    for content in [&pinned, &sbom] {
        us.wait_for_content(APP, content);
    }
    us.command(&["retention", "run"]).ok();
    collect(&mut us, &["--delete-untagged"]);
    assert_eq!(us.repository(APP).tags(), ["v1", "v2", "v5"]);
    assert!(us.stores(APP, &pinned) && us.stores(APP, &sbom) && !us.stores(APP, &image(4)));
}

#[test]
fn untagged_images_are_verified_and_return_after_a_loss_but_not_after_a_collection() {
    let (us, mut eu) = Site::one_way(FOLLOWING);
    let (pushed, untagged) = (image(1), image(2));
    us.link().refuse();
    push_untagged(&us, &pushed);
    us.repository(APP).push("tmp", &untagged);
    us.repository(APP).push("v1", &image(3));
    us.repository(APP).delete_manifest("tmp").expect_status(202);
    us.link().heal();
    for content in [&pushed, &untagged] {
        eu.wait_for_content(APP, content);
    }
    catch_up(&us, &eu, 0);

    eu.stop();
    fs::remove_dir_all(eu.root().join("docker/registry/v2/repositories/team/app")).unwrap();
    let report = eu.command(&["replication", "verify"]).fails().text();
    let is_missing = |it| report.contains(&format!("{} is missing here", digest(it)));
    assert!(is_missing(&pushed) && is_missing(&untagged), "{report}");
    assert!(!report.contains("team/marker"), "{report}");
    eu.restart();
    for content in [&pushed, &untagged] {
        eu.wait_for_content(APP, content);
    }

    // Otherwise two sites that collect would fill each other for ever.
    catch_up(&us, &eu, 1);
    collect(&mut eu, &["--delete-untagged"]);
    catch_up(&us, &eu, 2);
    eu.command(&["replication", "verify"]).ok();
    assert!(!eu.stores(APP, &pushed) && !eu.stores(APP, &untagged));
    eu.repository(APP).assert_serves(digest(&pushed), &pushed);
    eu.wait_for_content(APP, &pushed);
}

#[test]
fn signatures_return_with_their_image_and_fetch_brings_back_the_rest() {
    let (mut eu, mut us) = (Site::new("eu"), Site::new("us"));
    eu.start(Options::default(), &[]);
    us.start(keeping("newest: 1", "0s"), &[eu.as_peer(EVERYTHING)]);
    let (app, signed) = (eu.repository(APP), [image(1), image(2)]);
    for (seed, content) in (1..).zip(&signed) {
        app.push(&format!("v{seed}"), content);
        app.push(&signature_tag(content), &image(10 + seed));
        push_untagged(&eu, &referrer(20 + seed, content));
    }
    app.push("v3", &image(3));
    app.push("v4", &image(4));
    catch_up(&eu, &us, 0);
    for _images_and_then_signatures in 0..2 {
        us.command(&["retention", "run"]).ok();
        collect(&mut us, &[]);
    }
    assert_eq!(us.repository(APP).tags(), ["v4"]);

    app.push("prod", &signed[0]);
    us.wait_for_tag(APP, &signature_tag(&signed[0]), &image(11));
    us.wait_for_content(APP, &referrer(21, &signed[0]));

    let fetch = |image: &str| us.command(&["replication", "fetch", image]);
    let text = fetch("team/app:v2").ok().text();
    assert!(
        text.contains("fetched 3 ") && text.contains("from eu"),
        "{text}"
    );
    assert!(us.stored_tag(APP, &signature_tag(&signed[1])).is_some());
    assert!(us.stores(APP, &referrer(22, &signed[1])) && us.stored_tag(APP, "v3").is_none());

    // Also a deleted image, and a lost layer.
    let here = us.repository(APP);
    here.delete_manifest(digest(&image(4))).expect_status(202);
    here.delete_blob(&signed[0].blobs()[1].digest)
        .expect_status(202);
    fetch(APP).ok();
    assert!(us.stores(APP, &signed[0]) && us.stores(APP, &image(4)));
    assert_eq!(us.repository(APP).tags(), app.tags());
    us.command(&["replication", "verify"]).ok();
    us.command(&["retention", "run"]).ok();
    assert!(us.stored_tag(APP, "v4").is_some() && us.stored_tag(APP, "v3").is_none());

    here.push("prod", &image(5));
    let text = fetch("team/app:prod").fails().text();
    assert!(text.contains(image(5).root().digest.as_str()), "{text}");
    let refusal = fetch("team/app:v9").fails().stderr;
    assert!(refusal.contains("no peer has team/app:v9"), "{refusal}");
}

#[test]
fn a_cache_of_buildkit_arrives_from_the_cncf_registry() {
    let (root, mut new) = (scratch(), Site::new("new"));
    let old = Registry::reference(root.path());
    let blobs = [
        Document::new(
            "application/vnd.oci.image.layer.v1.tar+gzip",
            b"\x1f\x8b layer".to_vec(),
        ),
        Document::new(
            "application/vnd.buildkit.cacheconfig.v0",
            br#"{"layers":[]}"#.to_vec(),
        ),
    ];
    let media_type = "application/vnd.oci.image.index.v1+json";
    let entries = blobs.each_ref().map(Document::descriptor);
    let index = json!({"schemaVersion": 2, "mediaType": media_type, "manifests": entries});
    let (index, app) = (
        Document::new(media_type, index.to_string()),
        old.repository(APP),
    );
    for blob in &blobs {
        app.push_blob(&blob.bytes, &blob.digest).expect_status(201);
    }
    app.push_manifest("cache", &index).expect_status(201);
    new.start(Options::default(), &[peer("old", &old.url(), EVERYTHING)]);
    status_when(&new, "the cache has arrived", |it| it["state"] == "current");
    new.command(&["replication", "verify"]).ok();
    assert_eq!(new.stored_tag(APP, "cache"), Some(index.digest));
}
