//! A write or removal hangs, its retry succeeds, and a client makes the opposite change. Then the first attempt reaches the store.
//!
//! The cases use the real times: a shortened signature would expire before the attempt times out.

use std::thread;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, Content, FaultProxy, Image, Options, Registry, Repository, Seaweed, StallEnd, seaweed,
};

use crate::cluster::nodes::Cluster;

/// A request with a hung attempt takes half a minute.
const PATIENCE: Duration = Duration::from_mins(2);

type Steps = fn(&Scene<'_>);

const SCENES: [(Steps, StallEnd); 11] = [
    (a_deleted_blob_stays_deleted, StallEnd::Timeout),
    (a_deleted_manifest_stays_deleted, StallEnd::Timeout),
    (a_deleted_tag_stays_deleted, StallEnd::Timeout),
    (a_deleted_tag_stays_deleted, StallEnd::Status(504)),
    (a_tag_stays_rolled_back, StallEnd::Timeout),
    (a_tag_keeps_the_next_image, StallEnd::BrokenConnection),
    (a_blob_that_is_pushed_again_stays, StallEnd::Timeout),
    (a_manifest_that_is_pushed_again_stays, StallEnd::Timeout),
    (a_tag_that_is_pushed_again_stays, StallEnd::Timeout),
    (a_tag_that_is_pushed_again_stays, StallEnd::Status(502)),
    (a_tag_that_is_pushed_again_stays, StallEnd::BrokenConnection),
];

struct Scene<'a> {
    proxy: &'a FaultProxy,
    stall_end: StallEnd,
    repository: Repository,
    image: Content,
}

impl Scene<'_> {
    /// Makes `first` with a hung attempt below this path of the repository, and lets that arrive after `second`.
    fn race(&self, method: &'static str, path: &str, first: impl Fn(), second: impl Fn()) {
        let key = format!("/repositories/{}/{path}", self.repository.name());
        let stalled = self.proxy.stall_next(method, &key, self.stall_end);
        first();
        second();

        let answer = stalled.deliver();
        assert!(
            answer.starts_with("HTTP/1.1 403"),
            "the store did not refuse the late {method} of {key}: {answer}"
        );
    }

    fn push(&self) {
        self.repository.push("v1", &self.image);
    }

    fn delete_blob(&self) {
        let digest = &self.image.config().digest;
        self.repository.delete_blob(digest).expect_status(202);
    }

    fn delete_manifest(&self, reference: &str) {
        let deleted = self.repository.delete_manifest(reference);
        deleted.expect_status(202);
    }

    fn blob_link(&self) -> String {
        format!("_layers/sha256/{}/link", self.image.config().digest.hex())
    }

    fn digest(&self) -> &str {
        self.image.root().digest.as_str()
    }
}

const REVISIONS: &str = "_manifests/revisions/";
const TAG: &str = "_manifests/tags/v1/current/link";

fn a_deleted_blob_stays_deleted(scene: &Scene<'_>) {
    let link = scene.blob_link();
    scene.race("PUT", &link, || scene.push(), || scene.delete_blob());

    let blob = scene.repository.blob(&scene.image.config().digest);
    blob.expect_status(404);
}

fn a_deleted_manifest_stays_deleted(scene: &Scene<'_>) {
    let delete = || scene.delete_manifest(scene.digest());
    scene.race("PUT", REVISIONS, || scene.push(), delete);

    scene.repository.manifest(scene.digest()).expect_status(404);
}

fn a_deleted_tag_stays_deleted(scene: &Scene<'_>) {
    scene.race("PUT", TAG, || scene.push(), || scene.delete_manifest("v1"));

    scene.repository.manifest("v1").expect_status(404);
}

fn a_tag_stays_rolled_back(scene: &Scene<'_>) {
    scene.push();
    let newer = Image::new(100).build();
    let move_tag = || scene.repository.push("v1", &newer);
    scene.race("PUT", TAG, move_tag, || scene.push());

    scene.repository.assert_serves("v1", &scene.image);
}

/// A push does not wait for the expiry of a write whose connection broke, so only the write's condition protects the tag.
fn a_tag_keeps_the_next_image(scene: &Scene<'_>) {
    let repository = &scene.repository;
    let next = Image::new(101).build();
    repository.push("v1", &Image::new(102).build());

    let key = format!("/repositories/{}/{TAG}", repository.name());
    let stalled = scene.proxy.stall_next("PUT", &key, scene.stall_end);
    scene.push();
    repository.push("v1", &next);

    let answer = stalled.deliver();
    assert!(answer.starts_with("HTTP/1.1 4"), "{answer}");
    repository.assert_serves("v1", &next);
}

fn a_blob_that_is_pushed_again_stays(scene: &Scene<'_>) {
    scene.push();
    let link = scene.blob_link();
    scene.race("DELETE", &link, || scene.delete_blob(), || scene.push());

    scene.repository.assert_serves("v1", &scene.image);
}

fn a_manifest_that_is_pushed_again_stays(scene: &Scene<'_>) {
    scene.push();
    let delete = || scene.delete_manifest(scene.digest());
    scene.race("DELETE", REVISIONS, delete, || scene.push());

    scene.repository.assert_serves("v1", &scene.image);
}

fn a_tag_that_is_pushed_again_stays(scene: &Scene<'_>) {
    scene.push();
    let delete = || scene.delete_manifest("v1");
    scene.race("DELETE", TAG, delete, || scene.push());

    scene.repository.assert_serves("v1", &scene.image);
}

/// Side by side, since each scene mostly waits.
fn play_all(url: &str, proxy: &FaultProxy) {
    thread::scope(|scope| {
        for ((steps, stall_end), seed) in SCENES.into_iter().zip(0..) {
            let name = format!("scene-{seed}");
            scope.spawn(move || {
                steps(&Scene {
                    proxy,
                    stall_end,
                    repository: Client::with_timeout(url, PATIENCE).repository(&name),
                    image: Image::new(seed).build(),
                });
            });
        }
    });
}

#[test]
fn a_hung_attempt_undoes_no_later_change_at_a_single_registry() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "hung");
    let registry = Registry::roadstead(Options::default().storage(storage));

    play_all(&registry.url(), &proxy);
}

#[test]
fn a_hung_attempt_undoes_no_later_change_in_a_cluster() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "hung"));
    cluster.add();
    cluster.add();

    play_all(&cluster.node(0).url(), &proxy);
}

#[test]
fn a_restoration_is_not_repeated_when_its_command_reaches_the_store_again() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let storage = seaweed::storage(&proxy.addr().to_string(), "hung");
    let registry = Registry::roadstead(Options::default().storage(storage));
    let run = |arguments: [&str; 2]| {
        let command = command().args(arguments).arg("--config");
        command
            .arg(registry.config_at_another_machine())
            .deadline(PATIENCE)
            .ok();
    };
    let app = registry.repository("app");
    let [good, bad, fixed] = [1, 2, 3].map(|seed| Image::new(seed).build());
    app.push("v1", &good);
    app.push("v1", &bad);

    let stalled = proxy.stall_next("PUT", "/collect/command-", StallEnd::BrokenConnection);
    run(["restore", "app:v1"]);
    app.assert_serves("v1", &good);
    app.push("v1", &fixed);

    let answer = stalled.deliver();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");

    // The registry finds the late file together with the first of these commands, and is done with it by the second.
    for _command in 0..2 {
        run(["garbage-collect", "--dry-run"]);
    }
    app.assert_serves("v1", &fixed);
}
