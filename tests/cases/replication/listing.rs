//! Registries without a feed as sources: the CNCF registry, mocks of public services, and a Roadstead without the section.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_mock_http::{MockServer, Response};
use roadstead_oci::Tag;
use roadstead_tests::mock_upstream::{PASSWORD, Profile};
use roadstead_tests::site::{EVERYTHING, FOLLOWING, Site, peer};
use roadstead_tests::{
    Content, Family, Fault, Image, MockUpstream, Options, Registry, UpstreamRequest, scratch,
};
use serde_json::Value;

fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(100).build()
}

fn signature(seed: u64, of: &Content) -> Content {
    let artifact = Image::new(seed).layers(1).layer_size(100);
    let artifact = artifact.artifact_type("application/vnd.example.signature");
    artifact.subject(of.root()).build()
}

/// The tag of the referrers, or with an ending one of cosign's.
fn attached(to: &Content, ending: &str) -> String {
    format!("{}{ending}", Tag::of_referrers(&to.root().digest))
}

fn often(name: &str, url: &str, keys: &str) -> String {
    peer(name, url, &format!("interval: 1s\n{keys}"))
}

fn site(peers: &[String]) -> Site {
    let mut site = Site::new("eu");
    site.start(Options::default(), peers);
    site
}

fn status(site: &Site) -> Value {
    let status = site.command(&["replication", "status", "--json"]);
    status.output().json()["peers"][0].clone()
}

/// Returns after a listing that began after the call has been followed by another.
fn list_twice(site: &Site, source: &Registry, seed: u64) {
    for seed in [seed, seed + 1] {
        let marker = image(seed);
        source.repository("z").push("marker", &marker);
        site.wait_for_tag("z", "marker", &marker);
    }
}

#[test]
fn images_and_late_signatures_of_the_cncf_registry_arrive_by_the_rules() {
    let root = scratch();
    let old = Registry::reference(root.path());
    let (app, platform) = (old.repository("apps/web"), image(1));
    let (index, nightly) = (
        Content::index(Family::Oci, &[platform.clone(), image(2)]),
        image(3),
    );
    let (signed, unselected) = (image(4), image(5));
    app.push("v1", &index);
    app.push(&attached(&platform, ".sig"), &signed);
    app.push("nightly", &nightly);
    app.push(&attached(&nightly, ".sig"), &unselected);
    old.repository("other").push("v1", &nightly);
    let rules = "pull: [{repositories: ['apps/**'], tags: ['v*'], prefix: partner}]";
    let site = site(&[often("old", &old.url(), rules)]);
    let local = "partner/apps/web";
    site.wait_for_tag(local, "v1", &index);
    site.wait_for_tag(local, &attached(&platform, ".sig"), &signed);

    let late = signature(6, &index);
    let list = Content::index(Family::Oci, std::slice::from_ref(&late));
    app.push(&attached(&index, ""), &list);
    site.wait_for_tag(local, &attached(&index, ""), &list);
    let referrers = site.repository(local).referrers(&index.root().digest);
    assert_eq!(referrers.len(), 1, "{referrers:?}");
    assert_eq!(site.stored_tags().len(), 3, "{:?}", site.stored_tags());
    let verified = site.command(&["replication", "verify"]).ok().text();
    let line = "apps/web -> partner/apps/web: 3 tags";
    assert!(verified.contains(line), "{verified}");
}

#[test]
fn a_listed_tag_follows_its_source_until_a_client_pushes_or_deletes_it_here() {
    let root = scratch();
    let old = Registry::reference(root.path());
    let (app, [first, second, own]) = (old.repository("app"), [1, 2, 3].map(image));
    for tag in ["followed", "pushed", "deleted"] {
        app.push(tag, &first);
    }
    let site = site(&[often("old", &old.url(), EVERYTHING)]);
    for tag in ["followed", "pushed", "deleted"] {
        site.wait_for_tag("app", tag, &first);
    }
    site.repository("app").push("pushed", &own);
    let deleted = site.repository("app").delete_manifest("deleted");
    deleted.expect_status(202);
    app.push("pushed", &second);
    for content in [&second, &first] {
        app.push("followed", content);
        site.wait_for_tag("app", "followed", content);
    }
    list_twice(&site, &old, 10);
    site.wait_for_tag("app", "pushed", &own);
    assert_eq!(site.stored_tag("app", "deleted"), None);
    let verified = site.command(&["replication", "verify"]).fails().printed();
    for line in ["app:deleted is missing", "app:pushed is sha256:"] {
        assert!(verified.contains(line), "{verified}");
    }
}

#[test]
fn a_deletion_at_a_listed_source_is_followed_by_rule_but_an_emptied_source_removes_nothing() {
    let root = scratch();
    let old = Registry::reference(root.path());
    let (app, [kept, deleted]) = (old.repository("app"), [1, 2].map(image));
    app.push("kept", &kept);
    app.push("deleted", &deleted);
    let [following, keeping] =
        [FOLLOWING, EVERYTHING].map(|it| site(&[often("old", &old.url(), it)]));
    for site in [&following, &keeping] {
        site.wait_for_tag("app", "kept", &kept);
        site.wait_for_tag("app", "deleted", &deleted);
    }
    let deletion = app.delete_manifest(deleted.root().digest.as_str());
    deletion.expect_status(202);
    following.wait_for_no_tag("app", "deleted");

    let tags = "docker/registry/v2/repositories/app/_manifests/tags";
    std::fs::remove_dir_all(root.path().join(tags).join("kept")).unwrap();
    list_twice(&following, &old, 10);
    following.wait_for_tag("app", "kept", &kept);
    keeping.wait_for_tag("app", "deleted", &deleted);
}

#[test]
fn services_without_a_catalog_are_listed_by_name_and_unchanged_images_cost_no_pull() {
    let services = Profile::ALL.map(MockUpstream::like);
    let (content, mut peers) = (image(1), Vec::new());
    let referrer = signature(2, &content);
    for (at, service) in services.iter().enumerate() {
        service.push("team/app", "v1", &content);
        service.push("team/app", referrer.root().digest.as_str(), &referrer);
        let keys = format!(
            "username: eu\npassword: {PASSWORD}\npull: [{{repositories: [team/app], prefix: p{at}}}]"
        );
        peers.push(often(&format!("p{at}"), &service.url(), &keys));
    }
    let site = site(&peers);
    for (at, profile) in Profile::ALL.into_iter().enumerate() {
        let local = format!("p{at}/team/app");
        site.wait_for_tag(&local, "v1", &content);
        if profile.has_referrers_api() {
            site.wait_for_content(&local, &referrer);
        }
    }
    let [hub, ..] = &services;
    hub.forget_requests();
    site.wait_for("Docker Hub was listed twice more", || {
        hub.count(UpstreamRequest::Tags) > 2
    });
    assert_eq!(hub.count(UpstreamRequest::ManifestGet), 0);
}

#[test]
fn a_listing_goes_on_after_a_rate_limit() {
    let (root, is_limited) = (image(1).root().clone(), Arc::new(AtomicBool::new(false)));
    let limit = Arc::clone(&is_limited);
    let source = MockServer::start(move |request| match request.path() {
        "/v2/app/tags/list" => Response::json(200, r#"{"name":"app","tags":["v1"]}"#),
        "/v2/app/manifests/v1" if limit.swap(false, Ordering::Relaxed) => {
            Response::new(429).header("retry-after", 1)
        }
        "/v2/app/manifests/v1" => Response::new(200)
            .header("content-type", &root.media_type)
            .header("docker-content-digest", &root.digest),
        _ => Response::new(404),
    });
    let mut site = site(&[peer("old", &source.url(), "pull: [{repositories: [app]}]")]);
    site.stop();
    is_limited.store(true, Ordering::Relaxed);
    let preview = site.command(&["replication", "preview"]).ok().text();
    assert!(preview.contains("app:v1 is missing here"), "{preview}");
    assert!(!is_limited.load(Ordering::Relaxed));
}

#[test]
fn a_missing_catalog_or_a_failing_repository_is_reported_and_blocks_no_other() {
    let (source, content) = (MockUpstream::start(), image(1));
    for name in ["broken", "sound"] {
        source.push(name, "v1", &content);
    }
    source.fail_in("broken", Fault::Status(500));
    let rules = "pull: [{repositories: ['team/**', broken, sound]}]";
    let site = site(&[often("old", &source.url(), rules)]);
    site.wait_for_tag("sound", "v1", &content);
    site.wait_for("the status names the remedy", || {
        let status = status(&site).to_string();
        status.contains("name each repository")
    });
    let preview = site.command(&["replication", "preview"]).fails().printed();
    let failure = "tags of broken";
    assert!(preview.contains(failure), "{preview}");
    source.heal();
    site.wait_for_tag("broken", "v1", &content);
}

#[test]
fn a_roadstead_without_the_section_is_listed_with_a_hint_and_late_referrers_arrive() {
    let source = Registry::roadstead(Options::default());
    let (app, platform) = (source.repository("app"), image(1));
    let index = Content::index(Family::Oci, std::slice::from_ref(&platform));
    app.push("v1", &index);
    let site = site(&[often("us", &source.url(), EVERYTHING)]);
    site.wait_for_tag("app", "v1", &index);
    let sbom = signature(2, &platform);
    let signed = signature(3, &sbom);
    for referrer in [&sbom, &signed] {
        app.push(referrer.root().digest.as_str(), referrer);
    }
    site.command(&["replication", "wait", "app:v1"]).ok();
    assert!(site.stores("app", &sbom) && site.stores("app", &signed));
    site.wait_for("the status and the log name the remedy", || {
        let status = site.command(&["replication", "status"]).output().printed();
        status.contains("replication: {site: us}") && site.log().contains("replication.site")
    });
}

#[test]
fn verify_and_wait_look_at_the_storage_and_not_at_the_records() {
    let (source, mut site) = Site::one_way(EVERYTHING);
    let content = Content::index(Family::Oci, &[image(1)]);
    source.repository("app").push("v1", &content);
    site.wait_for_tag("app", "v1", &content);
    site.stop();
    site.command(&["replication", "verify"]).ok();
    let with_digest = format!("app:v1@{}", content.root().digest);
    site.command(&["replication", "wait", &with_digest]).ok();

    let blob = &content.blobs()[0].digest;
    let (hex, first) = (blob.hex(), blob.hex().get(..2).unwrap());
    let data = format!("docker/registry/v2/blobs/sha256/{first}/{hex}/data");
    std::fs::write(site.root().join(data), "short").unwrap();
    source.repository("app").push("v2", &image(2));
    let incomplete = format!("app:v1 is incomplete here: {blob}");
    let verified = site.command(&["replication", "verify"]).fails().printed();
    for line in [incomplete.as_str(), "app:v2 is missing here"] {
        assert!(verified.contains(line), "{verified}");
    }
    let waited = site.command(&["replication", "wait", "app:v1", "--timeout", "3s"]);
    let waited = waited.fails().printed();
    assert!(waited.contains(&incomplete), "{waited}");
    assert_eq!(site.stored_tag("app", "v2"), None);

    source.link().refuse();
    let verified = site.command(&["replication", "verify"]).fails().printed();
    assert!(verified.contains("comparison is incomplete"), "{verified}");
}
