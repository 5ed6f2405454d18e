//! Writes the archive of the program under test, for the releases after it.

use std::path::Path;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{
    Content, Family, Image, MockUpstream, Options, Registry, Repository, Run, Site, free_port,
    registry, scratch, wait_until,
};
use serde_json::{Value, json};

use super::{HISTORY, QUOTAS, RETENTION, robots_only, upload_most_of_the_quota};
use crate::auth::access_tokens::{status, token};
use crate::cluster::nodes::{Cluster, DEADLINE, path_of};
use crate::cluster::scale::garbage::{FINISHED, SOME, write_garbage};
use crate::replication::sites::{APP, apart, catch_up, copy_tree, image, referrer};

#[test]
#[ignore = "a step of a release: tests/golden/README.md"]
fn write_the_golden_archive() {
    let archive = std::env::var_os("ROADSTEAD_GOLDEN").expect("ROADSTEAD_GOLDEN names the file");
    assert!(!Path::new(&archive).is_file(), "never edit an archive");
    let home = scratch();
    let home = home.path();
    let note = json!({
        "alone": alone(&home.join("alone")),
        "cluster": cluster(home),
        "rich": rich(&home.join("rich")),
        "sites": sites(home),
    });
    std::fs::write(home.join("note.json"), format!("{note:#}")).unwrap();
    // The format of POSIX keeps the fractions of file times.
    let tar = Run::new("tar").args(["--create", "--gzip", "--format=posix", "--file"]);
    tar.arg(archive).arg(".").dir(home).ok();
}

/// Pushes images, a referrer and blobs without a manifest, and leaves an upload open.
fn fill(repository: &Repository) -> Value {
    let arm = Image::new(4).architecture("arm64").layers(1).layer_size(99);
    let index = Content::index(Family::Oci, &[image(3), arm.build()]);
    let mut tags = json!({});
    for (tag, content) in [("v1", image(1)), ("v2", image(2)), ("latest", index)] {
        repository.push(tag, &content);
        tags[tag] = json!(content.root().digest);
    }
    let sbom = referrer(5, &image(2));
    repository.push(sbom.root().digest.as_str(), &sbom);
    let blobs = [(Algorithm::Sha512, "a blob"), (Algorithm::Sha256, "")].map(|(hash, text)| {
        let (bytes, digest) = (text.as_bytes(), Digest::of(hash, text.as_bytes()));
        repository.push_blob(bytes, &digest).expect_status(201);
        digest
    });
    let patched = repository.patch(&repository.open_upload(), &[7; 15_000]);
    json!({
        "tags": tags,
        "blobs": blobs,
        "subject": image(2).root().digest,
        "referrer": sbom.root().digest,
        "upload": path_of(patched.expect_status(202).location()),
    })
}

fn create_token(config: &Path, name: &str) -> String {
    let scope = "--repositories ** --actions pull --expires never".split(' ');
    let arguments: Vec<&str> = ["create", name].into_iter().chain(scope).collect();
    token(config, &arguments).ok().text()
}

fn alone(root: &Path) -> Value {
    let url = format!("http://127.0.0.1:{}/events", free_port());
    let endpoints = format!("notifications: {{endpoints: [{{name: late, url: '{url}'}}]}}");
    let options = Options::default().root(root).yaml(&endpoints);
    let mut registry = Registry::roadstead(options.env("REGISTRY_HTTP_SECRET", "baseline"));
    let note = fill(&registry.repository(APP));
    registry.stop();
    note
}

fn cluster(home: &Path) -> Value {
    let (mut cluster, root, users) = (Cluster::start(0), home.join("store"), scratch());
    let keys = "http:\n  addr: 127.0.0.1:0\n";
    let with_auth = format!("{keys}{}", robots_only(users.path()));

    // A large collection leaves entries of the newest version in the member's log.
    write_garbage(&root, SOME);
    let collecting = format!("{with_auth}gc: {{interval: 10s, grace: 0s, window: 3s}}\n");
    cluster.add_with(&collecting, Some(&root));
    wait_until("the collection writes its list", DEADLINE, || {
        root.join("roadstead/condemned").is_file()
    });
    wait_until("the collection ends", DEADLINE, || {
        cluster.node(0).has_logged(FINISHED)
    });

    let token = create_token(&cluster.node_with(&with_auth, Some(&root)), "ci");
    cluster.stop(0);
    cluster.command(&["allow-auth", "none"]).ok();
    cluster.add_with(keys, Some(&root));
    let mut note = fill(&cluster.node(1).repository(APP));
    note["token"] = token.into();
    cluster.stop(1);
    cluster.stop_metadata();
    copy_tree(&cluster.group().dir(1), &home.join("meta"));
    note
}

fn rich(root: &Path) -> Value {
    let (upstream, users) = (MockUpstream::start(), scratch());
    upstream.push("lib/base", "v1", &image(6));
    let mirrors = json!({"up": {"remoteurl": upstream.url(), "ttl": "87600h"}});
    let settings = format!("retention: {RETENTION}\nmirrors: {mirrors}\n{HISTORY}{QUOTAS}");
    let options = Options::default().root(root).yaml(&settings);

    let mut registry = Registry::roadstead(options.clone());
    for (tag, seed) in [("old", 7), ("new", 8)] {
        registry.repository("ci/app").push(tag, &image(seed));
    }
    for seed in [12, 13] {
        registry.repository(APP).push("moved", &image(seed));
    }
    let untagged = image(14);
    let by_digest = untagged.root().digest.as_str();
    registry.repository(APP).push(by_digest, &untagged);
    assert_eq!(upload_most_of_the_quota(&registry, 1), 201);
    let base = registry.repository("up/lib/base");
    base.assert_serves("v1", &image(6));
    for words in ["retention run", "mirror pin up/lib/base:v1"] {
        let command = registry::command().args(words.split(' '));
        command.arg("--config").arg(registry.config()).ok();
    }
    assert_eq!(registry.repository("ci/app").tags(), ["new"]);
    registry.stop();

    let mut registry = Registry::roadstead(options.yaml(&robots_only(users.path())));
    let [valid, revoked] = ["valid", "revoked"].map(|it| create_token(&registry.config(), it));
    token(&registry.config(), &["revoke", "revoked"]).ok();
    assert_eq!(status(&registry.url(), &valid, "GET", "/v2/"), 200);
    registry.stop();
    json!({
        "settings": {"mirrors": mirrors},
        "removed": image(7).root().digest,
        "overwritten": image(12).root().digest,
        "untagged": untagged.root().digest,
        "quota": true,
        "cached": image(6).root().digest,
        "token": valid,
        "revoked": revoked,
    })
}

/// `eu` has lost a conflict, and has deleted a tag of which `us` does not know yet.
fn sites(home: &Path) -> Value {
    let options = Options::default().yaml(&format!("retention: {RETENTION}"));
    let (mut eu, mut us) = Site::pair_with(&options, FOLLOWING);
    us.repository(APP).push("deleted", &image(9));
    apart(&eu, &us, || {
        eu.repository(APP).push("prod", &image(10));
        us.repository(APP).push("prod", &image(11));
    });
    eu.wait_for_tag(APP, "prod", &image(11));
    catch_up(&us, &eu, 0);
    catch_up(&eu, &us, 1);
    us.stop();
    let deleted = eu.repository(APP).delete_manifest("deleted");
    deleted.expect_status(202);
    eu.stop();
    for site in [&eu, &us] {
        copy_tree(site.root(), &home.join(site.name()));
    }
    json!({"winner": image(11).root().digest, "loser": image(10).root().digest})
}
