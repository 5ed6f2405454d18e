//! Pulls from the nodes of a cluster while their bucket fails.

use std::path::PathBuf;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::image::layout;
use roadstead_tests::tools::skopeo;
use roadstead_tests::{
    Client, Content, Family, FaultProxy, Gateway, Image, ProxyFault, Repository, Seaweed, scratch,
    seaweed, wait_until,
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
    first_debug: Client,
    /// Of the first node.
    config: PathBuf,
    home: TempDir,
    seaweed: Seaweed,
}

impl TwoNodes {
    fn start(yaml: &str) -> Self {
        let (seaweed, mut cluster) = (Seaweed::dedicated(), Cluster::start(0));
        let (proxy, debug) = (FaultProxy::to(seaweed.addr()), unused_address());
        let (home, pinned) = (scratch(), "pinned: ['prod/**']");
        cluster
            .store_in(seaweed.storage("known") + &disk_cache(&home.path().join("first"), pinned));
        let first = unused_address();
        let http = format!("http: {{addr: '127.0.0.1:0', debug: {{addr: '{first}'}}}}");
        cluster.add_with(&format!("{http}\n{yaml}"), None);
        let config = cluster.node_with(yaml, None);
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
            first_debug: Client::new(&format!("http://{first}")),
            config,
            home,
            seaweed,
        }
    }

    /// Requests a collection, and cancels it when it has got this far.
    fn collect_until(&self, sentence: &str, is_reached: impl FnMut() -> bool) {
        let collect = roadstead_tests::registry::command().args(["garbage-collect", "-m"]);
        let collect = collect.arg(&self.config);
        let asking = std::thread::spawn(move || collect.output());
        wait_until(sentence, SOON, is_reached);

        self.first_debug.post("/debug/collect/cancel");
        asking.join().expect("the command ends");
    }

    fn at(&self, node: usize, name: &str) -> Repository {
        let client = self.cluster.node(node).client();
        client.unrelayed().repository(name)
    }

    fn links_file(&self) -> PathBuf {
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
    wait_until_saved(&site.links_file(), "\"was_failing\":true");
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
fn a_node_without_its_bucket_serves_nothing_that_a_collection_may_have_removed() {
    let mut site = TwoNodes::start("gc: {grace: 0s, window: 1h, untagged: true}\n");
    let [kept, first, second] = [1, 2, 3].map(|seed| Image::new(seed).layers(1).build());
    let (other, app) = (site.at(0, "app"), site.at(1, "app"));
    for (tag, content) in [("first", &first), ("second", &second), ("kept", &kept)] {
        other.push(tag, content);
        app.manifest(tag).expect_status(200);
    }
    let runs = |cluster: &Cluster| {
        cluster
            .node(0)
            .log()
            .matches("garbage collection: condemned")
            .count()
    };
    site.fail(ProxyFault::Down);
    other.push_manifest("first", kept.root()).expect_status(201);
    app.manifest(&digest_of(&first)).expect_status(200);
    site.collect_until("the condemned image is not served", || {
        app.manifest(&digest_of(&first)).status == 503
    });
    app.manifest("kept").expect_status(200);

    // A node that is down hears neither of the move nor of the collection.
    site.cluster.stop(1);
    other
        .push_manifest("second", kept.root())
        .expect_status(201);
    site.collect_until("another run has condemned the image", || {
        runs(&site.cluster) > 1
    });
    site.cluster.restart_with(1, &site.keys);
    assert_unavailable(&site.at(1, "app"), &["second", &digest_of(&second)]);
}

#[test]
fn a_node_that_was_down_serves_no_tag_that_retention_has_removed() {
    let rules = "retention: {rules: [{repositories: [ci], tags: [kept], keep: {always: true}}, {repositories: [ci], tags: ['*'], keep: {pushedwithin: 1ms}}]}\n";
    let mut site = TwoNodes::start(rules);
    let images = [1, 2].map(|seed| Image::new(seed).layers(1).build());
    for (tag, image) in ["one", "two"].into_iter().zip(&images) {
        site.at(1, "ci").push(tag, image);
    }
    site.at(1, "app").push("v1", &images[0]);
    site.cluster.stop(1);
    let retention = roadstead_tests::registry::command().args(["retention", "run", "--config"]);
    retention.arg(site.cluster.node_with(&site.keys, None)).ok();
    site.proxy.set(ProxyFault::Down);
    site.cluster.restart_with(1, &site.keys);
    site.at(1, "app").manifest("v1").expect_status(200);
    assert_unavailable(&site.at(1, "ci"), &["one", "two"]);
}

#[test]
fn a_node_that_was_down_serves_no_tag_that_has_moved() {
    let mut site = TwoNodes::start("");
    let [old, new] = [1, 2].map(|seed| Image::new(seed).layers(1).build());
    let other = site.at(0, "app");
    other.push("new", &new);
    for tag in ["kept", "first", "second"] {
        other.push(tag, &old);
    }
    let miss_move = |site: &mut TwoNodes, tag: &str| {
        wait_until("the tags are noted and confirmed", SOON, || {
            site.at(1, "app").manifest("kept");
            site.at(1, "app").manifest(tag);
            let links_file = std::fs::read_to_string(site.links_file()).unwrap_or_default();
            links_file.contains(&format!("tag {tag}")) && !links_file.contains("\n0 ")
        });
        site.cluster.stop(1);
        other.push_manifest(tag, new.root()).expect_status(201);
        site.proxy.set(ProxyFault::Down);
    };
    let restart_metadata = |site: &mut TwoNodes| {
        site.cluster.stop_metadata();
        site.cluster.start_metadata();
    };
    let start_until_served = |site: &mut TwoNodes, reference: &str| {
        site.cluster.restart_with(1, &site.keys);
        wait_until("the notes are served", SOON, || {
            site.at(1, "app").manifest(reference).status == 200
        });
    };
    miss_move(&mut site, "first");
    start_until_served(&mut site, "kept");
    assert_unavailable(&site.at(1, "app"), &["first"]);

    // All stop during the outage.
    site.cluster.stop(1);
    restart_metadata(&mut site);
    start_until_served(&mut site, "kept");
    assert_unavailable(&site.at(1, "app"), &["first"]);

    // The leader that relayed the move is gone.
    site.proxy.set(ProxyFault::None);
    wait_for_outage(&site.cluster.node(1).client(), false);
    wait_until("the first node takes pushes", SOON, || {
        other.push_manifest("new", new.root()).status == 201
    });
    miss_move(&mut site, "second");
    restart_metadata(&mut site);
    start_until_served(&mut site, &digest_of(&old));
    assert_unavailable(&site.at(1, "app"), &["second"]);
}

#[test]
fn the_gateway_finds_the_node_that_knows_an_image() {
    let mut site = TwoNodes::start("");
    let addrs = [0, 1].map(|n| {
        let url = site.cluster.node(n).url().replace("http://", "");
        url.parse::<std::net::SocketAddr>().expect("an address")
    });
    let health = "  health: {expect: 200, interval: 200ms, timeout: 10s, slowstart: 0}\n";
    let gateway = Gateway::start(&addrs, health, "");
    let images = [1, 2].map(|seed| Image::new(seed).build());
    for (n, home) in ["first", ""].into_iter().enumerate() {
        site.at(n, "app").push(&format!("v{n}"), &images[n]);
        let blobs = site.home.path().join(home).join("roadstead-cache/blobs");
        wait_until("the image is on the disk", SOON, || {
            let mut files = images[n].documents();
            files.all(|it| blobs.join(it.digest.as_str().replace(':', ".")).is_file())
        });
    }
    site.seaweed.process().kill();
    for (n, addr) in addrs.into_iter().enumerate() {
        wait_for_outage(&site.cluster.node(n).client(), true);
        gateway.wait_until(addr, "degraded");
    }
    let app = gateway.repository("app");
    for n in [0, 1].repeat(3) {
        let tag = format!("v{n}");
        app.assert_serves(&tag, &images[n]);
        let head = app.client().head(&app.path(&format!("manifests/{tag}")));
        head.expect_status(200).expect_header(STALE);
    }
    assert_unavailable(&app, &["never"]);
}

#[test]
fn a_node_that_is_stopped_in_an_unnoticed_outage_serves_its_tags_under_a_new_leader() {
    let mut site = TwoNodes::start("");
    let image = Image::new(1).layers(1).build();
    site.at(0, "prod/app").push("v1", &image);
    site.wait_until_pinned(image.documents().count());
    site.proxy.set(ProxyFault::Down);
    site.cluster.stop(1);
    site.cluster.stop_metadata();
    site.cluster.start_metadata();
    site.cluster.restart_with(1, &site.keys);
    wait_until("the tag is served", SOON, || {
        site.at(1, "prod/app").manifest("v1").status == 200
    });
}
