//! `access.blocked`: each way in which content enters or leaves the registry.

mod content;

use std::path::Path;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::registry::command;
use roadstead_tests::site::EVERYTHING;
use roadstead_tests::tools::{skopeo, skopeo_fails};
use roadstead_tests::{
    Answer, Containerd, Content, Document, Family, Image, MockUpstream, Network, Options, Redis,
    Registry, Run, Seaweed, Site, UpstreamRequest, scratch, wait_until,
};
use rustix::process::Signal;

use crate::cluster::nodes::{Cluster, DEADLINE};

const REASON: &str = "<b>steals tokens</b>";

pub(crate) fn platforms(seed: u64) -> Content {
    let image = |seed, architecture| Image::new(seed).architecture(architecture).build();
    Content::index(
        Family::Oci,
        &[image(seed, "amd64"), image(seed + 1, "arm64")],
    )
}

fn blocking(document: &Document) -> String {
    format!(
        "access: {{blocked: [{{digest: '{}', reason: '{REASON}'}}]}}\n",
        document.digest
    )
}

/// Replaces the section `access` in the file, and waits for this line of the log.
fn reload(registry: &mut Registry, access: &str, logged: &str) {
    let text = std::fs::read_to_string(registry.config()).expect("a configuration");
    let kept: Vec<_> = text
        .lines()
        .filter(|it| !it.starts_with("access:"))
        .collect();
    let before = registry.log().matches(logged).count();
    std::fs::write(registry.config(), kept.join("\n") + "\n" + access).expect("a configuration");
    registry.process().signal(Signal::HUP);
    wait_until("the file is read again", DEADLINE, || {
        registry.log().matches(logged).count() > before
    });
}

pub(crate) fn block(registry: &mut Registry, document: &Document) {
    reload(registry, &blocking(document), "blocked digests reloaded");
}

#[track_caller]
pub(crate) fn assert_blocked(answer: Answer) {
    let answer = answer.expect_status(403);
    assert_eq!(answer.codes(), ["DENIED"]);
    let message = answer.json()["errors"][0]["message"].to_string();
    assert!(message.contains(REASON), "{message}");
}

fn run(config: &Path, arguments: &[&str]) -> Run {
    command().args(arguments).arg("--config").arg(config)
}

#[track_caller]
fn assert_refused(run: Run) {
    let printed = run.fails().printed();
    assert!(printed.contains(REASON), "{printed}");
}

#[test]
fn an_index_and_its_platforms_are_refused_until_the_entry_is_removed() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, client) = (registry.repository("app"), registry.client());
    let (index, other) = (platforms(1), Image::new(9).build());
    app.push("v1", &index);
    app.push("v2", &other);
    app.assert_serves("v1", &index);
    block(&mut registry, index.root());
    let platform = &index.root_and_children().1[0];
    wait_until("the platform is blocked", DEADLINE, || {
        app.manifest(platform.digest.as_str()).status == 403
    });
    for reference in ["v1", index.root().digest.as_str(), platform.digest.as_str()] {
        let path = app.path(&format!("manifests/{reference}"));
        assert_blocked(app.manifest(reference));
        client.head(&path).expect_status(403);
        assert_blocked(
            client
                .call("GET", &path)
                .header("if-none-match", "*")
                .send(),
        );
    }
    assert_blocked(app.push_manifest("v3", index.root()));
    assert_blocked(registry.repository("copy").push_manifest("v1", platform));
    app.assert_serves("v2", &other);
    wait_until("the log names the client", DEADLINE, || {
        let log = registry.log();
        log.lines()
            .any(|it| it.contains("audit=blocked") && it.contains("remoteaddr=\"127.0.0.1"))
    });

    reload(
        &mut registry,
        "access: {blocked: ['app:v1']}",
        "not one digest",
    );
    assert_blocked(app.manifest("v1"));
    reload(&mut registry, "", "blocked digests reloaded");
    app.assert_serves("v1", &index);

    block(&mut registry, index.root());
    registry.stop();
    registry.restart();
    assert_blocked(
        registry
            .repository("app")
            .manifest(platform.digest.as_str()),
    );
}

#[test]
fn a_layer_is_refused_with_its_images_and_the_web_ui_says_why() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, client, image) = (
        registry.repository("app"),
        registry.client(),
        Image::new(1).build(),
    );
    app.push("v1", &image);
    let layer = &image.blobs()[1];
    block(&mut registry, layer);
    let path = app.path(&format!("blobs/{}", layer.digest));
    assert_blocked(app.blob(&layer.digest));
    client.head(&path).expect_status(403);
    assert_blocked(
        client
            .call("GET", &path)
            .header("range", "bytes=0-1")
            .send(),
    );
    assert_blocked(client.post(&format!(
        "/v2/copy/blobs/uploads/?from=app&mount={}",
        layer.digest
    )));
    let copy = registry.repository("copy");
    assert_blocked(copy.close_upload(&copy.open_upload(), &layer.bytes, &layer.digest));
    assert_blocked(app.manifest("v1"));
    let page = client.get("/ui/app:v1").expect_status(200).text();
    assert!(
        page.contains("steals tokens") && !page.contains(REASON),
        "{page}"
    );
    client
        .get(&format!("/ui/-/download/app@{}", layer.digest))
        .expect_status(403);
    assert!(client.get("/ui/app").text().contains(">blocked</span>"));
    block(&mut registry, image.root());
    assert!(client.get("/ui/app").text().contains(">blocked</span>"));
}

#[test]
fn the_web_ui_offers_no_file_of_a_blocked_attachment() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, client) = (registry.repository("app"), registry.client());
    let image = Image::new(1).build();
    let sbom = Image::new(2).layers(1).subject(image.root()).build();
    app.push("v1", &image);
    app.push(sbom.root().digest.as_str(), &sbom);
    let page = client.get("/ui/app:v1").text();
    let link = page.split('"').find(|it| it.starts_with("/ui/-/download/"));
    let link = link.expect("a link").replace("&#38;", "&");
    client.get(&link).expect_status(200);
    block(&mut registry, sbom.root());
    client.get(&link).expect_status(403);
    let page = client.get("/ui/app:v1").text();
    assert!(
        page.contains("blocked") && !page.contains("/download/"),
        "{page}"
    );
}

#[test]
fn a_node_refuses_content_that_another_has_cached_in_redis() {
    let (redis, seaweed, mut cluster) = (Redis::start(), Seaweed::start(), Cluster::start(0));
    let cache = "  cache: {blobdescriptor: redis}\n";
    cluster.store_in(seaweed.storage("blocking") + cache);
    let keys = format!(
        "http:\n  addr: 127.0.0.1:0\nredis: {{addr: '{}'}}\n",
        redis.addr()
    );
    let image = Image::new(1).build();
    cluster.add_with(&keys, None);
    cluster.node(0).repository("app").push("v1", &image);
    cluster
        .node(0)
        .repository("app")
        .assert_serves("v1", &image);
    let layer = &image.blobs()[1];
    cluster.add_with(&(keys + &blocking(layer)), None);
    let app = cluster.node(1).repository("app");
    assert_blocked(app.manifest("v1"));
    assert_blocked(app.blob(&layer.digest));
}

#[test]
fn export_import_and_restore_refuse_a_blocked_image() {
    let (mut registry, home) = (Registry::roadstead(Options::default()), scratch());
    let (app, config, index) = (registry.repository("app"), registry.config(), platforms(1));
    let layout = home.path().join("layout");
    app.push("v1", &index);
    run(&config, &["export"]).arg(&layout).ok();
    block(&mut registry, index.root());
    assert_refused(run(&config, &["export"]).arg(home.path().join("again")));
    assert_refused(run(&config, &["import", "--to", "copy"]).arg(&layout));
    assert_eq!(registry.client().catalog(), ["app"]);
    app.delete_manifest("v1").expect_status(202);
    assert_refused(run(&config, &["restore", "app:v1"]));
}

#[test]
fn a_mirror_refuses_an_index_that_it_had_not_seen_and_downloads_no_layer() {
    let (hub, index) = (MockUpstream::start(), platforms(1));
    hub.push("a/b", "v1", &index);
    let yaml = format!(
        "mirrors: {{hub: {{remoteurl: '{}'}}}}\n{}",
        hub.url(),
        blocking(index.root())
    );
    let registry = Registry::roadstead(Options::default().yaml(&yaml));
    let repository = registry.repository("hub/a/b");
    assert_blocked(repository.manifest("v1"));
    assert_blocked(repository.manifest(index.root_and_children().1[0].digest.as_str()));
    assert_refused(run(
        &registry.config(),
        &["mirror", "prefetch", "hub/a/b:v1"],
    ));
    assert_eq!(hub.count(UpstreamRequest::BlobGet), 0);
}

#[test]
fn replication_copies_other_images_and_reads_no_blocked_one_through() {
    let (source, mut receiver) = Site::one_way(EVERYTHING);
    let (bad, good) = (Image::new(1).build(), Image::new(2).build());
    block(&mut receiver, bad.root());
    source.repository("team/app").push("bad", &bad);
    source.repository("team/app").push("good", &good);
    receiver.wait_for_tag("team/app", "good", &good);
    assert_blocked(receiver.repository("team/app").manifest("bad"));
    receiver.wait_for("the status has the reason", || {
        let status = receiver.command(&["replication", "status"]).output();
        status.printed().contains(REASON)
    });
    receiver.wait_for("the list lacks the blocked image", || {
        receiver.repository("team/app").tags() == ["good"]
    });
}

#[test]
fn blocked_bytes_are_refused_under_the_digest_of_another_algorithm() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, image) = (registry.repository("app"), Image::new(1).build());
    app.push("v1", &image);
    let layer = &image.blobs()[1];
    let alias = Digest::of(Algorithm::Sha512, &layer.bytes);
    let push = || app.close_upload(&app.open_upload(), &layer.bytes, &alias);
    push().expect_status(201);
    block(&mut registry, layer);
    wait_until("the other digest is blocked", DEADLINE, || {
        app.blob(&alias).status == 403
    });
    assert_blocked(push());
    reload(&mut registry, "", "blocked digests reloaded");
    app.blob(&alias).expect_status(200);
}

#[test]
fn skopeo_deletes_a_blocked_image_but_does_not_copy_it() {
    let mut registry = Registry::roadstead(Options::default());
    let app = registry.repository("app");
    let [single, layered, sound] = [1, 2, 3].map(|seed| Image::new(seed).build());
    let index = platforms(4);
    app.push("sound", &sound);

    for (image, entry) in [
        (&single, single.root()),
        (&index, index.root()),
        (&layered, &layered.blobs()[1]),
    ] {
        app.push("v1", image);
        let source = format!("docker://{}", registry.image("app:v1"));

        // The target has all blobs already.
        let copies = scratch();
        let target = format!("oci:{}:copy", copies.path().display());
        let copy = ["copy", "--all", "--src-tls-verify=false", &source, &target];
        skopeo(&copy);

        block(&mut registry, entry);
        let refused = skopeo_fails(&copy).printed();
        assert!(
            refused.contains("403") || refused.contains("steals tokens"),
            "{refused}"
        );
        assert_blocked(app.manifest("v1"));

        skopeo(&["delete", "--tls-verify=false", &source]);
        assert_eq!(app.tags(), ["sound"]);
    }
}

#[test]
fn containerd_pushes_a_sound_image_over_a_blocked_tag() {
    let network = Network::start();
    let host = network.join();
    let mut registry = Registry::roadstead(Options::default().at((network.addr(), 0).into()));
    let app = registry.repository("app");
    let [poisoned, sound] = [1, 2].map(|seed| Image::new(seed).build());
    app.push("latest", &poisoned);
    app.push("fix", &sound);
    block(&mut registry, poisoned.root());

    let containerd = Containerd::on(&host);
    let [latest, fix] = ["app:latest", "app:fix"].map(|name| registry.image(name));
    containerd.ctr(&["content", "fetch", "--plain-http", &fix]);
    containerd.ctr(&["images", "push", "--plain-http", &latest, &fix]);

    app.assert_serves("latest", &sound);
    assert!(!registry.log().contains("audit=blocked"));
}
