//! Commands for many images do not wait for the bucket once for each. A proxy holds the answers until enough requests have come.

use std::path::Path;

use roadstead_tests::fault_proxy::is_for_image;
use roadstead_tests::image::layout;
use roadstead_tests::registry::command;
use roadstead_tests::{
    Content, Family, FaultProxy, Image, MockUpstream, Options, ProxyFault, Registry, Run, Seaweed,
    scratch, seaweed, wait_until,
};
use serde_json::json;

use super::SOON;
use crate::cluster::nodes::Cluster;

const REPOSITORIES: usize = 12;
const RETENTION: &str =
    "retention: {rules: [{repositories: ['**'], tags: ['*'], keep: {newest: 1}}]}\n";

struct Bench {
    registry: Registry,
    proxy: FaultProxy,
    _seaweed: Seaweed,
}

impl Bench {
    fn new() -> Self {
        let seaweed = Seaweed::start();
        let proxy = FaultProxy::to(seaweed.addr());
        let storage = seaweed::storage(&proxy.addr().to_string(), "bulk") + seaweed::NO_PURGE;
        let registry = Registry::roadstead(Options::default().storage(storage).yaml(RETENTION));
        Self {
            registry,
            proxy,
            _seaweed: seaweed,
        }
    }

    fn with_images() -> Self {
        let bench = Self::new();
        for (name, image) in images() {
            bench.registry.repository(&name).push("old", &image);
        }
        bench
    }

    fn command(&self, words: &str) -> Run {
        let run = command().args(words.split(' '));
        run.arg("--config").arg(self.registry.config())
    }

    /// The requests for repositories and blobs during some work.
    fn requests(&self, work: impl FnOnce()) -> usize {
        self.proxy.seen();
        work();
        let seen = self.proxy.seen();
        seen.iter().filter(|request| is_for_image(request)).count()
    }

    /// Runs a command that must send `count` requests with this text before it has an answer to any.
    #[track_caller]
    fn side_by_side(&self, run: Run, text: &'static str, count: usize) -> String {
        let before = self.proxy.held_responses();
        self.proxy.set(ProxyFault::Held(text));
        let running = std::thread::spawn(|| run.ok().text());

        wait_until(text, SOON, || self.proxy.held_responses() >= before + count);
        self.proxy.set(ProxyFault::None);
        running.join().unwrap()
    }
}

fn images() -> impl Iterator<Item = (String, Content)> {
    let image = |number| (format!("team/app{number:02}"), Image::new(number).build());
    (0..).take(REPOSITORIES).map(image)
}

fn write_layout(directory: &Path, images: &[(String, Content)]) {
    let mut entries = Vec::new();
    for (name, image) in images {
        layout::write(directory, "old", image);
        let mut entry = image.root().descriptor();
        entry["annotations"] = json!({"org.opencontainers.image.ref.name": name});
        entries.push(entry);
    }
    let index = json!({"schemaVersion": 2, "manifests": entries});
    std::fs::write(directory.join("index.json"), index.to_string()).expect("an index");
}

#[track_caller]
fn assert_names_in_order(printed: &str) {
    let positions: Option<Vec<_>> = images().map(|(name, _)| printed.find(&name)).collect();
    assert!(positions.expect(printed).is_sorted(), "{printed}");
}

#[test]
fn an_import_uploads_each_layer_once_and_many_at_a_time() {
    let bench = Bench::new();
    let mut images: Vec<_> = images().collect();
    images[0].1 = Image::new(99).layers(1).layer_size(4 << 20).build();
    let home = scratch();
    let tagged = |(name, image): &(String, Content)| (format!("{name}:old"), image.clone());
    write_layout(home.path(), &Vec::from_iter(images.iter().map(tagged)));

    let import = || bench.command("import").arg(home.path());
    let printed = bench.side_by_side(import(), "/roadstead/uploads/import", 2 * REPOSITORIES);
    assert_names_in_order(&printed);
    assert!(
        bench.proxy.forwarded_bytes() < 2 << 20,
        "the registry has read a layer back"
    );
    for (name, image) in &images {
        bench.registry.repository(name).assert_serves("old", image);
    }

    bench.proxy.seen();
    bench.side_by_side(import(), "/current/link", REPOSITORIES);
    let mut writes = bench.proxy.seen();
    writes.retain(|request| request.starts_with("PUT") && request.contains("/uploads/import"));
    assert_eq!(writes, [""; 0]);
}

#[test]
fn imported_tags_keep_their_order_for_retention_although_they_are_written_together() {
    let bench = Bench::new();
    // Against the order of the alphabet, which decides between equal times.
    let tagged = |(seed, tag)| (format!("app:v{tag}"), Image::new(seed).build());
    let images: Vec<_> = (0..)
        .zip((10..10 + REPOSITORIES).rev())
        .map(tagged)
        .collect();
    let home = scratch();
    write_layout(home.path(), &images);

    let import = bench.command("import").arg(home.path());
    bench.side_by_side(import, "/roadstead/intents/", REPOSITORIES);

    let history = bench.command("history app").ok().text();
    let positions: Option<Vec<_>> = (10..10 + REPOSITORIES)
        .map(|tag| history.find(&format!("v{tag}")))
        .collect();
    assert!(positions.expect(&history).is_sorted(), "{history}");
    bench.command("retention run").ok();
    assert_eq!(bench.registry.repository("app").tags(), ["v10"]);
}

#[test]
fn an_export_and_a_verification_read_many_blobs_at_a_time() {
    let bench = Bench::with_images();
    bench.side_by_side(bench.command("verify --content"), "/data", 16);

    let home = scratch();
    let export = bench.command("export").arg(home.path().join("all.tar"));
    assert_names_in_order(&bench.side_by_side(export, "/_layers/sha256/", 2 * REPOSITORIES));
}

#[test]
fn retention_and_its_undo_work_on_many_repositories_at_a_time() {
    let bench = Bench::with_images();
    for (name, _) in images() {
        bench
            .registry
            .repository(&name)
            .push("new", &Image::new(99).build());
    }
    bench.proxy.seen();

    for words in ["retention run", "restore team/** --since 1h --deletions"] {
        let printed = bench.side_by_side(bench.command(words), "/roadstead/intents/", REPOSITORIES);
        assert_names_in_order(&printed);
    }
    for (name, image) in images() {
        bench
            .registry
            .repository(&name)
            .assert_serves("old", &image);
    }

    let mut requests = bench.proxy.seen();
    requests.retain(|request| request.contains("/roadstead/collect/command-"));
    assert_eq!(
        requests, [""; 0],
        "a registry on this machine needs no mailbox"
    );
}

#[test]
fn the_platforms_of_an_index_are_restored_side_by_side() {
    let bench = Bench::new();
    let platforms: Vec<_> = images().map(|(_, image)| image).collect();
    let index = Content::index(Family::Oci, &platforms);
    let app = bench.registry.repository("app");
    app.push("v1", &index);
    for manifest in index.manifests().iter().rev() {
        app.delete_manifest(manifest.digest.as_str())
            .expect_status(202);
    }

    bench.side_by_side(
        bench.command("restore app:v1"),
        "/_layers/sha256/",
        2 * REPOSITORIES,
    );
    app.assert_serves("v1", &index);
}

/// An idle leader on a bucket looks into its mailbox only when it is woken, or after a quarter of an hour.
#[test]
fn a_command_wakes_the_leader_without_waiting_for_its_poll_of_the_bucket() {
    let no_wakeup_file = ProxyFault::Denied("PUT", "/for-the-leader");
    let bench = Bench::with_images();
    bench.proxy.set(no_wakeup_file);
    for _ in 0..2 {
        bench.command("garbage-collect --now").ok();
    }

    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed::storage(&bench.proxy.addr().to_string(), "nodes"));
    cluster.add();
    cluster.add();
    let app = cluster.node(1).repository("app");
    app.push("v1", &Image::new(1).build());
    for _ in 0..2 {
        let mark = command().args(["retention", "mark", "app:v1", "--config"]);
        mark.arg(cluster.node_with("", None)).ok();
    }
}

/// The registry is stopped, so that none of its jobs adds requests.
#[test]
fn commands_keep_to_their_numbers_of_requests() {
    let mut bench = Bench::new();
    bench.registry.stop();
    let home = scratch();
    let old = images().map(|(name, image)| (format!("{name}:old"), image));
    write_layout(&home.path().join("layout"), &Vec::from_iter(old));
    let new = images().map(|(name, _)| (format!("{name}:new"), Image::new(99).build()));
    write_layout(&home.path().join("new"), &Vec::from_iter(new));

    let mut excess = Vec::new();
    let mut check = |words: String, counted: usize| {
        // The driver repeats a request that a busy store fails.
        let most = counted + 5;
        let sent = bench.requests(|| drop(bench.command(&words).ok()));
        excess.extend((sent > most).then(|| format!("{words}: {sent} instead of {most}")));
    };
    let path = |name: &str| home.path().join(name).display().to_string();

    check(format!("import {}", path("layout")), 481);
    check(format!("import {}", path("layout")), 144);
    check(format!("export {}", path("export")), 278);
    check(format!("backup {}", path("backup")), 99);
    check(format!("backup {}", path("backup")), 51);
    check("verify --content".into(), 210);
    bench.command(&format!("import {}", path("new"))).ok();
    check("retention run".into(), 230);
    check("restore team/** --since 1h --deletions".into(), 290);
    assert!(excess.is_empty(), "{excess:#?}");
}

#[test]
fn an_eviction_from_a_mirror_lists_no_other_blobs() {
    let seaweed = Seaweed::start();
    let upstream = MockUpstream::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "evict");
    let mirrors = format!("mirrors: {{hub: {{remoteurl: '{}'}}}}\n", upstream.url());
    let registry = Registry::roadstead(Options::default().storage(storage).yaml(&mirrors));
    let mirror = |verb: &str| {
        let run = command()
            .args(["mirror", verb, "--config"])
            .arg(registry.config());
        run.args(images().map(|(name, _)| format!("hub/{name}:v1")))
            .ok()
            .text()
    };
    for (name, image) in images() {
        upstream.push(&name, "v1", &image);
    }
    mirror("prefetch");

    proxy.set(ProxyFault::Denied("GET", "%2Fv2%2Fblobs%2F"));
    assert_names_in_order(&mirror("evict"));
}
