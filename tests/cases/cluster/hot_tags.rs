//! Hot tags of a bucket come from memory, and each change of them is still seen at once at every node.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use roadstead_tests::registry::command;
use roadstead_tests::{
    Content, FaultProxy, Image, Options, Registry, Repository, Seaweed, seaweed, wait_until,
};

use super::nodes::{Cluster, DEADLINE};

const NAME: &str = "hot";
const TAG: &str = "latest";

/// A bucket whose requests are recorded.
struct Bucket {
    proxy: FaultProxy,
    seaweed: Seaweed,
}

impl Bucket {
    fn start() -> Self {
        let seaweed = Seaweed::start();
        let proxy = FaultProxy::to(seaweed.addr());
        Self { proxy, seaweed }
    }

    fn storage(&self) -> String {
        seaweed::storage(&self.proxy.addr().to_string(), "root")
    }

    fn cluster(&self, nodes: usize) -> Cluster {
        let mut cluster = Cluster::start(0);
        cluster.store_in(self.storage());
        (0..nodes).for_each(|_| cluster.add());
        cluster
    }

    /// The reads of links and tags during `act`.
    fn link_reads(&self, act: impl FnOnce()) -> usize {
        self.proxy.seen();
        act();
        let is_link = |it: &&String| it.starts_with("GET") && it.contains("/link");
        self.proxy.seen().iter().filter(is_link).count()
    }

    /// Pulls a layer, and then the tag, until that asks the store for no link.
    fn heat(&self, repository: &Repository, image: &Content) {
        let layer = || drop(repository.blob(&image.blobs()[0].digest).expect_status(200));
        let tag = || assert_points(repository, image);
        let pulls: [&dyn Fn(); 2] = [&layer, &tag];
        for pull in pulls {
            wait_until("a pull is answered from memory", DEADLINE, || {
                pull();
                self.link_reads(pull) == 0
            });
        }
    }
}

fn images(count: u64) -> Vec<Content> {
    let image = |seed| Image::new(seed).layers(1).build();
    (0..count).map(image).collect()
}

fn repositories<const N: usize>(cluster: &Cluster) -> [Repository; N] {
    std::array::from_fn(|n| cluster.node(n).repository(NAME))
}

fn point(repository: &Repository, image: &Content) {
    let answer = repository.push_manifest(TAG, image.root());
    answer.expect_status(201);
}

#[track_caller]
fn assert_points(repository: &Repository, image: &Content) {
    let answer = repository.manifest(TAG).expect_status(200);
    assert!(answer.body == image.root().bytes, "another image");
}

/// Moves the tag through all images, at each node in turn, while all nodes are asked for it without a pause.
fn move_under_load(nodes: &[Repository], images: &[Content]) {
    let (acknowledged, is_over) = (&AtomicUsize::new(0), &AtomicBool::new(false));
    for image in images.iter().rev() {
        nodes[0].push(TAG, image);
    }
    std::thread::scope(|scope| {
        for node in nodes {
            scope.spawn(move || {
                while !is_over.load(Ordering::SeqCst) {
                    let oldest = acknowledged.load(Ordering::SeqCst);
                    let body = node.manifest(TAG).expect_status(200).body;
                    let is_recent = images[oldest..].iter().any(|it| it.root().bytes == body);
                    assert!(is_recent, "an image before {oldest}");
                }
            });
        }
        let moving = scope.spawn(|| {
            for (n, image) in images.iter().enumerate().skip(1) {
                point(&nodes[n % nodes.len()], image);
                acknowledged.store(n, Ordering::SeqCst);
                for node in nodes {
                    assert_points(node, image);
                }
            }
        });
        let moved = moving.join();
        is_over.store(true, Ordering::SeqCst);
        moved.expect("each move is seen");
    });
}

#[test]
fn a_hot_tag_that_is_moved_or_removed_is_seen_at_once_at_every_node() {
    let (bucket, images) = (Bucket::start(), images(5));
    let mut cluster = bucket.cluster(0);
    let rules = "retention:\n  interval: 0\n  rules:\n    - {repositories: [hot], tags: [kept], keep: {always: true}}\n    - {repositories: [hot], tags: ['*'], keep: {pushedwithin: 1ms}}\n";
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{rules}");
    (0..2).for_each(|_| cluster.add_with(&keys, None));
    let nodes: [_; 2] = repositories(&cluster);
    move_under_load(&nodes, &images);
    let [one, other] = &nodes;
    bucket.heat(other, &images[4]);
    one.delete_manifest(TAG).expect_status(202);
    other.manifest(TAG).expect_status(404);
    point(one, &images[1]);
    bucket.heat(other, &images[1]);
    let digest = images[1].root().digest.to_string();
    one.delete_manifest(&digest).expect_status(202);
    other.manifest(TAG).expect_status(404);
    other.manifest(&digest).expect_status(404);
    point(one, &images[2]);
    bucket.heat(other, &images[2]);
    let layer = &images[2].blobs()[0].digest;
    one.delete_blob(layer).expect_status(202);
    other.blob(layer).expect_status(404);

    one.push_manifest("kept", images[3].root())
        .expect_status(201);
    point(one, &images[4]);
    for node in &nodes {
        bucket.heat(node, &images[4]);
    }
    let config = cluster.node_with(&keys, None);
    let run = command().args(["retention", "run", "--config"]).arg(config);
    run.deadline(DEADLINE).ok();
    for node in &nodes {
        node.manifest(TAG).expect_status(404);
    }

    // Tags become hot again under a new leader.
    cluster.stop_metadata();
    cluster.start_metadata();
    wait_until("pushes are accepted", DEADLINE, || {
        one.push_manifest(TAG, images[3].root()).status == 201
    });
    bucket.heat(other, &images[3]);
}

#[test]
fn a_single_registry_keeps_hot_tags_and_notices_changes_by_hand() {
    let (bucket, images) = (Bucket::start(), images(2));
    let registry = Registry::roadstead(Options::default().storage(bucket.storage()));
    let repository = &registry.repository(NAME);
    for image in &images {
        repository.push(TAG, image);
        assert_points(repository, image);
        bucket.heat(repository, image);
    }
    let storage = bucket.storage() + "  maintenance:\n    readonly:\n      enabled: true\n";
    let second = Registry::roadstead(Options::default().storage(storage));
    let second = &second.repository(NAME);
    for image in &images {
        point(repository, image);
        assert_points(second, image);
    }
    bucket.heat(repository, &images[1]);
    let directory = format!("root/docker/registry/v2/repositories/{NAME}");
    let layer = &images[1].blobs()[0].digest;
    let link = format!("{directory}/_layers/sha256/{}/link", layer.hex());
    bucket.seaweed.remove(&link);
    let path = repository.path(&format!("blobs/{layer}"));
    repository.client().head(&path).expect_status(404);
    let link = format!("{directory}/_manifests/tags/{TAG}/current/link");
    let first = images[0].root();
    let digest = first.digest.to_string();
    bucket.seaweed.write(&link, digest.as_bytes());
    wait_until("the change by hand is noticed", DEADLINE, || {
        repository.manifest(TAG).body == first.bytes
    });
    repository.delete_manifest(TAG).expect_status(202);
    repository.manifest(TAG).expect_status(404);
}
