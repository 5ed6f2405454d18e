//! A repair gives a repository only the content that it is known to have had.

use std::path::Path;
use std::slice;

use roadstead_tests::{Client, Content, Family, Image, Options, Registry, Seaweed, Site};

use super::{Harm, findings, layer_link, manifest_link, verify};
use crate::cluster::nodes::Cluster;

/// Leaves an index in `team/app` whose platform was never checked, and names the layers of `secret/app`.
#[track_caller]
fn assert_a_repair_opens_no_layer(client: &Client, config: &Path) {
    let (secret, app) = (Image::new(2660).build(), client.repository("team/app"));
    client.repository("secret/app").push("v1", &secret);
    let (manifest, index) = (
        secret.root(),
        Content::index(Family::Oci, slice::from_ref(&secret)),
    );
    app.push_blob(&manifest.bytes, &manifest.digest)
        .expect_status(201);
    app.push_manifest("v1", index.root()).expect_status(201);
    app.delete_blob(&manifest.digest).expect_status(202);

    let text = verify(config, &["--repair"], 1).text();
    for words in [
        "it belongs to secret/app",
        "affects: team/app:v1",
        "--trust",
    ] {
        assert!(text.contains(words), "{text}");
    }
    for blob in secret.blobs() {
        app.blob(&blob.digest).expect_status(404);
    }
}

#[test]
fn a_repair_opens_no_layer_of_another_repository() {
    let registry = Registry::roadstead(Options::default());
    assert_a_repair_opens_no_layer(&registry.client(), &registry.config());
}

#[test]
fn a_cluster_on_a_bucket_restores_lost_links_only_in_trusted_repositories() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    cluster.share(&seaweed, "shared");
    cluster.add();
    let (client, config) = (cluster.node(0).client(), cluster.node_with("", None));
    assert_a_repair_opens_no_layer(&client, &config);

    let (image, own) = (Image::new(2661).build(), client.repository("own"));
    own.push("v1", &image);
    let link = layer_link("shared".as_ref(), "own", &image.blobs()[1].digest);
    seaweed.remove(&link.display().to_string());
    let report = verify(&config, &["--repair", "--trust", "own", "--json"], 1).json();
    assert_eq!(findings(&report["repaired"]), ["broken_blob_link own:v1"]);
    own.assert_serves("v1", &image);
}

#[test]
fn unchecked_manifests_get_no_content_from_the_storage_or_a_peer() {
    let (mut peer, mut site) = (Site::new("us"), Site::new("eu"));
    peer.start(Options::default(), &[]);
    site.start(Options::default().yaml("validation: {disabled: true}"), &[]);
    let [here, there] = [2662, 2663].map(|seed| Image::new(seed).build());
    site.repository("secret/app").push("v1", &here);
    peer.repository("team/app").push("private", &there);
    let index = Content::index(Family::Oci, &[here.clone(), there.clone()]);
    let pushed = site
        .repository("team/app")
        .push_manifest("v1", index.root());
    pushed.expect_status(201);

    let releases = peer.as_peer("pull: [{repositories: ['**'], tags: ['release-*']}]");
    site.start(Options::default(), &[releases]);
    site.stop();
    let report = verify(&site.config(), &["--repair", "--json"], 1).json();
    assert!(findings(&report["repaired"]).is_empty(), "{report}");
    assert!(!site.stores("team/app", &here) && !site.stores("team/app", &there));
}

#[test]
fn the_directory_of_a_lost_link_proves_a_platform_and_its_layer() {
    let mut registry = Registry::roadstead(Options::default());
    let image = Image::new(2664).build();
    let index = Content::index(Family::Oci, slice::from_ref(&image));
    registry.repository("app").push("v1", &index);
    registry.stop();
    Harm::Removed.to(&manifest_link(registry.root(), "app", &image.root().digest));
    Harm::Removed.to(&layer_link(
        registry.root(),
        "app",
        &image.blobs()[1].digest,
    ));
    verify(&registry.config(), &["--repair"], 0);
    registry.restart();
    registry.repository("app").assert_serves("v1", &index);
}
