//! `garbage-collect --now` spares a push for as long as it makes progress.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use roadstead_tests::raw::Raw;
use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, Content, Document, Family, Image, Options, Registry, shorten_protocol_times, wait_until,
};
use tokio::time::Instant;

use super::requested::output_of;
use super::scope::stored;
use super::{BlobStore, DEADLINE, node};
use crate::cluster::nodes::{Cluster, path_of};

/// With these settings, a push may pause for this time instead of ten minutes. It is longer than the 12 s for which a
/// released program waits with `--now`: a run that waits the whole window is an ordinary one, and spares no slower push.
const GC: &str = "gc: {grace: 0s, window: 15s}\n";
const PAUSE: Duration = Duration::from_secs(15);

/// Sends all but the last byte of a layer, as the second chunk of its upload.
pub(super) struct SlowUpload<'a> {
    connection: Raw,
    layer: &'a Document,
}

impl<'a> SlowUpload<'a> {
    pub(super) fn begin(server: SocketAddr, layer: &'a Document) -> Self {
        let repository = Client::new(&format!("http://{server}")).repository("app");
        let (first, rest) = layer.bytes.split_at(100);
        let appended = repository
            .patch(&repository.open_upload(), first)
            .expect_status(202);

        let path = path_of(appended.header("location").expect("a location"));
        let head = format!(
            "PUT {path}&digest={} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
            layer.digest,
            rest.len()
        );
        let connection = Raw::at(server)
            .send(head.as_bytes())
            .send(&rest[..rest.len() - 1]);
        Self { connection, layer }
    }

    pub(super) fn finish(self) {
        let last = &self.layer.bytes[self.layer.bytes.len() - 1..];
        assert_eq!(self.connection.send(last).answer().status, 201);
    }
}

fn let_pass(time: Duration) {
    let began = Instant::now();
    wait_until("the time is over", DEADLINE, || began.elapsed() > time);
}

/// The push finds one blob and uploads another at the first server, and then sends a slow layer to the second.
fn survives_a_collection(first: &Client, second: SocketAddr, config: &Path, root: &Path) {
    let app = first.repository("app");
    let image = Image::new(1).layers(2).layer_size(3_000_000).build();
    let [found, uploaded, slow] = [0, 1, 2].map(|n| &image.blobs()[n]);

    let abandoned = Image::new(2).build();
    for blob in abandoned.blobs() {
        first
            .repository("failed")
            .push_blob(&blob.bytes, &blob.digest)
            .expect_status(201);
    }
    app.push_blob(&found.bytes, &found.digest)
        .expect_status(201);
    first
        .head(&app.path(&format!("blobs/{}", found.digest)))
        .expect_status(200);
    app.push_blob(&uploaded.bytes, &uploaded.digest)
        .expect_status(201);

    let upload = SlowUpload::begin(second, slow);
    let_pass(PAUSE);
    let printed = output_of(config, &["--now"]);
    assert_eq!(
        stored(BlobStore::Directory(root), &abandoned),
        0,
        "{printed}"
    );

    upload.finish();
    app.push_manifest("latest", image.root()).expect_status(201);
    app.assert_serves("latest", &image);
}

#[test]
fn the_early_layers_of_a_slow_push_stay() {
    shorten_protocol_times();
    let registry = Registry::roadstead(Options::default().yaml(GC));
    survives_a_collection(
        &registry.client(),
        registry.addr(),
        &registry.config(),
        registry.root(),
    );
}

#[test]
fn they_stay_if_only_another_node_sees_the_progress() {
    shorten_protocol_times();
    let mut cluster = Cluster::start(0);
    for _ in 0..2 {
        cluster.add_with(&node(GC), None);
    }
    let config = cluster.node_with(&node(GC), None);
    survives_a_collection(
        &cluster.node(0).client(),
        cluster.node(1).addr(),
        &config,
        &cluster.root(),
    );
}

/// `--now` ends idle uploads by the same purge, after ten minutes.
#[test]
fn no_node_takes_an_upload_for_idle_while_a_long_chunk_arrives() {
    let mut cluster = Cluster::start(0);
    let purging = "{enabled: true, age: 5s, interval: 1s, dryrun: false}";
    let root = cluster.root();
    cluster.store_in(format!(
        "  filesystem: {{rootdirectory: '{}'}}\n  maintenance: {{uploadpurging: {purging}}}\n",
        root.display()
    ));
    cluster.add();
    cluster.add();

    // Only the oldest node purges.
    let image = Image::new(1).layers(1).layer_size(3_000_000).build();
    let upload = SlowUpload::begin(cluster.node(1).addr(), &image.blobs()[1]);
    let_pass(PAUSE);

    let purges = || {
        cluster
            .node(0)
            .log()
            .matches("purged abandoned uploads")
            .count()
    };
    let before = purges();
    wait_until("the other node has purged", DEADLINE, || purges() > before);
    upload.finish();
}

fn backdate_by_an_hour(registry: &Registry, platform: &Content) {
    let revision = format!(
        "docker/registry/v2/repositories/app/_manifests/revisions/sha256/{}/link",
        platform.root().digest.hex()
    );
    let link = std::fs::File::open(registry.root().join(revision)).expect("a link");
    let written = link.metadata().and_then(|metadata| metadata.modified());
    link.set_modified(written.expect("the link's time") - Duration::from_hours(1))
        .expect("a writable link");
}

#[test]
fn a_platform_waits_for_its_index_as_long_as_the_window() {
    shorten_protocol_times();
    let registry = Registry::roadstead(Options::default());
    let app = registry.repository("app");
    let platform = Image::new(1).build();
    app.push(platform.root().digest.as_str(), &platform);

    backdate_by_an_hour(&registry, &platform);
    output_of(&registry.config(), &["--now", "-m"]);

    let index = Content::index(Family::Oci, &[platform]);
    app.push_manifest("latest", index.root()).expect_status(201);
    app.assert_serves("latest", &index);
}

#[test]
fn a_forgotten_platform_stays_only_while_its_push_makes_progress() {
    shorten_protocol_times();
    let registry = Registry::roadstead(Options::default());
    let app = registry.repository("app");
    let [old, recent, later] = [1, 2, 3].map(|seed| Image::new(seed).build());
    app.push(old.root().digest.as_str(), &old);
    app.push(recent.root().digest.as_str(), &recent);
    backdate_by_an_hour(&registry, &old);

    command()
        .args(["history", "forget", "app", "--config"])
        .arg(registry.config())
        .ok();
    app.push(later.root().digest.as_str(), &later);
    backdate_by_an_hour(&registry, &later);

    let printed = output_of(&registry.config(), &["--now", "-m"]);
    let store = BlobStore::Directory(registry.root());
    assert_eq!(stored(store, &old), 0, "{printed}");

    let index = Content::index(Family::Oci, &[recent, later]);
    app.push_manifest("latest", index.root()).expect_status(201);
    app.assert_serves("latest", &index);
}
