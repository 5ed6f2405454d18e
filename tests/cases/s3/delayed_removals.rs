//! No removal of a tag takes a push along, although its `DELETE` is late and the bucket ignores `If-Match`, as `MinIO` does.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use roadstead_mock_http::{BucketOptions, MockBucket};
use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{
    Client, Content, FaultProxy, Options, ProxyFault, Registry, Site, StallEnd, poll, seaweed,
    wait_until,
};

use crate::cluster::nodes::Cluster;
use crate::retention::runs::{DEADLINE, retention};
use crate::retention::untagged::{digest, image};

const TAG: &str = "/repositories/app/_manifests/tags/v1/current/link";
const RULES: &str = "retention: {interval: 0, rules: [{repositories: [app], tags: [v1], keep: {pushedwithin: 1ms}}]}\n";

/// A push that does not wait for the removal has ended by then, and is lost.
const HEAD_START: Duration = Duration::from_secs(3);

struct Bucket {
    store: MockBucket,
    proxy: FaultProxy,
}

impl Bucket {
    fn start() -> Self {
        let store = MockBucket::start(BucketOptions {
            ignores_delete_conditions: true,
            ..BucketOptions::default()
        });
        let proxy = FaultProxy::to(store.server.addr());
        Self { store, proxy }
    }

    fn storage(&self) -> String {
        seaweed::storage(&self.proxy.addr().to_string(), "root")
    }

    /// Pushes `v1` while the `DELETE` that `remove` causes is on its way.
    fn delay(&self, remove: impl FnOnce() + Send, pusher: &Client, pushed: &Content) {
        self.proxy.seen();
        self.proxy.set(ProxyFault::DeletesDelayed(TAG));
        let removes_tag = |request: &String| request.starts_with("DELETE") && request.contains(TAG);

        thread::scope(|scope| {
            scope.spawn(remove);
            wait_until("the removal is sent", DEADLINE, || {
                self.proxy.seen().iter().any(removes_tag)
            });

            let pushing = scope.spawn(|| push_until_accepted(pusher, pushed));
            poll(HEAD_START, || pushing.is_finished().then_some(()));
            self.proxy.set(ProxyFault::None);
        });
    }
}

fn push_until_accepted(client: &Client, content: &Content) {
    let app = client.repository("app");
    wait_until("the push is accepted", DEADLINE, || {
        app.push_manifest("v1", content.root()).status == 201
    });
}

/// Clients of the process that deletes, and of the one that takes the push.
struct Scene {
    bucket: Bucket,
    deleter: Client,
    pusher: Client,
    config: PathBuf,
}

impl Scene {
    fn delete(&self, reference: &str) {
        let app = self.deleter.repository("app");
        app.delete_manifest(reference).expect_status(202);
    }

    fn survives(&self, remove: impl FnOnce() + Send, pushed: &Content) {
        self.pusher.repository("app").push("v1", &image(1));
        self.bucket.delay(remove, &self.pusher, pushed);
        self.deleter.repository("app").assert_serves("v1", pushed);
    }

    fn pushes_survive_retention(&self) {
        self.pusher.repository("app").push("other", &image(2));
        for pushed in [image(2), image(1)] {
            self.survives(|| drop(retention(&self.config, &["run"])), &pushed);
        }
    }

    fn pushes_survive_deletions(&self) {
        self.pusher.repository("app").push("other", &image(2));
        self.survives(|| self.delete("v1"), &image(2));
        self.survives(|| self.delete("v1"), &image(1));
        self.survives(|| self.delete(&digest(&image(1))), &image(2));
    }

    /// The second attempt has removed the tag, so the push finds none.
    fn a_push_survives_an_attempt_that_arrives_after_its_retry(&self) {
        let app = self.pusher.repository("app");
        app.push("v1", &image(1));
        app.push("other", &image(2));

        let Bucket { store, proxy } = &self.bucket;
        let stalled = proxy.stall_next("DELETE", TAG, StallEnd::BrokenConnection);
        thread::scope(|scope| {
            scope.spawn(|| self.delete("v1"));
            wait_until("the retry has removed the tag", DEADLINE, || {
                !store.contains(&format!("root/docker/registry/v2{TAG}"))
            });

            let pushing = scope.spawn(|| push_until_accepted(&self.pusher, &image(2)));
            poll(HEAD_START, || pushing.is_finished().then_some(()));
            stalled.deliver();
        });
        app.assert_serves("v1", &image(2));
    }
}

fn at_a_single_registry(play: impl FnOnce(&Scene)) {
    let bucket = Bucket::start();
    let registry = Registry::roadstead(Options::default().storage(bucket.storage()).yaml(RULES));
    play(&Scene {
        bucket,
        deleter: Client::with_timeout(&registry.url(), DEADLINE),
        pusher: Client::with_timeout(&registry.url(), DEADLINE),
        config: registry.config(),
    });
}

fn in_a_cluster(play: impl FnOnce(&Scene)) {
    let bucket = Bucket::start();
    let mut cluster = Cluster::start(0);
    cluster.store_in(bucket.storage());
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{RULES}");
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }

    let config = cluster.node_with(&keys, None);
    play(&Scene {
        bucket,
        deleter: Client::with_timeout(&cluster.node(0).url(), DEADLINE),
        pusher: Client::with_timeout(&cluster.node(1).url(), DEADLINE),
        config,
    });
}

#[test]
fn retention_takes_no_push_along_at_a_single_registry() {
    at_a_single_registry(Scene::pushes_survive_retention);
}

#[test]
fn retention_takes_no_push_along_in_a_cluster() {
    in_a_cluster(Scene::pushes_survive_retention);
}

#[test]
fn a_deletion_takes_no_push_along_at_a_single_registry() {
    at_a_single_registry(Scene::pushes_survive_deletions);
}

#[test]
fn a_deletion_takes_no_push_along_in_a_cluster() {
    in_a_cluster(Scene::pushes_survive_deletions);
}

#[test]
fn a_late_first_attempt_takes_no_push_along_in_a_cluster() {
    in_a_cluster(Scene::a_push_survives_an_attempt_that_arrives_after_its_retry);
}

#[test]
fn a_followed_deletion_takes_no_push_along() {
    let bucket = Bucket::start();
    let mut us = Site::new("us");
    let mut eu = Site::new("eu");
    us.start(Options::default(), &[]);
    let options = Options::default().storage(bucket.storage());
    eu.start(options, &[us.as_peer(FOLLOWING)]);

    let (source, here) = (us.client(), eu.client());
    here.repository("app").push("other", &image(2));
    source.repository("app").push("v1", &image(1));
    wait_until("the tag is copied", DEADLINE, || {
        bucket
            .store
            .contains(&format!("root/docker/registry/v2{TAG}"))
    });

    let delete = || {
        let app = source.repository("app");
        app.delete_manifest("v1").expect_status(202);
    };
    bucket.delay(delete, &here, &image(2));
    wait_until("the deletion is in the history", DEADLINE, || {
        let history = eu.command(&["history", "app:v1"]).ok();
        history.text().contains("deletion replicated")
    });
    here.repository("app").assert_serves("v1", &image(2));
}
