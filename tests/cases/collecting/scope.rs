//! A requested collection covers what was unneeded at the request, and lasts until that is freed.

use std::path::PathBuf;
use std::thread::{self, JoinHandle};
use std::time::{Duration, UNIX_EPOCH};

use roadstead_tests::{Client, Content, Family, Image, Options, Registry, Seaweed, wait_until};

use super::requested::{GC, collect, lose, output_of};
use super::{BlobStore, CONDEMNED, DEADLINE, LIST_EVERY, node};
use crate::cluster::nodes::Cluster;
use crate::failures::session::pause;

/// For the runs of one request in a directory.
const SOON: Duration = Duration::from_secs(90);

/// Runs `garbage-collect -m`, which may fail. Returns its output.
fn request(config: PathBuf) -> JoinHandle<String> {
    thread::spawn(move || collect(&config, &["-m"]).output().printed())
}

/// The number of its documents that are stored. A request for one would spare it.
pub(super) fn stored(store: BlobStore<'_>, content: &Content) -> usize {
    let files = store.files();
    let paths = content
        .documents()
        .map(|it| format!("{}/data", it.digest.hex()));
    paths
        .filter(|path| files.iter().any(|file| file.ends_with(path)))
        .count()
}

fn push_latest(client: &Client, seed: u64) -> Content {
    let image = Image::new(seed).build();
    client.repository("asked").push("latest", &image);
    image
}

/// Overwrites `latest`, and pushes an image by its digest.
fn push_later(client: &Client) -> Content {
    push_latest(client, 11);
    let pinned = Image::new(12).build();
    client
        .repository("asked")
        .push(&pinned.root().digest.to_string(), &pinned);
    pinned
}

fn assert_kept(client: &Client, images: &[Content]) {
    for image in images {
        client
            .repository("asked")
            .assert_serves(&image.root().digest.to_string(), image);
    }
}

#[test]
fn a_request_ends_on_a_busy_registry_and_spares_what_came_later() {
    let registry = Registry::roadstead(Options::default().yaml(GC));
    let (client, repository) = (registry.client(), registry.repository("asked"));
    let (platform, again) = (Image::new(1).build(), Image::new(2).build());
    let index = Content::index(Family::Oci, &[platform, again.clone()]);
    let signature = Image::new(3).subject(index.root()).build();
    repository.push("latest", &index);
    repository.push(&signature.root().digest.to_string(), &signature);
    let (pulled, former) = (lose(&client, 4), push_latest(&client, 10));
    let asking = request(registry.config());
    wait_until("the collection waits", SOON, || {
        registry.log().contains(CONDEMNED)
    });
    let pull = || {
        repository
            .manifest(&pulled.root().digest.to_string())
            .expect_status(200)
    };
    pull();
    repository.push(&again.root().digest.to_string(), &again);
    let mut kept = vec![former, push_later(&client)];
    wait_until("the command ends", SOON, || {
        pull();
        kept.push(push_latest(&client, 100 + kept.len() as u64));
        pause(LIST_EVERY);
        asking.is_finished()
    });
    let store = BlobStore::Directory(registry.root());
    assert_eq!(stored(store, &index), again.documents().count());
    assert_eq!(stored(store, &signature), 0);
    assert_kept(&client, &kept);
    assert_kept(&client, &[again, pulled]);
}

/// Kills the registry during the first run of a request.
fn outlasts_a_crash(
    mut registry: Registry,
    bucket: Option<BlobStore<'_>>,
    ask: impl FnOnce(PathBuf),
) -> Registry {
    let client = registry.client();
    let (lost, former) = (lose(&client, 1), push_latest(&client, 10));
    ask(registry.config());
    wait_until("the collection waits", DEADLINE, || {
        registry.log().contains(CONDEMNED)
    });
    let pinned = push_later(&client);
    registry.kill();
    registry.restart();
    let deadline = if bucket.is_some() { DEADLINE } else { SOON };
    let store = bucket.unwrap_or_else(|| BlobStore::Directory(registry.root()));
    wait_until("the image is freed", deadline, || {
        pause(LIST_EVERY);
        stored(store, &lost) == 0
    });
    assert_kept(&registry.client(), &[former, pinned]);
    registry
}

#[test]
fn a_request_outlasts_a_crash() {
    let registry = Registry::roadstead(Options::default().yaml(GC));
    outlasts_a_crash(registry, None, |config| drop(request(config)));
}

#[test]
fn a_request_in_a_bucket_outlasts_a_crash() {
    roadstead_tests::shorten_protocol_times();
    let seaweed = Seaweed::start();
    let options = Options::default().storage(seaweed.storage("scope"));
    let (store, mut asking) = (BlobStore::Bucket(&seaweed, "scope"), None);
    let registry = Registry::roadstead(options.yaml(GC));
    let _registry = outlasts_a_crash(registry, Some(store), |config| {
        asking = Some(request(config));
    });
    let reported = asking.expect("a command").join().expect("its end");
    super::requested::assert_has_freed_space(&reported);
}

#[test]
fn the_next_leader_keeps_the_scope_of_a_request() {
    let cluster = Cluster::start(0);
    let root = cluster.root();
    outlasts_its_leader(cluster, BlobStore::Directory(&root));
}

#[test]
fn the_next_leader_keeps_the_scope_of_a_request_in_a_bucket() {
    roadstead_tests::shorten_protocol_times();
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    cluster.share(&seaweed, "scope");
    outlasts_its_leader(cluster, BlobStore::Bucket(&seaweed, "scope"));
}

fn outlasts_its_leader(mut cluster: Cluster, store: BlobStore<'_>) {
    for _ in 0..2 {
        cluster.add_with(&node(GC), None);
    }
    let (client, config) = (cluster.node(1).client(), cluster.node_with(&node(GC), None));
    let (lost, former) = (lose(&client, 1), push_latest(&client, 10));
    let signature = Image::new(2).subject(former.root()).build();
    let (signatures, digest) = (client.repository("signatures"), &signature.root().digest);
    signatures.push(digest.as_str(), &signature);
    let asking = thread::spawn(move || output_of(&config, &["-m"]));
    wait_until("the collection waits", SOON, || {
        cluster.node(0).has_logged(CONDEMNED)
    });
    let pinned = push_later(&client);
    cluster.kill(0);
    asking.join().expect("the command succeeds");
    assert_eq!(stored(store, &lost), 0);
    signatures.assert_serves(digest.as_str(), &signature);
    assert_kept(&client, &[former, pinned]);
}

#[test]
fn a_cancelled_request_does_not_return_after_a_crash() {
    let mut registry =
        Registry::roadstead(Options::default().yaml("gc: {grace: 0s, window: 1h}\n"));
    let lost = lose(&registry.client(), 1);
    let asking = request(registry.config());
    wait_until("the collection waits", SOON, || {
        registry.log().contains(CONDEMNED)
    });
    registry.restart();
    asking.join().expect("the command ends");
    output_of(&registry.config(), &["--cancel"]);
    wait_until("the run ends", SOON, || {
        registry.log().contains("garbage collection: cancelled")
    });
    registry.kill();
    registry.restart();
    let reported = output_of(&registry.config(), &[]);
    assert!(reported.ends_with("freed 0 B"), "{reported}");
    assert_kept(&registry.client(), &[lost]);
}

/// Starts the stopped registry, and waits until its requests have ended.
fn finish_requests(registry: &mut Registry) {
    registry.restart();
    wait_until("the request ends", SOON, || {
        !registry.root().join("roadstead/collection").is_file()
    });
}

#[test]
fn a_late_survey_spares_the_image_that_a_tag_had_at_the_request() {
    let mut registry = Registry::roadstead(Options::default().yaml(GC));
    let client = registry.client();
    let [lost, former] = [1, 2].map(|seed| push_latest(&client, seed));
    let (other, deleted) = (client.repository("asked"), Image::new(5).build());
    other.push("deleted", &deleted);
    let at = UNIX_EPOCH.elapsed().expect("a time").as_millis();
    // File times lag behind the clock by some milliseconds.
    pause(Duration::from_millis(50));
    other.delete_manifest("deleted").expect_status(202);
    let later = [3, 4].map(|seed| push_latest(&client, seed));
    registry.stop();
    // As a crash during the survey leaves it.
    let record = format!(r#"{{"open":[{{"at":{at},"untagged":true}}],"answered":{{}}}}"#);
    std::fs::write(registry.root().join("roadstead/collection"), record).expect("a file");
    finish_requests(&mut registry);
    assert_eq!(stored(BlobStore::Directory(registry.root()), &lost), 0);
    assert_kept(&registry.client(), &[former, deleted]);
    assert_kept(&registry.client(), &later);
}

#[test]
fn an_image_that_is_pushed_to_the_cncf_registry_during_the_wait_stays() {
    let mut registry =
        Registry::roadstead(Options::default().yaml("gc: {grace: 0s, window: 5s}\n"));
    let image = lose(&registry.client(), 1);
    let asking = request(registry.config());
    wait_until("the collection waits", SOON, || {
        registry.log().contains(CONDEMNED)
    });
    registry.stop();
    asking.join().expect("the command ends");
    let mut reference = Registry::reference(registry.root());
    reference
        .repository("asked")
        .push(image.root().digest.as_str(), &image);
    reference.stop();
    finish_requests(&mut registry);
    assert_kept(&registry.client(), &[image]);
}
