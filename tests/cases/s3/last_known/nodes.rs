//! Pulls from the nodes of a cluster while their bucket fails.

use std::path::PathBuf;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::image::layout;
use roadstead_tests::tools::skopeo;
use roadstead_tests::{
    Client, Content, Family, FaultProxy, Image, ProxyFault, Repository, Seaweed, scratch, seaweed,
    wait_until,
};
use tempfile::TempDir;

use super::{
    SOON, STALE, assert_unavailable, digest_of, disk_cache, metric, wait_for_outage,
    wait_until_saved,
};
use crate::cluster::nodes::Cluster;

/// A node on the bucket itself, and a second one behind a proxy. Both pin `prod/**`.
struct TwoNodes {
    cluster: Cluster,
    proxy: FaultProxy,
    /// The settings of the second node.
    keys: String,
    debug: Client,
    home: TempDir,
    _seaweed: Seaweed,
}

impl TwoNodes {
    fn start(yaml: &str) -> Self {
        let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
        let (proxy, debug) = (FaultProxy::to(seaweed.addr()), unused_address());
        let (home, pinned) = (scratch(), "pinned: ['prod/**']");
        cluster
            .store_in(seaweed.storage("known") + &disk_cache(&home.path().join("first"), pinned));
        cluster.add_with(&format!("http: {{addr: '127.0.0.1:0'}}\n{yaml}"), None);
        let behind = seaweed::storage(&proxy.addr().to_string(), "known");
        cluster.store_in(behind + &disk_cache(home.path(), pinned));
        let keys = format!(
            "http: {{addr: '127.0.0.1:0', debug: {{addr: '{debug}', prometheus: {{enabled: true}}}}}}\n{yaml}"
        );
        cluster.add_with(&keys, None);
        Self {
            cluster,
            proxy,
            keys,
            debug: Client::new(&format!("http://{debug}")),
            home,
            _seaweed: seaweed,
        }
    }

    fn at(&self, node: usize, name: &str) -> Repository {
        self.cluster.node(node).repository(name)
    }

    fn notes(&self) -> PathBuf {
        self.home.path().join("roadstead-cache/notes/last-known")
    }

    fn wait_until_pinned(&self, blobs: usize) {
        wait_until(&format!("{blobs} blobs are pinned"), SOON, || {
            ["pinned_blobs", "pinned_missing_blobs"].map(|it| metric(&self.debug, it)) == [blobs, 0]
        });
    }

    fn fail(&self, fault: ProxyFault) {
        self.proxy.set(fault);
        wait_for_outage(&self.cluster.node(1).client(), true);
    }
}

#[test]
fn skopeo_pulls_a_pinned_image_from_a_node_that_restarted_during_an_outage() {
    let mut site = TwoNodes::start("");
    let platform = |architecture| Image::new(1).architecture(architecture).build();
    let index = Content::index(Family::Oci, &[platform("amd64"), platform("arm64")]);
    let signature = Image::new(2).subject(index.root()).build();
    let [deleted, unpinned] = [3, 4].map(|seed| Image::new(seed).build());
    let pushed = site.at(0, "prod/app");
    pushed.push("v1", &index);
    pushed.push(&digest_of(&signature), &signature);
    pushed.push("deleted", &deleted);
    site.at(0, "dev/app").push("v1", &unpinned);
    let blobs = index.documents().count() + signature.documents().count();
    site.wait_until_pinned(blobs + deleted.documents().count());
    pushed
        .delete_manifest(&digest_of(&deleted))
        .expect_status(202);
    site.wait_until_pinned(blobs);

    site.fail(ProxyFault::Hanging);
    wait_until_saved(&site.notes(), "\"was_failing\":true");
    site.cluster.stop(1);
    site.cluster.restart_with(1, &site.keys);
    let (pulled, to) = (site.at(1, "prod/app"), scratch());
    let source = site.cluster.node(1).url().replace("http", "docker") + "/prod/app:v1";
    let target = format!("oci:{}:v1", to.path().display());
    skopeo(&[
        "copy",
        "--all",
        "--preserve-digests",
        "--src-tls-verify=false",
        &source,
        &target,
    ]);
    layout::assert_holds(to.path(), &index);
    pulled.assert_serves(&digest_of(&signature), &signature);
    pulled.manifest("v1").expect_header(STALE);
    assert_unavailable(&pulled, &["deleted", &digest_of(&deleted)]);
    assert_unavailable(&site.at(1, "dev/app"), &["v1"]);
}

#[test]
fn a_node_without_its_bucket_serves_nothing_that_others_have_deleted_or_moved() {
    let mut site = TwoNodes::start("");
    let [kept, first, second, third] = [1, 2, 3, 4].map(|seed| Image::new(seed).build());
    let (other, app) = (site.at(0, "app"), site.at(1, "app"));
    let tags = [
        ("kept", &kept),
        ("moved", &first),
        ("deleted", &second),
        ("missed", &third),
    ];
    for (tag, content) in tags {
        other.push(tag, content);
        app.assert_serves(tag, content);
    }
    let blobs = site.home.path().join("roadstead-cache/blobs");
    wait_until("the layers are on the disk", SOON, || {
        let mut files = kept.documents().chain(third.documents());
        files.all(|it| blobs.join(it.digest.as_str().replace(':', ".")).is_file())
    });
    site.fail(ProxyFault::Down);
    for (tag, _) in tags {
        app.manifest(tag).expect_status(200).expect_header(STALE);
    }
    other.push("moved", &kept);
    other
        .delete_manifest(&digest_of(&second))
        .expect_status(202);
    assert_unavailable(&app, &["deleted", &digest_of(&second)]);
    wait_until("the move is known", SOON, || {
        app.manifest("moved").status == 503
    });

    // While the node is down.
    site.cluster.stop(1);
    let layer = &third.blobs()[1].digest;
    other.delete_manifest("missed").expect_status(202);
    other.delete_blob(layer).expect_status(202);
    site.cluster.restart_with(1, &site.keys);
    let app = site.at(1, "app");
    app.assert_serves("kept", &kept);
    assert_unavailable(&app, &["missed", "deleted", "moved"]);
    app.blob(layer).expect_status(503);

    // It cannot tell a lost metadata service from a lost connection to it.
    site.cluster.stop_metadata();
    assert_unavailable(&app, &["kept"]);
    site.cluster.start_metadata();
    wait_until("the notes are served again", SOON, || {
        app.manifest("kept").status == 200
    });
}

#[test]
fn a_node_without_its_bucket_serves_nothing_that_was_collected() {
    let mut site = TwoNodes::start("gc: {interval: 1s, grace: 1s, window: 2s, untagged: true}\n");
    let [kept, first, second] = [1, 2, 3].map(|seed| Image::new(seed).layers(1).build());
    let (other, app) = (site.at(0, "app"), site.at(1, "app"));
    for (tag, content) in [("kept", &kept), ("first", &first), ("second", &second)] {
        wait_until("the image is pushed between two collections", SOON, || {
            for blob in content.blobs() {
                other.push_blob(&blob.bytes, &blob.digest);
            }
            other.push_manifest(tag, content.root()).status == 201
        });
        app.manifest(tag).expect_status(200);
    }
    let collect = |cluster: &Cluster, tag: &str, content: &Content| {
        let runs = || {
            cluster
                .node(0)
                .log()
                .matches("garbage collection: removing")
                .count()
        };
        let before = runs();
        other.push_manifest(tag, kept.root()).expect_status(201);
        // A pull would rescue it.
        wait_until("the image is removed", SOON, || runs() > before);
        wait_until("the image is gone", SOON, || {
            other.manifest(&digest_of(content)).status == 404
        });
    };
    site.fail(ProxyFault::Down);
    app.manifest(&digest_of(&first)).expect_status(200);
    collect(&site.cluster, "first", &first);
    assert_unavailable(&app, &["first", &digest_of(&first)]);
    app.manifest("kept").expect_status(200);

    // A node that is down hears neither of the move nor of the collection.
    site.cluster.stop(1);
    collect(&site.cluster, "second", &second);
    site.cluster.restart_with(1, &site.keys);
    assert_unavailable(&site.at(1, "app"), &["second", &digest_of(&second)]);
}
