//! Requests about a repository with many tags cost listings, and no request for each tag.

use std::time::Duration;

use roadstead_mock_http::{BucketOptions, MockBucket};
use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{
    Client, Content, Family, Image, Options, Registry, Seaweed, registry, seaweed, wait_for_work,
    wait_until,
};
use serde_json::json;

use super::{SOON, serve};
use crate::cluster::nodes::Cluster;
use crate::web::{Visitor, between};

const LAYOUT: &str = "root/docker/registry/v2";
const MANIFESTS: &str = "root/docker/registry/v2/repositories/app/_manifests";
const SAVED_SEARCH: &str = "root/roadstead/referrers/app/searched";

fn manifest(number: usize) -> (String, Digest) {
    let text = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[],"annotations":{{"n":"{number}"}}}}"#
    );
    let digest = Digest::of(Algorithm::Sha256, text.as_bytes());
    (text, digest)
}

fn current(tag: &str) -> String {
    format!("{MANIFESTS}/tags/{tag}/current/link")
}

fn history(tag: &str, digest: &Digest) -> String {
    format!("{MANIFESTS}/tags/{tag}/index/sha256/{}/link", digest.hex())
}

/// As another registry would.
fn store(bucket: &MockBucket, manifest: &[u8], digest: &Digest) {
    let (hex, shard) = (digest.hex(), digest.hex().split_at(2).0);
    let data = format!("{LAYOUT}/blobs/sha256/{shard}/{hex}/data");
    bucket.put(&data, manifest);
    let link = format!("{MANIFESTS}/revisions/sha256/{hex}/link");
    bucket.put(&link, digest.as_str());
}

fn saved_search(bucket: &MockBucket) -> String {
    let client = Client::new(&format!("http://{}", bucket.server.addr()));
    let saved = client.get(&format!("/bucket/{SAVED_SEARCH}"));
    saved.expect_status(200).text()
}

/// Each tag has a manifest of its own. Every third has no history, and every fifth link ends in a newline.
fn filled(options: BucketOptions, tags: usize) -> MockBucket {
    let bucket = MockBucket::start(options);
    for number in 0..tags {
        let ((text, digest), tag) = (manifest(number), format!("v{number}"));
        let ending = if number % 5 == 0 { "\n" } else { "" };
        store(&bucket, text.as_bytes(), &digest);
        bucket.put(&current(&tag), format!("{digest}{ending}"));
        if number % 3 != 0 {
            bucket.put(&history(&tag, &digest), digest.as_str());
        }
    }
    bucket
}

fn storage(bucket: &MockBucket) -> String {
    seaweed::storage(&bucket.server.addr().to_string(), "root") + seaweed::NO_PURGE
}

fn serve_mock(bucket: &MockBucket, yaml: &str) -> Registry {
    Registry::roadstead(Options::default().storage(storage(bucket)).yaml(yaml))
}

/// Counts the requests about images, without the server's periodic checks.
#[track_caller]
fn within<T>(bucket: &MockBucket, most: usize, work: impl FnOnce() -> T) -> T {
    let before = bucket.server.log().len();
    let result = work();
    let mut sent = bucket.server.log().split_off(before);
    sent.retain(|it| it.contains("docker"));
    assert!(
        sent.len() <= most,
        "{} requests, at last {:?}",
        sent.len(),
        sent.last()
    );
    result
}

fn wait_for_search(registry: &Registry, subject: &Digest) {
    let path = format!("/v2/app/referrers/{subject}");
    wait_for_work("the search has ended", SOON, || {
        registry.client().get(&path).status == 200
    });
}

fn by_digest(number: usize) -> String {
    format!("/v2/app/manifests/{}", manifest(number).1)
}

#[test]
fn a_tag_list_costs_listings_and_skips_a_long_history() {
    let bucket = filled(BucketOptions::default(), 1500);
    for number in 0..20_000 {
        bucket.put(&history("v5", &manifest(number).1), "");
    }
    let registry = serve_mock(&bucket, "");
    let app = registry.repository("app");
    let tags = within(&bucket, 6, || app.tags());
    assert!(tags.len() == 1500 && tags.is_sorted());
    let page = within(&bucket, 1, || {
        app.client().get("/v2/app/tags/list?n=2&last=v7")
    });
    assert_eq!(page.json()["tags"], json!(["v70", "v700"]));
}

/// Many names are prefixes of others, so the orders of keys and of names differ at the ends of the ranges.
#[test]
fn a_long_tag_list_is_read_in_ranges_that_leave_nothing_out() {
    let (digest, seaweed) = (manifest(0).1, Seaweed::start());
    let (mut tags, mut keys) = (Vec::new(), Vec::new());
    for (form, count) in [
        ("a#", 3),
        ("a1-1.#", 1400),
        ("a1-1.#-rc", 1400),
        ("b.#", 1400),
        ("b#", 1400),
        ("b.#-torn", 300),
    ] {
        let numbered =
            |text: String| (0..count).map(move |it: usize| text.replace('#', &it.to_string()));
        let key = if form.ends_with("torn") {
            history(form, &digest)
        } else {
            tags.extend(numbered(form.to_owned()));
            current(form)
        };
        seaweed.write_numbered(&key, count, digest.as_str().as_bytes());
        keys.extend(numbered(key));
    }
    tags.sort();
    let assert_lists = |storage: String| {
        let options = Options::default().yaml("tags: {maxtags: 5000}\n");
        let registry = Registry::roadstead(options.storage(storage));
        for (query, expected) in [("", &tags[..]), ("?n=4600&last=a0", &tags[1..=4600])] {
            let list = registry
                .client()
                .get(&format!("/v2/app/tags/list{query}"))
                .expect_status(200)
                .json();
            for (at, tag) in expected.iter().enumerate() {
                assert_eq!(list["tags"][at], *tag, "tag {at} of list{query}");
            }
            assert!(
                list["tags"][expected.len()].is_null(),
                "list{query} is too long"
            );
        }
    };
    for ignores_start in [false, true] {
        let options = BucketOptions {
            ignores_start,
            ..BucketOptions::default()
        };
        let bucket = filled(options, 0);
        for key in &keys {
            bucket.put(key, digest.as_str());
        }
        assert_lists(storage(&bucket));
        let mut starts = bucket.server.log();
        starts.retain(|it| {
            it.contains("_manifests") && it.contains("start-after") && !it.contains("delimiter")
        });
        assert_eq!(starts.len() == 3, ignores_start, "{starts:#?}");
    }
    assert_lists(seaweed.storage("root"));
}

#[test]
fn a_history_of_a_large_repository_reads_only_the_tags_that_it_shows() {
    let bucket = filled(BucketOptions::default(), 1001);
    let registry = serve_mock(&bucket, "");
    registry
        .client()
        .delete("/v2/app/manifests/v1")
        .expect_status(202);
    bucket.put(&current("v1"), manifest(2).1.as_str());
    for path in ["/ui/-/history/app", "/ui/-/history/app:v7"] {
        let page = within(&bucket, 10, || registry.client().get(path));
        assert_eq!(page.text().matches("changed outside").count(), 1);
    }
}

/// Any manifest may be an index that keeps a former image, so the image's date needs all of them.
#[test]
fn a_history_with_dates_reads_each_manifest_once() {
    let bucket = filled(BucketOptions::default(), 300);
    let registry = serve_mock(&bucket, "");
    registry
        .client()
        .delete("/v2/app/manifests/v1")
        .expect_status(202);

    // Besides the 300 manifests, each view lists the tags and manifests.
    for most in [320, 20] {
        let page = within(&bucket, most, || registry.client().get("/ui/-/history/app"));
        assert!(page.text().contains("untagged since"));
    }
}

#[test]
fn a_collection_finds_the_entries_of_a_removed_image_by_listings() {
    let bucket = filled(BucketOptions::default(), 2);
    let (kept, (text, lost)) = (manifest(1).1, manifest(7));
    for tag in (0..300).map(|it| format!("build-{it}")) {
        bucket.put(&current(&tag), kept.as_str());
        bucket.put(&history(&tag, &kept), kept.as_str());
    }
    store(&bucket, text.as_bytes(), &lost);
    bucket.put(&history("build-7", &lost), lost.as_str());
    let mut registry = serve_mock(&bucket, "");
    registry.stop();
    let collect = registry::command().args(["garbage-collect", "-m", "--config"]);
    within(&bucket, 150, || collect.arg(registry.config()).ok());
    let client = Client::new(&format!("http://{}", bucket.server.addr()));
    for (digest, status) in [(&lost, 404), (&kept, 200)] {
        let entry = client.get(&format!("/bucket/{}", history("build-7", digest)));
        entry.expect_status(status);
    }
}

#[test]
fn a_deletion_at_a_node_costs_listings() {
    let bucket = filled(BucketOptions::default(), 1000);
    bucket.put(&current("alias"), manifest(15).1.as_str());
    let mut cluster = Cluster::start(0);
    cluster.store_in(storage(&bucket));
    cluster.add();
    let app = cluster.node(0).repository("app");
    within(&bucket, 40, || app.client().delete(&by_digest(15))).expect_status(202);
    let tags = app.tags();
    assert!(tags.len() == 999 && !tags.iter().any(|it| it == "alias" || it == "v15"));
}

#[test]
fn a_deletion_beside_undeletable_tags_reads_only_their_images() {
    let bucket = filled(BucketOptions::default(), 300);
    let rule = "immutable: [{repositories: [app], tags: ['v29*'], deletable: false}]\n";
    let registry = serve_mock(&bucket, rule);
    let refused = within(&bucket, 30, || registry.client().delete(&by_digest(299)));
    assert!(refused.text().contains("v299"), "{}", refused.text());
    within(&bucket, 50, || registry.client().delete(&by_digest(7))).expect_status(202);
}

#[test]
fn a_store_without_checksums_or_start_keys_gives_the_same_tags() {
    let options = BucketOptions {
        is_encrypted: true,
        ignores_start: true,
        ..BucketOptions::default()
    };
    let bucket = filled(options, 6);
    for number in 0..2100 {
        bucket.put(&history("v1", &manifest(number).1), "");
    }
    // Its history names only the former image.
    bucket.put(&current("v2"), manifest(5).1.as_str());
    let registry = serve_mock(&bucket, "");
    registry.client().delete(&by_digest(5)).expect_status(202);
    assert_eq!(registry.repository("app").tags(), ["v0", "v1", "v3", "v4"]);
}

/// Amazon lists `a-b/` before `a/`, and `SeaweedFS` after it.
#[test]
fn pages_have_the_order_of_names_and_no_torn_tags() {
    let (bucket, seaweed) = (filled(BucketOptions::default(), 0), Seaweed::start());
    let put = |key: String| {
        bucket.put(&key, manifest(0).1.as_str());
        seaweed.write(&key, manifest(0).1.as_str().as_bytes());
    };
    let mut tags = Vec::from(["a", "a-b", "a.b", "a0", "b"].map(str::to_owned));
    tags.extend((0..30).flat_map(|it| [format!("a-b.{it}"), format!("c.{it}")]));
    tags.sort();
    for tag in &tags {
        put(current(tag));
    }
    for (tag, length) in [("a-a", 1), ("c", 1), ("a.b", 150)] {
        for number in 0..length {
            put(history(tag, &manifest(number).1));
        }
    }
    for registry in [serve_mock(&bucket, ""), serve(&seaweed, "root")] {
        for size in [1, 7, 66] {
            let mut last = "";
            for expected in tags.chunks(size) {
                let page = registry
                    .client()
                    .get(&format!("/v2/app/tags/list?n={size}&last={last}"));
                assert_eq!(page.json()["tags"], json!(expected), "after {last}");
                last = &expected[expected.len() - 1];
            }
        }
    }
}

#[test]
fn an_export_of_one_image_reads_no_other() {
    let bucket = filled(BucketOptions::default(), 300);
    let registry = serve_mock(&bucket, "");
    let (app, image) = (registry.repository("app"), Image::new(1).build());
    let signature = Image::new(2).subject(image.root()).build();
    app.push("one", &image);
    app.push("signature", &signature);
    wait_for_search(&registry, &image.root().digest);
    let home = tempfile::tempdir().expect("a directory");
    let export = registry::command().args(["export", "--repositories", "app:one", "--config"]);
    let export = export.arg(registry.config()).arg(home.path().join("out"));
    within(&bucket, 100, || export.deadline(SOON).ok());
    let file = format!("out/blobs/{}", signature.root().digest).replace(':', "/");
    assert!(home.path().join(file).is_file());
}

/// A new process beside a saved search. The tags `v-kept` and `going` hold indexes, which share the first image.
fn searched(yaml: &str) -> (MockBucket, Registry, [Content; 3]) {
    let bucket = filled(BucketOptions::default(), 300);
    let mut registry = serve_mock(&bucket, yaml);
    let [shared, own] = [1, 2].map(|it| Image::new(it).build());
    let going = Content::index(Family::Oci, &[shared.clone(), own.clone()]);
    let app = registry.repository("app");
    app.push(
        "v-kept",
        &Content::index(Family::Oci, std::slice::from_ref(&shared)),
    );
    app.push("going", &going);
    wait_for_search(&registry, &going.root().digest);
    registry.stop();
    registry.restart();
    (bucket, registry, [shared, own, going])
}

#[test]
fn a_deletion_beside_many_undeletable_tags_costs_listings() {
    let rule = "immutable: [{repositories: [app], tags: ['v*'], deletable: false}]\n";
    let (bucket, registry, [shared, _, going]) = searched(rule);
    let app = registry.repository("app");
    let delete = |it: &Content| app.delete_manifest(it.root().digest.as_str());
    within(&bucket, 40, || delete(&going)).expect_status(202);
    within(&bucket, 40, || delete(&shared)).expect_status(403);
    for blob in shared.blobs() {
        let path = format!("/v2/app/blobs/{}", blob.digest);
        app.client().delete(&path).expect_status(403);
    }
}

#[test]
fn a_wrong_saved_search_hides_no_entry_of_an_index() {
    let rule = "immutable: [{repositories: [app], tags: ['v*'], deletable: false}]\n";
    let (bucket, registry, [shared, own, _]) = searched(rule);
    let [shared, own] = [&shared, &own].map(|it| it.root().digest.as_str());
    let saved = saved_search(&bucket);
    let wrong = saved.replace(&format!("[\"{shared}\"]"), &format!("[\"{own}\"]"));
    assert_ne!(wrong, saved);
    bucket.put(SAVED_SEARCH, wrong.as_str());
    let app = registry.repository("app");
    app.delete_manifest(shared).expect_status(403);
    assert_ne!(saved_search(&bucket), wrong, "the search replaces it");
}

/// The search takes at least 22 s, and a request waits for 20 s.
#[test]
fn referrers_are_refused_until_each_manifest_has_been_read() {
    let bucket = filled(BucketOptions::default(), 600);
    let mut registry = serve_mock(&bucket, "");
    let image = Image::new(1).build();
    let signature = Image::new(2).subject(image.root()).build();
    let (subject, signature) = (&image.root().digest, signature.root());
    store(&bucket, &signature.bytes, &signature.digest);
    bucket.set_delay(Duration::from_secs(2));
    let path = format!("/v2/app/referrers/{subject}");
    let refused = registry.client().get(&path).expect_status(503);
    assert!(refused.header("retry-after").is_some());
    assert!(refused.text().contains("still being read"));
    bucket.set_delay(Duration::ZERO);
    wait_for_search(&registry, subject);
    assert_eq!(registry.repository("app").referrers(subject).len(), 1);
    registry.stop();
    registry.restart();
    let app = registry.repository("app");
    assert_eq!(within(&bucket, 15, || app.referrers(subject)).len(), 1);
}

#[test]
fn a_deletion_in_the_web_ui_costs_listings() {
    let (bucket, registry, [shared, own, going]) = searched("");
    let (app, visitor) = (
        registry.repository("app"),
        Visitor::anonymous(registry.client()),
    );
    registry.repository("small").push("v1", &own);
    let page = visitor.get("/ui/small");
    let submit = |image: &Content, named: &str| {
        let fields = [
            ("name", "app"),
            ("what", "images"),
            ("image", image.root().digest.as_str()),
            ("sure", "yes"),
            ("named", named),
        ];
        within(&bucket, 80, || {
            visitor.submit(&page, "/ui/-/delete", &fields)
        })
    };
    submit(&shared, "").expect_status(409);
    let question = submit(&going, "").expect_status(200);
    submit(&going, &between(&question, "name=\"named\" value=\"", '"')).expect_status(200);
    wait_until("its own platform is gone", SOON, || {
        app.manifest(own.root().digest.as_str()).status == 404
    });
    app.manifest(shared.root().digest.as_str())
        .expect_status(200);
}
