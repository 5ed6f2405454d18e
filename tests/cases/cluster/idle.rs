//! The requests that idle servers send to their bucket, and what still wakes them.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{
    FaultProxy, Image, MockUpstream, Options, Registry, Seaweed, scratch, seaweed, wait_for,
};
use tokio::time::Instant;

use super::nodes::{Cluster, DEADLINE};

/// The time in which requests are counted: three beats of a claim.
const WINDOW: Duration = Duration::from_secs(30);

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

/// Waits for a window with no more requests than this hourly rate allows.
#[track_caller]
fn wait_for_rate(proxy: &FaultProxy, hourly: u64) {
    let (began, mut recent) = (Instant::now(), VecDeque::new());
    let allowed = hourly * WINDOW.as_secs() / 3600;
    let sentence = format!("the store gets at most {allowed} requests in {WINDOW:?}");
    wait_for(&sentence, IDLE_WITHIN, || {
        let now = Instant::now();
        recent.extend(proxy.seen().iter().map(|_| now));
        recent.retain(|at| now - *at < WINDOW);
        (now - began > WINDOW && recent.len() as u64 <= allowed).then_some(())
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
    wait_for_rate(&proxy, 2000);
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
    wait_for_rate(&proxy, 1100);

    let layer = image.blobs()[1].clone();
    let hex = layer.digest.hex();
    let (start, _) = hex.split_at(2);
    let data = format!("idle/docker/registry/v2/blobs/sha256/{start}/{hex}/data");
    seaweed.write(&data, &vec![0; layer.bytes.len()]);
    let verify = command().args(["verify", "--content"]);
    verify.arg(registry.config()).deadline(DEADLINE).fails();
    repository.blob(&layer.digest).expect_status(404);
    takes_commands(&registry.config(), &proxy);
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
}
