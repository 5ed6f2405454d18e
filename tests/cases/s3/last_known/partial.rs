//! A bucket that fails only in part: it answers, but returns no object or takes no write.

use roadstead_tests::{
    Client, Document, FaultProxy, Image, Options, ProxyFault, Registry, Repository, Seaweed,
    registry, scratch, seaweed, wait_until,
};
use serde_json::Value;

use super::{SOON, STALE, Site, an_hour_ago, digest_of, disk_cache, metric, rewrite};
use crate::cluster::nodes::Cluster;

fn is_degraded(client: &Client) -> bool {
    client.get("/readyz").text().starts_with("degraded")
}

fn wait_for_pushes(app: &Repository, seed: u64) {
    let image = Image::new(seed).build();
    wait_until("pushes are taken", SOON, || {
        !is_degraded(app.client())
            && app
                .push_blob(&image.config().bytes, &image.config().digest)
                .status
                == 201
    });
    app.push("later", &image);
}

#[test]
fn a_store_that_returns_no_object_is_in_an_outage_also_after_a_dry_run_and_a_restart() {
    let seaweed = Seaweed::start();
    let mut site = Site::start(&seaweed, Some("pinned: [app]"), "");
    let [image, cached] = [1, 2].map(|seed| Image::new(seed).build());
    let [kept, deleted] = [3, 4].map(|seed| {
        Image::new(seed)
            .artifact_type("a/b")
            .subject(image.root())
            .build()
    });
    site.app().push("v1", &image);
    for referrer in [&kept, &deleted] {
        site.app().push(&digest_of(referrer), referrer);
    }
    site.app()
        .delete_manifest(&digest_of(&deleted))
        .expect_status(202);
    site.registry.repository("other").push("v1", &cached);
    site.wait_until_cached(&cached);
    site.wait_until_cached(&kept);

    site.proxy.set(ProxyFault::NoObjects);
    wait_until("the outage is noticed", SOON, || {
        site.registry
            .repository("other")
            .manifest("v1")
            .expect_status(200);
        is_degraded(&site.registry.client())
    });
    site.registry.stop();
    site.proxy.set(ProxyFault::None);
    let collect = registry::command().args(["garbage-collect", "--dry-run"]);
    collect.arg(site.registry.config()).ok();
    rewrite(&site.links_file(), |line| an_hour_ago(line, true));
    site.proxy.set(ProxyFault::NoObjects);
    site.registry.restart();

    let (app, other) = (site.app(), site.registry.repository("other"));
    app.assert_serves("v1", &image);
    other.assert_serves("v1", &cached);
    let referrers =
        |of: &Repository, rest: &str| of.client().get(&of.path(&format!("referrers/{rest}")));
    let listed = referrers(&app, &digest_of(&image)).expect_status(200);
    assert!(listed.header(STALE).is_some());
    let listed = listed.json()["manifests"].take();
    assert_eq!(
        (&listed[0]["digest"], &listed[1]),
        (&digest_of(&kept).into(), &Value::Null)
    );
    let filtered = referrers(&app, &format!("{}?artifactType=c/d", digest_of(&image)));
    assert_eq!(
        filtered.expect_status(200).json()["manifests"][0],
        Value::Null
    );
    referrers(&other, &digest_of(&cached)).expect_status(503);
    referrers(&app, &digest_of(&deleted)).expect_status(503);
    site.proxy.set(ProxyFault::None);
    wait_for_pushes(&app, 5);
}

#[test]
fn a_store_that_takes_no_write_is_in_an_outage_in_which_a_registry_starts_without_a_disk_cache() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "a");
    let (mut registry, image) = (
        Registry::roadstead(Options::default().storage(storage)),
        Image::new(1).build(),
    );
    let app = registry.repository("app");
    app.push("v1", &image);
    proxy.set(ProxyFault::NoWrites);
    app.push_manifest("v2", image.root()).expect_status(503);
    wait_until("the outage is noticed", SOON, || is_degraded(app.client()));
    app.assert_serves("v1", &image);
    proxy.set(ProxyFault::None);
    wait_for_pushes(&app, 2);

    registry.stop();
    proxy.set(ProxyFault::NoWrites);
    registry.restart();
    let app = registry.repository("app");
    wait_until("pulls are served", SOON, || {
        app.manifest("v1").status == 200
    });
    app.assert_serves("v1", &image);
    assert!(is_degraded(app.client()));
    proxy.set(ProxyFault::None);
    wait_for_pushes(&app, 3);
}

#[test]
fn a_node_starts_while_its_store_returns_no_object_or_takes_no_write() {
    let (seaweed, mut cluster, home) = (Seaweed::start(), Cluster::start(0), scratch());
    let (proxy, image) = (FaultProxy::to(seaweed.addr()), Image::new(1).build());
    cluster
        .store_in(seaweed::storage(&proxy.addr().to_string(), "a") + &disk_cache(home.path(), ""));
    let keys = "http: {addr: '127.0.0.1:0'}\n";
    cluster.add_with(keys, None);
    cluster.node(0).repository("app").push("v1", &image);
    cluster
        .node(0)
        .repository("app")
        .assert_serves("v1", &image);
    for fault in [ProxyFault::NoWrites, ProxyFault::NoObjects] {
        cluster.stop(0);
        proxy.set(fault);
        cluster.restart_with(0, keys);
        let app = cluster.node(0).repository("app");
        app.assert_serves("v1", &image);
        assert!(is_degraded(app.client()));
    }
    proxy.set(ProxyFault::None);
    wait_for_pushes(&cluster.node(0).repository("app"), 2);
}

#[test]
fn a_pinned_layer_has_the_size_that_the_store_tells() {
    let (seaweed, image) = (Seaweed::start(), Image::new(1).layers(1).build());
    let mut first = Registry::roadstead(Options::default().storage(seaweed.storage("known")));
    for blob in image.blobs() {
        first
            .repository("app")
            .push_blob(&blob.bytes, &blob.digest)
            .expect_status(201);
    }
    let mut wrong: Value = serde_json::from_slice(&image.root().bytes).unwrap();
    wrong["layers"][0]["size"] = 7.into();
    let wrong = Document::new(&image.root().media_type, wrong.to_string());
    first
        .repository("app")
        .push_manifest("wrong", &wrong)
        .expect_status(201);
    first.stop();
    let site = Site::start(&seaweed, Some("pinned: [app]"), "");
    // The debug address is open before the first answer.
    site.app().manifest("wrong").expect_status(200);
    wait_until("all is pinned", SOON, || {
        metric(&site.debug, "pinned_blobs") == 3
    });
}

#[test]
fn a_store_whose_writes_hang_is_in_an_outage() {
    let (seaweed, image) = (Seaweed::start(), Image::new(1).build());
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "a");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let app = registry.repository("app");
    app.push("v1", &image);
    proxy.set(ProxyFault::WritesHang);
    app.push_manifest("v2", image.root()).expect_status(503);
    wait_until("the outage is noticed", SOON, || is_degraded(app.client()));
    app.assert_serves("v1", &image);
    proxy.set(ProxyFault::None);
    wait_for_pushes(&app, 2);
}

#[test]
fn a_store_that_calls_all_objects_missing_is_in_an_outage_at_a_start_and_later() {
    let (seaweed, image) = (Seaweed::start(), Image::new(1).build());
    let mut site = Site::start(&seaweed, Some("pinned: [app]"), "");
    site.app().push("v1", &image);
    site.wait_until_cached(&image);
    for is_restarted in [true, false] {
        if is_restarted {
            site.registry.stop();
        }
        site.proxy.set(ProxyFault::Unreadable("", 404, "NoSuchKey"));
        if is_restarted {
            site.registry.restart();
        }
        let app = site.app();
        wait_until("the outage is noticed", SOON, || {
            app.manifest("v1")
                .expect_status(200)
                .header(STALE)
                .is_some()
        });
        app.assert_serves("v1", &image);
        app.manifest("v2").expect_status(503);
        site.proxy.set(ProxyFault::None);
        wait_for_pushes(&app, 2);
    }
}

#[test]
fn any_refusal_of_all_reads_is_an_outage() {
    let seaweed = Seaweed::start();
    let image = Image::new(1).build();
    let site = Site::start(&seaweed, Some("pinned: [app]"), "");
    let app = site.app();
    app.push("v1", &image);
    site.wait_until_cached(&image);

    for (status, code) in [
        (400, "ExpiredToken"),
        (404, "NoSuchBucket"),
        (409, "NeverSeenBefore"),
    ] {
        site.proxy.set(ProxyFault::Unreadable("", status, code));
        wait_until(code, SOON, || {
            app.manifest("v1").expect_status(200);
            is_degraded(app.client())
        });
        app.assert_serves("v1", &image);

        site.proxy.set(ProxyFault::None);
        wait_for_pushes(&app, status.into());
    }
}

#[test]
fn status_names_a_store_that_returns_no_images_or_nothing() {
    let seaweed = Seaweed::start();
    let site = Site::start(&seaweed, None, "");
    site.app().push("v1", &Image::new(1).build());
    let status = || {
        let command = registry::command().args(["status", "--config"]);
        command.arg(site.registry.config()).deadline(SOON)
    };
    for (below, words) in [
        ("/docker/", "not return images"),
        ("", "The storage cannot"),
    ] {
        site.proxy
            .set(ProxyFault::Unreadable(below, 503, "ServiceUnavailable"));
        let said = status().fails().printed();
        assert!(said.contains(words) && said.contains("503"), "{said}");
    }
}

#[test]
fn the_status_page_names_a_store_that_returns_no_images() {
    let seaweed = Seaweed::start();
    let site = Site::start(&seaweed, None, "");
    site.app().push("v1", &Image::new(1).build());
    site.proxy.set(ProxyFault::Unreadable(
        "/repositories/",
        403,
        "AccessDenied",
    ));
    let page = site
        .registry
        .client()
        .get("/ui/-/status")
        .expect_status(200)
        .text();
    assert!(page.contains("does not answer"), "{page}");
}

#[test]
fn a_dry_run_writes_nothing_after_a_stop_or_a_crash() {
    let seaweed = Seaweed::start();
    let mut site = Site::start(&seaweed, None, "");
    site.app().push("v1", &Image::new(1).build());
    site.registry.stop();
    for is_killed in [false, true] {
        if is_killed {
            site.registry.restart();
            site.app().manifest("v1").expect_status(200);
            site.registry.kill();
        }
        site.proxy.seen();
        let collect = registry::command().args(["garbage-collect", "--dry-run", "-m", "--now"]);
        collect.arg(site.registry.config()).ok();
        let mut writes = site.proxy.seen();
        writes.retain(|it| !it.starts_with("GET") && !it.starts_with("HEAD"));
        assert!(writes.is_empty(), "{writes:?}");
    }
}
