//! A registry on `MinIO`, Garage and Ceph. The suite of the drivers runs on them in the crate `s3`.

use roadstead_tests::real_store::RealStore;
use roadstead_tests::{
    FaultProxy, Image, ObjectStore as _, Options, ProxyFault, Registry, registry,
    shorten_protocol_times,
};

use crate::cluster::nodes::Cluster;

#[test]
#[ignore = "needs tests/setup --long"]
fn a_versioned_bucket_lists_nothing_that_is_deleted() {
    let minio = RealStore::minio(true);
    let mut server = Registry::roadstead(Options::default().storage(minio.storage("a")));
    let (app, gone, image) = (
        server.repository("app"),
        server.repository("a/gone"),
        Image::new(1).build(),
    );
    gone.push("v1", &image);
    gone.delete_manifest(image.root().digest.as_str())
        .expect_status(202);
    for tag in ["v1", "v1-a", "v1.1", "v2"] {
        app.push(tag, &image);
    }
    for tag in ["v1-a", "v2"] {
        app.delete_manifest(tag).expect_status(202);
    }
    assert_eq!(server.client().catalog(), ["app"]);
    assert_eq!(app.tags(), ["v1", "v1.1"]);
    server.stop();
    let usage = registry::command().args(["usage", "--json", "--config"]);
    let usage = usage.arg(server.config()).ok().json();
    assert_eq!(usage["repositories"][0]["tags"], 2, "{usage}");
    registry::command()
        .arg("garbage-collect")
        .arg(server.config())
        .ok();
    server.restart();
    server.repository("app").assert_serves("v1", &image);
}

#[test]
#[ignore = "needs tests/setup --long"]
fn minio_works_without_presigned_requests() {
    shorten_protocol_times();
    let minio = RealStore::minio(false);
    super::policies::work_without_presigned_requests(&minio);
}

/// Garage takes a signature in a header for a day, so nothing would fence a node.
#[test]
#[ignore = "needs tests/setup --long"]
fn without_presigned_requests_only_a_single_registry_writes_to_garage() {
    let garage = RealStore::garage();
    let (proxy, mut cluster, image) = (
        FaultProxy::to(garage.addr()),
        Cluster::start(0),
        Image::new(1).build(),
    );
    let storage = |root| {
        garage
            .storage(root)
            .replace(&garage.addr().to_string(), &proxy.addr().to_string())
    };
    cluster.store_in(storage("node"));
    cluster.add();
    let app = cluster.node(0).repository("app");
    app.push("v1", &image);
    proxy.set(ProxyFault::Denied("", "X-Amz-Signature"));
    app.push_manifest("v2", image.root()).expect_status(503);
    assert_eq!(app.tags(), ["v1"]);
    let single = Registry::roadstead(Options::default().storage(storage("single")));
    single.repository("app").push("v1", &image);
    single.repository("app").assert_serves("v1", &image);
}

#[test]
#[ignore = "needs tests/setup --long"]
fn a_cluster_on_ceph_takes_large_layers_and_moves_tags() {
    let ceph = RealStore::ceph();
    let mut cluster = Cluster::start(0);
    cluster.share(&ceph, "large");
    cluster.add();
    cluster.add();
    let [first, second] = [0, 1].map(|n| cluster.node(n).repository("app"));

    // Above 32 MiB, the store copies a layer in parts.
    for (seed, size) in [(1, 1000), (2, 36 << 20), (3, 70 << 20)] {
        let image = Image::new(seed).layers(1).layer_size(size).build();
        first.push("latest", &image);
        second.assert_serves("latest", &image);
    }

    let config = cluster.node_with("", None);
    let checked = registry::command()
        .args(["check", "--connect"])
        .arg(config)
        .ok()
        .text();
    assert!(checked.contains("part copy"), "{checked}");
}
