//! Verifications beside registries that serve: a cluster, a mirror, a collection, and on a schedule.

use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_oci::Digest;
use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, Image, MockUpstream, Options, Redis, Registry, Seaweed, free_port, wait_until,
};

use super::{Harm, SOON, assert_damaged, findings, head, key, layer_link, push_again, verify};
use crate::cluster::nodes::Cluster;

#[track_caller]
fn assert_denied(node: &Client, layers: [&Digest; 2]) {
    let app = node.repository("app");
    assert_damaged(app.manifest("v1"));
    for digest in layers {
        head(&app, digest).expect_status(404);
        assert_damaged(app.blob(digest));
        let mount = format!("/v2/other/blobs/uploads/?mount={digest}&from=app");
        node.post(&mount).expect_status(202);
    }
}

#[test]
fn all_nodes_on_a_bucket_deny_damaged_content_until_a_push_replaces_it() {
    let (seaweed, redis, mut cluster) = (Seaweed::start(), Redis::start(), Cluster::start(0));
    cluster.share(&seaweed, "shared");
    let image = Image::new(2640).layers(3).layer_size(1_200_000).build();
    let [_, flipped, truncated, unlinked] = image.blobs() else {
        panic!("three layers")
    };
    for _ in 0..2 {
        cluster.add_with_redis(&redis.addr());
    }
    cluster.node(0).repository("app").push("v1", &image);
    cluster
        .node(1)
        .repository("app")
        .assert_serves("v1", &image);
    for (harm, document) in [
        (Harm::Flipped, flipped),
        (Harm::Truncated, truncated),
        (Harm::Flipped, image.root()),
    ] {
        seaweed.write(
            &format!("shared/{}", key(&document.digest)),
            &harm.of(&document.bytes),
        );
    }
    let config = cluster.node_with("", None);
    verify(&config, &["--content"], 1);
    cluster.add();
    for n in 0..3 {
        assert_denied(
            &cluster.node(n).client(),
            [&flipped.digest, &truncated.digest],
        );
    }
    push_again(
        &format!(
            "{}/app",
            cluster.node(0).url().trim_start_matches("http://")
        ),
        &image,
    );
    for n in 0..3 {
        cluster
            .node(n)
            .repository("app")
            .assert_serves("v1", &image);
    }
    assert_eq!(
        seaweed.keys("shared/roadstead/damaged/").len(),
        3,
        "the old bytes stay, the records go"
    );

    let link = layer_link("shared".as_ref(), "app", &unlinked.digest);
    seaweed.write(&link.display().to_string(), b"torn");
    let report = verify(&config, &["--repair", "--json"], 0).json();
    assert_eq!(findings(&report["repaired"]), ["broken_blob_link app:v1"]);
}

#[test]
fn a_mirror_fetches_damaged_content_again() {
    let (hub, image) = (MockUpstream::start(), Image::new(2641).build());
    hub.push("library/alpine", "3", &image);
    let mirrors = format!("mirrors:\n  hub:\n    remoteurl: {}", hub.url());
    let registry = Registry::roadstead(Options::default().yaml(&mirrors));
    let (repository, config) = (registry.repository("hub/library/alpine"), registry.config());
    let is_stored = || {
        let is_right = |it: &roadstead_tests::Document| {
            std::fs::read(registry.root().join(key(&it.digest)))
                .is_ok_and(|bytes| bytes == it.bytes)
        };
        image.documents().all(is_right)
            && image
                .blobs()
                .iter()
                .all(|it| layer_link(registry.root(), repository.name(), &it.digest).is_file())
    };
    repository.assert_serves("3", &image);
    wait_until("the image is stored", SOON, is_stored);

    Harm::Flipped.to(&registry.root().join(key(&image.blobs()[1].digest)));
    verify(&config, &["--content"], 1);
    repository.assert_serves("3", &image);
    wait_until("the pull has replaced the layer", SOON, is_stored);

    for document in [&image.blobs()[2], image.root()] {
        Harm::Flipped.to(&registry.root().join(key(&document.digest)));
        verify(&config, &["--content", "--repair"], 0);
        assert!(is_stored(), "the repair has replaced {}", document.digest);
    }
}

#[test]
fn pushes_deletions_and_collections_are_no_damage() {
    let collecting = "gc: {interval: 1s, grace: 1s, window: 3s, untagged: true}";
    let registry = Registry::roadstead(Options::default().yaml(collecting));
    let (repository, is_over) = (registry.repository("busy"), AtomicBool::new(false));
    let first = Image::new(2642).build();
    repository.push("moving", &first);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for seed in (3000..).take_while(|_| !is_over.load(Ordering::SeqCst)) {
                let image = Image::new(seed).layer_size(100).build();
                repository.push("moving", &image);
                if seed % 2 == 0 {
                    repository
                        .delete_manifest(image.root().digest.as_str())
                        .expect_status(202);
                }
            }
        });
        let mut failed = None;
        let is_collecting = || {
            let output = command()
                .args(["verify", "--content"])
                .arg(registry.config())
                .output();
            failed = (!output.status.success()).then(|| output.printed());
            (failed.is_some()
                || !registry
                    .root()
                    .join(key(&first.blobs()[1].digest))
                    .is_file())
            .then_some(())
        };
        let collected = roadstead_tests::poll(SOON, is_collecting);
        is_over.store(true, Ordering::SeqCst);
        assert_eq!((failed, collected), (None, Some(())));
    });
}

#[test]
fn a_scheduled_verification_reports_damage_in_its_metrics() {
    let port = free_port();
    let debug = format!("  debug: {{addr: '127.0.0.1:{port}', prometheus: {{enabled: true}}}}");
    let options = Options::default()
        .yaml(&debug)
        .yaml("verify: {interval: 1s, content: true, bytes: 20MB}");
    let registry = Registry::roadstead(options);
    let (repository, image) = (registry.repository("app"), Image::new(2643).build());
    repository.push("v1", &image);
    let metrics = Client::new(&format!("http://127.0.0.1:{port}"));
    let value = |name: &str| {
        let (text, name) = (
            metrics.get("/metrics").text(),
            format!("roadstead_verify_{name} "),
        );
        text.lines()
            .find_map(|line| line.strip_prefix(&name)?.parse::<u64>().ok())
            .expect("the metric")
    };
    let damage = || [value("damaged_blobs"), value("broken_references")];

    Harm::Flipped.to(&registry.root().join(key(&image.blobs()[1].digest)));
    Harm::Removed.to(&registry.root().join(key(&image.blobs()[2].digest)));
    wait_until("the damage is counted and logged", SOON, || {
        damage() == [1, 1] && registry.log().contains("app:v1")
    });
    assert!(value("runs_total") > 0 && value("hashed_bytes_total") > 0);
    push_again(&registry.image("app"), &image);
    repository.assert_serves("v1", &image);
    wait_until("no damage is counted", SOON, || damage() == [0, 0]);
}
