//! Pulls while the bucket fails or hangs.

mod access;
mod foreign;
mod nodes;
mod partial;
mod restarts;

use std::fs;
use std::path::{Path, PathBuf};

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::{
    Client, Content, FaultProxy, Image, ObjectStore, Options, ProxyFault, Registry, Repository,
    Seaweed, registry, scratch, wait_until,
};
use tempfile::TempDir;

use super::SOON;

const STALE: &str = "roadstead-stale";

/// A single registry behind a proxy to its bucket.
struct Site {
    registry: Registry,
    proxy: FaultProxy,
    debug: Client,
    home: TempDir,
}

impl Site {
    /// `disk` continues the settings of a disk cache; `None` for no cache.
    fn start(store: &dyn ObjectStore, disk: Option<&str>, yaml: &str) -> Self {
        let (proxy, debug, home) = (FaultProxy::to(store.addr()), unused_address(), scratch());
        let behind =
            |text: &str| text.replace(&store.addr().to_string(), &proxy.addr().to_string());
        let disk = disk.map(|more| disk_cache(home.path(), more));
        let storage = behind(&store.storage("known")) + &disk.unwrap_or_default();
        let mut options = Options::default()
            .storage(storage.replace("disable: true", "disable: false"))
            .yaml(&format!(
                "metadata: {{dir: '{}'}}\n{yaml}",
                home.path().join("log").display()
            ))
            .env("REGISTRY_HTTP_DEBUG_ADDR", &debug.to_string())
            .env("REGISTRY_HTTP_DEBUG_PROMETHEUS_ENABLED", "true");
        for (name, value) in store.variables() {
            options = options.env(&name, &behind(&value));
        }
        Self {
            registry: Registry::roadstead(options),
            debug: Client::new(&format!("http://{debug}")),
            proxy,
            home,
        }
    }

    fn app(&self) -> Repository {
        self.registry.repository("app")
    }

    fn fail(&self, fault: ProxyFault) {
        self.proxy.set(fault);
        wait_for_outage(&self.registry.client(), true);
    }

    fn heal(&self) {
        self.proxy.set(ProxyFault::None);
        wait_for_outage(&self.registry.client(), false);
    }

    fn links_file(&self) -> PathBuf {
        self.home.path().join("roadstead-cache/notes/last-known")
    }

    fn wait_until_cached(&self, content: &Content) {
        let blobs = self.home.path().join("roadstead-cache/blobs");
        wait_until("the image is on the disk", SOON, || {
            let mut files = content
                .documents()
                .map(|it| it.digest.as_str().replace(':', "."));
            files.all(|file| blobs.join(file).is_file())
        });
    }

    /// Kills the registry once its saved links know of the outage, and starts it again.
    fn crash_in_outage(&mut self) {
        wait_until_saved(&self.links_file(), "\"was_failing\":true");
        self.registry.kill();
        self.registry.restart();
    }
}

fn disk_cache(directory: &Path, more: &str) -> String {
    let directory = directory.display();
    format!("  cache: {{disk: {{dir: '{directory}', maxsize: 100MB, {more}}}}}\n")
}

fn wait_for_outage(client: &Client, expected: bool) {
    wait_until("the server knows the state of its bucket", SOON, || {
        client.get("/v2/unknown/manifests/v1");
        client.get("/readyz").text().starts_with("degraded") == expected
    });
}

fn wait_until_saved(links_file: &Path, words: &str) {
    wait_until(&format!("the notes contain {words}"), SOON, || {
        fs::read_to_string(links_file).is_ok_and(|text| text.contains(words))
    });
}

fn metric(debug: &Client, name: &str) -> usize {
    let (text, name) = (debug.get("/metrics").text(), format!("roadstead_{name} "));
    let value = text.lines().find_map(|line| line.strip_prefix(&name));
    value.expect("the metric").parse().expect("a number")
}

fn digest_of(content: &Content) -> String {
    content.root().digest.to_string()
}

#[track_caller]
fn assert_unavailable(repository: &Repository, references: &[&str]) {
    for reference in references {
        repository.manifest(reference).expect_status(503);
    }
}

/// Edits the lines of saved links, as time would.
fn rewrite(links_file: &Path, edit: impl Fn(&str) -> String) {
    let text = fs::read_to_string(links_file).expect("a file");
    let lines: Vec<String> = text.lines().skip(1).map(edit).collect();
    let rest = lines.join("\n") + "\n";
    let digest = Digest::of(Algorithm::Sha256, rest.as_bytes());
    fs::write(
        links_file,
        format!("roadstead-last-known 1 {digest}\n{rest}"),
    )
    .expect("a file");
}

/// For each kind of bucket.
pub(crate) fn pulls_outlast_an_outage_and_a_restart(store: &dyn ObjectStore) {
    let (mut site, image) = (
        Site::start(store, Some("pinned: [app]"), ""),
        Image::new(1).build(),
    );
    site.app().push("v1", &image);
    wait_until("the image is pinned", SOON, || {
        metric(&site.debug, "pinned_blobs") == image.documents().count()
    });
    site.fail(ProxyFault::Down);
    site.crash_in_outage();
    site.app().assert_serves("v1", &image);
    assert_unavailable(&site.app(), &["v2"]);
}

fn only_manifests_are_served(app: &Repository, image: &Content) {
    let (client, layer) = (app.client(), &image.blobs()[0].digest);
    client.head(&app.path("manifests/v1")).expect_status(200);
    client
        .head(&app.path(&format!("blobs/{layer}")))
        .expect_status(503);
    app.blob(layer).expect_status(503);
    for list in ["tags/list", &format!("referrers/{}", digest_of(image))] {
        client.get(&app.path(list)).expect_status(503);
    }
    client.get("/v2/_catalog").expect_status(503);
}

#[test]
fn tags_and_manifests_are_served_from_memory_while_the_bucket_fails_or_hangs() {
    let seaweed = Seaweed::start();
    let site = Site::start(&seaweed, None, "");
    let (app, [old, image, deleted]) = (site.app(), [1, 2, 3].map(|seed| Image::new(seed).build()));
    for (tag, content) in [("v1", &old), ("untagged", &image), ("deleted", &deleted)] {
        app.push(tag, content);
        assert_eq!(app.manifest(tag).expect_status(200).header(STALE), None);
    }
    app.delete_manifest("untagged").expect_status(202);
    app.delete_manifest(&digest_of(&deleted)).expect_status(202);
    app.push("v1", &image);
    for fault in [ProxyFault::Down, ProxyFault::Hanging] {
        site.proxy.set(fault);
        // Also the pull that meets the failure.
        assert_eq!(
            app.manifest("v1").expect_status(200).body,
            image.root().bytes
        );
        site.fail(fault);
        site.proxy.seen();
        let before = metric(&site.debug, "stale_responses_total");
        for reference in ["v1", &digest_of(&image)] {
            let answer = app.manifest(reference).expect_status(200);
            assert_eq!(answer.body, image.root().bytes);
            assert_eq!(
                answer.expect_header("content-type"),
                image.root().media_type
            );
            assert!(answer.expect_header(STALE).parse::<u64>().is_ok());
        }
        assert_eq!(metric(&site.debug, "stale_responses_total"), before + 2);
        assert_unavailable(
            &app,
            &["untagged", "deleted", &digest_of(&deleted), "never"],
        );
        assert_unavailable(
            &site.registry.repository("other"),
            &["v1", &digest_of(&image)],
        );
        only_manifests_are_served(&app, &image);
        assert!(
            site.proxy
                .seen()
                .iter()
                .all(|asked| !asked.contains("/app/"))
        );
        site.heal();
        assert_eq!(app.manifest("v1").expect_status(200).header(STALE), None);
    }

    // The store's "not found" is final.
    seaweed.remove("known/docker/registry/v2/repositories/app/_manifests/tags/v1/current/link");
    wait_until("the tag is gone", SOON, || app.manifest("v1").status == 404);
    site.fail(ProxyFault::Down);
    assert_unavailable(&app, &["v1"]);
}

#[test]
fn the_disk_cache_serves_layers_after_a_crash_but_no_deleted_content_and_no_old_tag() {
    let seaweed = Seaweed::start();
    let rules = "retention: {rules: [{repositories: [ci], tags: [kept], keep: {always: true}}, {repositories: [ci], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let mut site = Site::start(&seaweed, Some(""), rules);
    let [image, deleted, built] =
        [1, 2, 3].map(|seed| Image::new(seed).layer_size(100_000).build());
    let (layer, unlinked) = (&image.blobs()[1], &deleted.blobs()[1].digest);
    for (tag, content) in [("v1", &image), ("old", &image), ("deleted", &deleted)] {
        site.app().push(tag, content);
        site.wait_until_cached(content);
    }
    site.registry.repository("ci").push("kept", &image);
    site.registry.repository("ci").push("expired", &built);
    let retention = registry::command().args(["retention", "run", "--config"]);
    retention.arg(site.registry.config()).ok();
    site.app()
        .delete_manifest(&digest_of(&deleted))
        .expect_status(202);
    site.app().delete_blob(unlinked).expect_status(202);
    site.registry.kill();
    site.proxy.set(ProxyFault::Down);
    rewrite(&site.links_file(), |line| {
        earlier(line, if line.ends_with("tag old") { 600 } else { 0 })
    });
    site.registry.restart();

    let (app, ci) = (site.app(), site.registry.repository("ci"));
    app.assert_serves("v1", &image);
    ci.assert_serves("kept", &image);
    let part = app
        .client()
        .call("GET", &app.path(&format!("blobs/{}", layer.digest)));
    let part = part
        .header("range", "bytes=10-19")
        .send()
        .expect_status(206);
    assert!(part.body == layer.bytes[10..20] && part.header(STALE).is_some());
    assert_unavailable(&app, &["old", "deleted", &digest_of(&deleted)]);
    assert_unavailable(&ci, &["expired"]);
    app.blob(unlinked).expect_status(503);
    site.registry
        .repository("other")
        .blob(&layer.digest)
        .expect_status(503);
    an_old_tag_is_confirmed_again_without_a_pull(&site, &image);
    links_of_another_time_or_storage_are_not_served(&mut site, &image);
}

fn an_old_tag_is_confirmed_again_without_a_pull(site: &Site, image: &Content) {
    site.proxy.seen();
    site.heal();
    wait_until("the tag is rechecked", SOON, || {
        site.proxy
            .seen()
            .iter()
            .any(|asked| asked.contains("/tags/old/"))
    });
    site.fail(ProxyFault::Down);
    site.app().assert_serves("old", image);
}

fn links_of_another_time_or_storage_are_not_served(site: &mut Site, image: &Content) {
    site.registry.stop();
    let sound = fs::read(site.links_file()).expect("a file");
    let edits: [&dyn Fn(&Path); 3] = [
        &|links_file| {
            rewrite(links_file, |line| {
                line.replace("\"storage\":\"", "\"storage\":\"other")
            });
        },
        &|links_file| rewrite(links_file, |line| an_hour_ago(line, false)),
        &|links_file| fs::write(links_file, &sound[..sound.len() / 2]).expect("a file"),
    ];
    for edit in edits {
        fs::write(site.links_file(), &sound).expect("a file");
        edit(&site.links_file());
        site.registry.restart();
        assert_unavailable(&site.app(), &["v1", &digest_of(image)]);
        site.app().blob(&image.blobs()[1].digest).expect_status(503);
        site.registry.kill();
    }
    fs::write(site.links_file(), &sound).expect("a file");
    rewrite(&site.links_file(), |line| an_hour_ago(line, true));
    site.registry.restart();
    let answer = site.app().manifest("v1").expect_status(200);
    assert!(
        answer
            .expect_header(STALE)
            .parse()
            .is_ok_and(|age: u64| age >= 3600)
    );
}

/// A line of known links that were saved an hour ago, during this outage or while the store worked.
fn an_hour_ago(line: &str, was_failing: bool) -> String {
    if let Ok(mut header) = serde_json::from_str::<serde_json::Value>(line) {
        for time in ["saved", "worked"] {
            header[time] = (header[time].as_u64().expect("a time") - 3600).into();
        }
        header["was_failing"] = was_failing.into();
        return header.to_string();
    }
    earlier(line, 3600)
}

fn earlier(line: &str, seconds: u64) -> String {
    let (first, rest) = line.split_once(' ').unwrap_or_default();
    let time = first.parse::<u64>();
    time.map_or_else(
        |_| line.to_owned(),
        |at| format!("{} {rest}", at.saturating_sub(seconds)),
    )
}
