//! An operator deletes storage files while the registry runs.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use roadstead_tests::{Image, Options, Redis, Registry, wait_until};

use crate::cluster::nodes::{Cluster, DEADLINE};

const SOON: Duration = Duration::from_mins(1);

/// Equals `rm -rf root/*`. That has to be repeated if the registry saves a record into a directory that is being removed.
fn empty(root: &Path) {
    for entry in fs::read_dir(root).expect("the root") {
        let path = entry.expect("an entry").path();
        wait_until("the directory is emptied", SOON, || {
            let Err(error) = fs::remove_dir_all(&path) else {
                return true;
            };
            assert_eq!(error.kind(), ErrorKind::DirectoryNotEmpty, "{error}");
            false
        });
    }
}

#[test]
fn an_emptied_root_accepts_pushes_at_once() {
    let mut registry = Registry::roadstead(Options::default());
    let content = Image::new(1).layers(2).layer_size(30_000).build();
    registry.repository("app").push("latest", &content);
    empty(registry.root());
    registry
        .repository("app")
        .manifest("latest")
        .expect_status(404);
    registry.client().get("/readyz").expect_status(200);
    registry.repository("app").push("latest", &content);
    registry.repository("app").assert_serves("latest", &content);
    registry.restart();
    registry.repository("app").assert_serves("latest", &content);
}

#[test]
fn cluster_nodes_with_an_emptied_storage_accept_pushes_again() {
    let mut cluster = Cluster::start(2);
    let content = Image::new(1).layers(1).layer_size(30_000).build();
    cluster.node(0).repository("app").push("latest", &content);
    empty(&cluster.root());
    for n in [0, 1] {
        // A repository per node, because a node does not rewrite links of another node.
        let name = format!("app/{n}");
        let repository = cluster.node(n).repository(&name);
        let digest = &content.root().digest;
        let whole = format!("/v2/{name}/blobs/uploads/?digest={digest}");
        wait_until("the node joins again", DEADLINE, || {
            let push = cluster.node(n).client().call("POST", &whole);
            push.body(content.root().bytes.clone()).send().status == 201
        });
        repository.push("latest", &content);
        repository.assert_serves("latest", &content);
    }
    let mark = cluster.root().join("roadstead/store");
    wait_until("the storage is marked again", DEADLINE, || mark.is_file());
    cluster.restart(0);
    let repository = cluster.node(0).repository("app/0");
    repository.assert_serves("latest", &content);
}

#[test]
fn a_registry_without_its_root_is_not_ready() {
    let registry = Registry::roadstead(Options::default());
    let (root, aside) = (registry.root(), registry.root().with_extension("aside"));
    // The registry listens before it has opened its storage, and exits if the root is missing by then.
    registry.client().get("/readyz").expect_status(200);
    fs::rename(root, &aside).expect("the root is moved away");
    let reported = registry.client().get("/readyz").expect_status(503);
    assert!(
        reported.text().contains("storagedriver_filesystem"),
        "{}",
        reported.text()
    );
    fs::rename(&aside, root).expect("the root is moved back");
    registry.client().get("/readyz").expect_status(200);
}

/// A client does not push a layer that the registry says exists, and then its manifest would be refused.
#[test]
fn a_manually_deleted_repository_can_be_pushed_again_despite_the_cache() {
    let redis = Redis::start();
    let cached = |kind: &str| {
        let options = Options::default().env("REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR", kind);
        options.env("REGISTRY_REDIS_ADDR", &redis.addr())
    };
    for kind in ["inmemory", "redis"] {
        let registry = Registry::roadstead(cached(kind));
        if kind == "redis" {
            wait_until("redis is used", SOON, || {
                registry.log().contains("redis is used")
            });
        }
        let content = Image::new(1).layers(2).layer_size(30_000).build();
        let other = registry.repository("app/one");
        other.push("latest", &content);
        let repository = registry.repository("app/two");
        repository.push("latest", &content);
        repository.assert_serves("latest", &content);
        let at = registry
            .root()
            .join("docker/registry/v2/repositories/app/two");
        fs::remove_dir_all(at).expect("the repository is removed");
        for child in content.blobs() {
            let path = repository.path(&format!("blobs/{}", child.digest));
            repository.client().head(&path).expect_status(404);
        }
        let digest = content.root().digest.to_string();
        repository.manifest(&digest).expect_status(404);
        repository.push("latest", &content);
        repository.assert_serves("latest", &content);
        other.assert_serves("latest", &content);
    }
}
