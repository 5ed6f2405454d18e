//! Garbage collection under concurrent pushes: acknowledged content stays, no push is refused because of a collection,
//! and unreferenced content is removed.
//!
//! `ROADSTEAD_SOAK=N` makes the load N times as long.

mod bucket;
mod damaged;
mod frozen;
pub(crate) mod full;
mod full_bucket;
mod litter;
mod notifications;
mod now;
mod read_only;
pub(crate) mod requested;
mod scope;
mod slow_pushes;
mod writers;

use std::path::Path;
use std::time::Duration;

use roadstead_tests::registry::command;
use roadstead_tests::{
    Client, Content, Family, Image, ObjectStore, Options, Registry, poll, wait_until,
};
use rustix::process::Signal;

use crate::cluster::nodes::Cluster;
use crate::failures::session::pause;
use crate::failures::soak;
use writers::{Shared, Writers};

/// The longest wait of any case: several runs, each with its window.
const DEADLINE: Duration = Duration::from_mins(4);

/// Listing a whole bucket more often takes the processors from the collection.
const LIST_EVERY: Duration = Duration::from_secs(1);

/// The settings below `gc`.
const WINDOW: Duration = Duration::from_secs(2);
const GC: &str = "gc: {interval: 1s, grace: 1s, window: 2s, untagged: true}\n";

/// Concurrent clients.
const WRITERS: u64 = 3;

const CONDEMNED: &str = "garbage collection: condemned";
const REMOVING: &str = "garbage collection: removing";
const OVER: &str = "garbage collection: run finished";

/// The storage of a registry.
#[derive(Clone, Copy)]
enum BlobStore<'a> {
    Directory(&'a Path),
    /// The prefix in the bucket.
    Bucket(&'a dyn ObjectStore, &'static str),
}

impl BlobStore<'_> {
    /// Blob files, and the links to them.
    fn files(self) -> Vec<String> {
        match self {
            Self::Directory(root) => files(&root.join("docker/registry/v2"), &["data", "link"]),
            Self::Bucket(store, root) => {
                let mut names = store.names(&format!("{root}/docker/registry/v2/"));
                names.retain(|name| name.ends_with("/data") || name.ends_with("/link"));
                names
            }
        }
    }
}

/// Blob files in a store.
fn blobs(root: &Path) -> usize {
    files(&root.join("docker/registry/v2/blobs"), &["data"]).len()
}

fn files(directory: &Path, names: &[&str]) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(directory) else {
        return Vec::new();
    };
    let found = |entry: std::fs::DirEntry| {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files(&entry.path(), names)
        } else {
            let is_one = names.iter().any(|name| entry.file_name() == *name);
            Vec::from_iter(is_one.then(|| entry.path().display().to_string()))
        }
    };
    entries.filter_map(Result::ok).flat_map(found).collect()
}

#[test]
fn unreferenced_content_is_collected_and_can_be_pushed_again_at_once() {
    let registry = Registry::roadstead(Options::default().yaml(GC));
    let repository = registry.repository("kept/and/lost");
    let kept = Image::new(71).build();
    let lost = Content::index(Family::Oci, &[Image::new(72).build(), kept.clone()]);
    repository.push("kept", &kept);
    repository.push("lost", &lost);
    repository.delete_manifest("lost").expect_status(202);
    let is_gone = |digest: &roadstead_oci::Digest| repository.blob(digest).status == 404;
    wait_until(
        "content referenced only by the index is gone",
        DEADLINE,
        || blobs(registry.root()) == kept.documents().count(),
    );
    repository.assert_serves("kept", &kept);
    for document in lost.documents() {
        let is_kept = kept.documents().any(|kept| kept.digest == document.digest);
        let is_blob = lost
            .blobs()
            .iter()
            .any(|blob| blob.digest == document.digest);
        if is_blob && !is_kept {
            assert!(is_gone(&document.digest), "{}", document.digest);
        }
    }
    repository.push("lost", &lost);
    repository.assert_serves("lost", &lost);
}

/// As in the reference, no content is removed unless an interval is set.
#[test]
fn without_an_interval_no_collection_runs() {
    let gc = "gc: {grace: 0s, window: 0s, untagged: true}\n";
    let registry = Registry::roadstead(Options::default().yaml(gc));
    let repository = registry.repository("unasked");
    let lost = Image::new(73).build();
    repository.push("lost", &lost);
    repository.delete_manifest("lost").expect_status(202);
    // A requested collection shows how long it would have taken.
    let asked = Registry::roadstead(Options::default().yaml(GC));
    let other = asked.repository("asked");
    other.push("lost", &lost);
    other.delete_manifest("lost").expect_status(202);
    wait_until("the other registry has collected", DEADLINE, || {
        blobs(asked.root()) == 0
    });
    assert_eq!(blobs(registry.root()), lost.documents().count());
    assert!(!registry.log().contains("garbage collection"));
}

fn overs(log: &str) -> usize {
    log.matches(OVER).count()
}

/// After the deletion of all tags, a collection leaves an empty store.
fn check_and_empty(
    clients: &[Client],
    kept: &[(String, String, Content)],
    store: BlobStore<'_>,
    meanwhile: impl Fn(),
) {
    for client in clients {
        for (name, tag, content) in kept {
            client.repository(name).assert_serves(tag, content);
        }
    }
    let client = &clients[0];
    for name in client.catalog() {
        let repository = client.repository(&name);

        // A collection may have removed a repository without tags since the catalog was read.
        let listed = client.get(&format!("/v2/{name}/tags/list"));
        if listed.status == 404 {
            continue;
        }
        let listed = listed.expect_status(200).json();
        for tag in listed["tags"].as_array().expect("tags") {
            repository
                .delete_manifest(tag.as_str().expect("a tag"))
                .expect_status(202);
        }
    }
    let mut left = Vec::new();
    poll(DEADLINE, || {
        pause(LIST_EVERY);
        meanwhile();
        left = store.files();
        left.is_empty().then_some(())
    });
    assert!(left.is_empty(), "unreferenced files are left: {left:#?}");
    let again = Image::new(1).layer_size(4 << 10).build();
    let repository = client.repository("gc/0");
    repository.push("again", &again);
    repository.assert_serves("again", &again);
}

#[test]
fn a_registry_collects_during_pushes() {
    let registry = Registry::roadstead(Options::default().yaml(GC));
    let store = BlobStore::Directory(registry.root());
    collects(&registry, WINDOW, 3 * times(), store);
}

/// Waits for this many runs, and then for an empty store.
fn collects(registry: &Registry, window: Duration, runs: usize, store: BlobStore<'_>) {
    let writers = Writers::start(&[registry.url()], WRITERS, window, 81);
    wait_until("the registry has collected several times", soaked(), || {
        overs(&registry.log()) >= runs || !writers.shared.has_no_violation()
    });
    let pushed = writers.shared.pushed();
    let kept = writers.stop();
    assert!(pushed > 0 && !kept.is_empty());
    check_and_empty(&[registry.client()], &kept, store, || {});
}

fn times() -> usize {
    usize::try_from(soak()).expect("a number")
}

fn soaked() -> Duration {
    DEADLINE * u32::try_from(soak()).expect("a number")
}

/// The URLs of the nodes.
fn urls(cluster: &Cluster) -> Vec<String> {
    (0..3).map(|n| cluster.node(n).url()).collect()
}

fn keys() -> String {
    node(GC)
}

fn node(gc: &str) -> String {
    format!("http:\n  addr: 127.0.0.1:0\n{gc}")
}

/// Runs that the nodes have finished.
fn runs(cluster: &Cluster) -> usize {
    (0..3).map(|n| overs(&cluster.node(n).log())).sum()
}

/// Runs that the nodes have started.
fn condemned(cluster: &Cluster) -> usize {
    let of = |n| cluster.node(n).log().matches(CONDEMNED).count();
    (0..3).map(of).sum()
}

/// The last coordinator.
fn coordinator(cluster: &Cluster) -> usize {
    let led = (0..3).max_by_key(|n| cluster.node(*n).log().matches(CONDEMNED).count());
    led.expect("a node")
}

/// One node is paused across whole runs, and a coordinator is killed while it removes content.
#[test]
fn a_cluster_collects_during_pushes_and_node_failures() {
    let mut cluster = Cluster::start(0);
    for _ in 0..3 {
        cluster.add_with(&keys(), None);
    }
    let root = cluster.root();
    let writers = Writers::start(&urls(&cluster), WRITERS, WINDOW, 91);
    for _ in 0..soak() {
        fail(&mut cluster, &keys(), &writers.shared, 2);
    }
    let kept = writers.stop();
    check_and_empty_cluster(&cluster, &kept, BlobStore::Directory(&root));
}

/// A node that is killed between the removal of a tag and its entry leaves a missing tag, whose image waits for an operator.
fn check_and_empty_cluster(
    cluster: &Cluster,
    kept: &[(String, String, Content)],
    store: BlobStore<'_>,
) {
    let clients: Vec<_> = (0..3).map(|n| cluster.node(n).client()).collect();
    let config = cluster.node_with(&keys(), None);
    let run = |words: &[&str]| command().args(words).arg("--config").arg(&config).output();

    check_and_empty(&clients, kept, store, || {
        let status = run(&["status"]).printed();
        let Some((_, places)) = status.split_once("without a deletion, in ") else {
            return;
        };
        let first = places.split([',', ';']).next().expect("a repository");
        run(&["history", "forget", first]);
    });
}

/// Each node once; a node stays paused until the others have finished this many runs.
fn fail(cluster: &mut Cluster, keys: &str, shared: &Shared, asleep_for: usize) {
    wait_until("a node collects", DEADLINE, || {
        condemned(cluster) > 0 || !shared.has_no_violation()
    });
    let asleep = (coordinator(cluster) + 1) % 3;
    shared.set_paused(Some(asleep));
    cluster.signal(asleep, Signal::STOP);
    let before = runs(cluster);
    wait_until(
        "the other nodes have collected without the paused one",
        DEADLINE,
        || runs(cluster) >= before + asleep_for || !shared.has_no_violation(),
    );
    cluster.signal(asleep, Signal::CONT);
    shared.set_paused(None);
    let leads = coordinator(cluster);
    let removals = |cluster: &Cluster| cluster.node(leads).log().matches(REMOVING).count();
    let before = removals(cluster);
    wait_until("the coordinator removes", DEADLINE, || {
        removals(cluster) > before || !shared.has_no_violation()
    });
    cluster.kill(leads);
    let before = runs(cluster);
    wait_until("another node continues", DEADLINE, || {
        runs(cluster) > before || !shared.has_no_violation()
    });
    cluster.restart_with(leads, keys);
    shared.serve_at(&urls(cluster));
    wait_until("all nodes are members", DEADLINE, || {
        cluster.nodes().len() == 3
    });
}
