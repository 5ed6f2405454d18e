//! The requests that idle servers send to their bucket, and what still wakes them.

mod hourly;

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use roadstead_mock_http::{BucketOptions, MockBucket};
use roadstead_tests::registry::command;
use roadstead_tests::{
    FaultProxy, Image, MockUpstream, Options, Registry, Seaweed, scratch, seaweed, wait_for,
};
use tokio::time::Instant;

use super::nodes::{Cluster, DEADLINE};

/// The time in which requests are counted: three beats of an idle claim, and the interval of the routine checks of a busy server.
const WINDOW: Duration = Duration::from_mins(1);

/// The most listings of a server in an hour.
const LISTINGS: u64 = 400;

/// A new node polls for half a minute, and the first runs of its jobs follow.
const IDLE_WITHIN: Duration = Duration::from_mins(4);

/// Every feature that reads the store by itself.
fn features(home: &Path, upstream: &MockUpstream) -> String {
    let users = home.join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&users, format!("ann:{hash}\n")).expect("a file");
    let (users, upstream) = (users.display(), upstream.url());
    format!(
        "auth: {{htpasswd: {{realm: r, path: '{users}'}}}}
access: {{rules: [{{anonymous: true, repositories: ['**'], actions: [pull, push]}}]}}
gc: {{interval: 24h}}
verify: {{interval: 24h}}
retention: {{interval: 24h, rules: [{{repositories: ['**'], tags: ['*'], keep: {{newest: 5}}}}]}}
quotas: [{{prefix: team, limit: 1GB}}]
mirrors: {{docker.io: {{remoteurl: '{upstream}', maxsize: 1GB}}}}
notifications: {{endpoints: [{{name: a, url: '{upstream}/events'}}]}}
health: {{storagedriver: {{enabled: true, interval: 10s, threshold: 3}}}}
"
    )
}

fn is_listing(request: &str) -> bool {
    request.contains("list-type=")
}

/// Waits for a window with no more requests than this hourly rate allows, and no more listings than these servers may send.
#[track_caller]
fn wait_for_rate(proxy: &FaultProxy, hourly: u64, servers: u64) {
    let (began, mut recent) = (Instant::now(), VecDeque::new());
    let [allowed, listings] = [hourly, servers * LISTINGS].map(|it| it * WINDOW.as_secs() / 3600);
    let sentence =
        format!("the store gets at most {allowed} requests with {listings} listings in {WINDOW:?}");
    wait_for(&sentence, IDLE_WITHIN, || {
        let now = Instant::now();
        recent.extend(proxy.seen().iter().map(|it| (now, is_listing(it))));
        recent.retain(|(at, _)| now - *at < WINDOW);
        let listed = recent.iter().filter(|it| it.1).count() as u64;
        (now - began > WINDOW && recent.len() as u64 <= allowed && listed <= listings).then_some(())
    });
}

/// Runs commands that reach the server through the mailbox.
#[track_caller]
fn takes_commands(config: &Path, proxy: &FaultProxy) {
    proxy.seen();
    let run = |words: &[&str]| command().args(words).arg(config).deadline(DEADLINE).ok();
    run(&["mirror", "status", "--config"]);
    run(&["garbage-collect", "--dry-run"]);
    let seen = proxy.seen();
    let is_wakeup = |it: &String| it.starts_with("PUT") && it.contains("/for-the-leader");
    assert!(seen.iter().any(is_wakeup), "{seen:?}");
}

#[test]
fn an_idle_cluster_sends_few_requests_and_still_takes_commands_and_nodes() {
    let (seaweed, upstream, home) = (Seaweed::start(), MockUpstream::start(), scratch());
    let proxy = FaultProxy::to(seaweed.addr());
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "idle"));
    let keys = format!(
        "http: {{addr: '127.0.0.1:0'}}\n{}",
        features(home.path(), &upstream)
    );
    for _ in 0..3 {
        cluster.add_with(&keys, None);
    }
    wait_for_rate(&proxy, 2000, 3);
    takes_commands(&cluster.node_with(&keys, None), &proxy);
    cluster.add_with(&keys, None);
}

#[test]
fn an_idle_registry_sends_few_requests_and_knows_new_damage_at_the_first_pull() {
    let (seaweed, upstream, home) = (Seaweed::start(), MockUpstream::start(), scratch());
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "idle");
    let options = Options::default().storage(storage);
    let registry = Registry::roadstead(options.yaml(&features(home.path(), &upstream)));
    let (repository, image) = (registry.repository("app"), Image::new(91).build());
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
    wait_for_rate(&proxy, 1100, 1);

    let layer = image.blobs()[1].clone();
    let hex = layer.digest.hex();
    let (start, _) = hex.split_at(2);
    let data = format!("idle/docker/registry/v2/blobs/sha256/{start}/{hex}/data");
    seaweed.write(&data, &vec![0; layer.bytes.len()]);
    let verify = command().args(["verify", "--content"]);
    verify.arg(registry.config()).deadline(DEADLINE).fails();
    repository.blob(&layer.digest).expect_status(404);
    takes_commands(&registry.config_at_another_machine(), &proxy);
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
}

#[test]
fn five_hundred_pinned_repositories_are_listed_once() {
    let (bucket, home) = (MockBucket::start(BucketOptions::default()), scratch());
    let (image, layout) = (Image::new(1).build(), "idle/docker/registry/v2");
    let (digest, hex) = (image.root().digest.as_str(), image.root().digest.hex());
    let data = format!("{layout}/blobs/sha256/{}/{hex}/data", hex.split_at(2).0);
    bucket.put(&data, &*image.root().bytes);
    for n in 0..500 {
        for link in [&format!("revisions/sha256/{hex}"), "tags/v1/current"] {
            bucket.put(
                &format!("{layout}/repositories/r{n}/_manifests/{link}/link"),
                digest,
            );
        }
    }
    let (storage, directory) = (
        seaweed::storage(&bucket.server.addr().to_string(), "idle") + seaweed::NO_PURGE,
        home.path().display(),
    );
    let cache =
        format!("  cache: {{disk: {{dir: '{directory}', maxsize: 1GB, pinned: ['**']}}}}\n");
    let _registry = Registry::roadstead(Options::default().storage(storage + &cache));
    let notes = home.path().join("roadstead-cache/notes/last-known");
    wait_for("all tags are known", IDLE_WITHIN, || {
        let saved = std::fs::read_to_string(&notes).ok()?;
        (saved.matches("tag v1").count() == 500).then_some(())
    });
    let before = bucket.server.log().len();
    let since = roadstead_util::unix_seconds(roadstead_util::system_clock()());
    wait_for("most tags are confirmed again", IDLE_WITHIN, || {
        let saved = std::fs::read_to_string(&notes).ok()?;
        let tags = saved.lines().filter(|it| it.ends_with("tag v1"));
        let times = tags.filter_map(|it| it.split(' ').next()?.parse::<u64>().ok());
        (times.filter(|it| *it > since).count() >= 400).then_some(())
    });
    let sent = bucket.server.log().split_off(before);
    let listings = sent
        .iter()
        .filter(|it| is_listing(it) && it.contains("_manifests"));
    assert_eq!(listings.count(), 0);
}

#[test]
fn an_idle_registry_lists_no_tokens_and_still_finds_a_revocation_without_a_wakeup() {
    let (seaweed, upstream, home) = (Seaweed::start(), MockUpstream::start(), scratch());
    let proxy = FaultProxy::to(seaweed.addr());
    let options = Options::default().storage(seaweed::storage(&proxy.addr().to_string(), "idle"));
    let registry = Registry::roadstead(options.yaml(&features(home.path(), &upstream)));
    let create = "token create ci --repositories app --actions pull --expires 1d --config";
    let create = command().args(create.split(' ')).arg(registry.config());
    create
        .dir(registry.config().parent().expect("a directory"))
        .deadline(DEADLINE)
        .ok();
    let mut listed = Instant::now();
    wait_for("a check lists no tokens", IDLE_WITHIN, || {
        if proxy
            .seen()
            .iter()
            .any(|it| is_listing(it) && it.contains("tokens"))
        {
            listed = Instant::now();
        }
        (listed.elapsed() > WINDOW * 3 / 4).then_some(())
    });

    // A command writes the revocation and removes the marks, but its wake-up fails.
    for key in seaweed.keys("idle/roadstead/tokens/") {
        if let Some(token) = key.strip_suffix(".json") {
            seaweed.write(&format!("{token}.revoked"), b"{}");
        }
    }
    for mark in seaweed.keys("idle/roadstead/tokens/marks/") {
        seaweed.remove(&mark);
    }
    wait_for("the registry knows the revocation", 2 * WINDOW, || {
        registry
            .log()
            .contains("access token revoked")
            .then_some(())
    });
}

#[test]
fn a_read_only_registry_lists_no_tokens_and_still_refuses_a_revoked_one() {
    let (seaweed, upstream, home) = (Seaweed::start(), MockUpstream::start(), scratch());
    let proxy = FaultProxy::to(seaweed.addr());
    let keys = features(home.path(), &upstream);
    let start = |more: &str| {
        let storage = seaweed::storage(&proxy.addr().to_string(), "idle") + more;
        let auth = keys.split_inclusive('\n').next().expect("the key auth");
        Registry::roadstead(Options::default().storage(storage).yaml(auth))
    };
    let writer = start("");
    let run = |words: &str| {
        let (config, run) = (writer.config(), command().args(words.split(' ')));
        let run = run.dir(config.parent().expect("a directory"));
        run.arg("--config").arg(&config).deadline(DEADLINE).ok()
    };
    run("token create ci --repositories app --actions pull --expires 1d");
    let reader = start("  maintenance: {readonly: {enabled: true}}\n");
    let mut reads = 0;
    wait_for("five checks in a row only read", WINDOW, || {
        for request in proxy.seen().iter().filter(|it| it.contains("tokens")) {
            reads = if is_listing(request) { 0 } else { reads + 1 };
        }
        (reads >= 5).then_some(())
    });
    run("token revoke ci");
    wait_for("the reader knows the revocation", WINDOW / 2, || {
        reader.log().contains("access token revoked").then_some(())
    });
}
