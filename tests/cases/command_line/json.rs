//! `--json`: one document, whichever process does the work, and whether it succeeds or not.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, scratch, wait_for};
use serde_json::{Value, json};

use super::SETTINGS;
use crate::auth::access_tokens::status;
use crate::cluster::nodes::Cluster;

/// The document of a command that ends with this exit status.
#[track_caller]
fn document(config: &Path, line: &str, code: i32) -> Value {
    let run = command().args(line.split(' ')).args(["--json", "--config"]);
    let ended = run.arg(config).output();
    assert_eq!(
        ended.status.code(),
        Some(code),
        "{line}: {}",
        ended.printed()
    );
    assert!(!ended.stderr.contains('\r'), "{line}: {:?}", ended.stderr);
    ended.json()
}

#[track_caller]
fn assert_time(time: &Value) {
    let text = time.as_str().unwrap_or_default();
    let shape = text.replace(|it: char| it.is_ascii_digit(), "0");
    assert_eq!(shape, "0000-00-00T00:00:00Z", "{time}");
}

#[test]
fn a_command_that_fails_prints_its_error() {
    let home = scratch();
    for (line, code) in [
        ("garbage-collect", 1),
        ("usage", 1),
        ("retention run", 1),
        ("token list", 1),
        ("mirror status", 1),
        ("cluster rotate-secret", 1),
        ("export layout", 1),
        ("tag-referrers", 1),
        ("verify", 2),
        ("replication status", 2),
    ] {
        let printed = document(&home.path().join("missing.yml"), line, code);
        let error = printed["error"].as_str().unwrap_or_default();
        assert!(error.contains("missing.yml"), "{line}: {printed}");
    }
}

#[test]
fn a_collection_has_the_same_result_in_a_running_and_a_stopped_registry() {
    let mut registry = Registry::roadstead(Options::default().yaml(SETTINGS));
    let config = &registry.config();
    let repository = registry.repository("team/app");
    repository.push("v3", &Image::new(3310).build());
    for (is_online, seed) in [(true, 3311), (false, 3312)] {
        let lost = Image::new(seed).build();
        repository.push("lost", &lost);
        repository.delete_manifest("lost").expect_status(202);
        if !is_online {
            registry.stop();
        }
        let digest = lost.root().digest.as_str();
        let untagged = &document(config, "usage --untagged", 0)["images"][0];
        assert_eq!(untagged["digest"], digest);
        assert_time(&untagged["pushed"]);
        let manifests = json!([{"repository": "team/app", "digest": digest}]);
        let dry = document(config, "garbage-collect -m --dry-run", 0);
        assert_eq!(
            (&dry["manifests"], &dry["removed"]),
            (&manifests, &json!(0))
        );
        assert_eq!(dry["untagged"][0]["state"], "unused", "{dry}");

        let real = document(config, "garbage-collect -m", 0);
        let bytes: usize = lost.documents().map(|it| it.bytes.len()).sum();
        let count = |field: &str| real[field].as_array().map(Vec::len);
        assert_eq!((count("blobs"), count("layer_links")), (Some(4), Some(3)));
        assert_eq!(real["manifests"], manifests);
        assert_eq!(dry["bytes"], bytes, "{dry}");
        for field in ["blobs", "layer_links"] {
            assert_eq!(dry[field].as_array().map(Vec::len), count(field), "{dry}");
        }
        let sums = json!([real["online"], real["removed"], real["bytes"]]);
        assert_eq!(sums, json!([is_online, 8, bytes]), "{real}");
    }
}

#[test]
fn retention_reports_each_tag() {
    let mut registry = Registry::roadstead(Options::default().yaml(SETTINGS));
    let (config, image) = (&registry.config(), Image::new(3320).build());
    let repository = registry.repository("team/app");
    repository.push("v1", &image);
    repository.push("v3", &Image::new(3321).build());

    let run = document(config, "retention run", 0);
    let removed = &run["removed"][0];
    let found = json!([removed["repository"], removed["tag"], run["warnings"]]);
    assert_eq!(found, json!(["team/app", "v1", []]), "{run}");
    let listed = document(config, "retention restore", 0);
    let digest = image.root().digest.as_str();
    assert_eq!(listed["restorable"][0]["digest"], digest, "{listed}");
    assert_time(&listed["restorable"][0]["until"]);

    let marked = document(config, "retention mark team/app:v3 team/app:v9", 1);
    let found = json!([
        marked["marked"],
        marked["unknown"],
        marked["error"].is_string()
    ]);
    assert_eq!(found, json!([1, ["team/app:v9"], true]), "{marked}");

    registry.stop();
    let tag = json!({"repository": "team/app", "tag": "v1", "digest": digest});
    let restored = document(config, "retention restore team/app", 0);
    assert_eq!(restored, json!({"restored": [tag], "failed": []}));
}

#[test]
fn only_the_creation_of_a_token_prints_its_secret() {
    let home = scratch();
    let users = home.path().join("users");
    std::fs::write(&users, "").unwrap();
    let auth = format!(
        "auth: {{htpasswd: {{realm: a, path: {}}}}}\n",
        users.display()
    );
    let registry = Registry::roadstead(Options::default().yaml(&auth));
    let config = &registry.config();
    let line = "token create ci --repositories ** --actions pull --expires 1h";
    let created = document(config, line, 0);
    let secret = created["token"].as_str().unwrap();
    assert_eq!(status(&registry.url(), secret, "GET", "/v2/"), 200);
    let listed = document(config, "token list", 0);
    assert_time(&created["expires"]);
    for field in ["id", "name", "owner", "expires"] {
        assert_eq!(created[field], listed[0][field], "{field}");
    }
    let renewed = document(config, "token renew ci --expires never", 0);
    assert!(renewed["token"].is_string() && renewed["expires"].is_null());
    let id = created["id"].as_str().unwrap();
    let revoked = document(config, &format!("token revoke {id}"), 0);
    assert_eq!(revoked["revoked"], created["id"]);
    for printed in [listed, renewed, revoked] {
        assert!(!printed.to_string().contains(secret));
    }
    let ended = document(config, "token logout ann", 0);
    assert_eq!(ended, json!({"user": "ann", "known": false}));
    assert_eq!(document(config, "token reviewed", 0)["reviewed"], true);
}

#[test]
fn changes_of_a_cluster_are_reported() {
    let cluster = Cluster::start(1);
    let run = |words: &[&str]| cluster.command(words).arg("--json").ok().json();
    let addr = cluster.nodes()[0]["addr"].clone();
    let drained = run(&["drain", addr.as_str().unwrap()]);
    assert_eq!(drained, json!({"addr": addr, "draining": true, "nodes": 1}));
    let allowed = wait_for("most members answer", Duration::from_mins(1), || {
        let ended = cluster.command(&["allow-auth", "token", "--json"]).output();
        ended.status.success().then(|| ended.json())
    });
    assert_eq!(allowed["allowed"], "token", "{allowed}");
    assert_time(&allowed["until"]);
    assert_eq!(run(&["rotate-secret"]), json!({"rotated": true}));
}
