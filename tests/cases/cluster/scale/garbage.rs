//! Collections whose objects are in a list. `ROADSTEAD_GARBAGE` sets the number of layers in the first case.

use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_tests::{Document, wait_until};

use super::{DEADLINE, HTTP};
use crate::cluster::nodes::Cluster;

const CONDEMNED: &str = "garbage collection: condemned";
pub(crate) const FINISHED: &str = "garbage collection: run finished";
const GIVEN_UP: &str = "their wait begins again";

/// With their links, too many for a run that names its objects.
pub(crate) const SOME: u64 = 600;

fn layer(number: u64) -> Document {
    Document::new("application/octet-stream", number.to_string())
}

fn data(root: &Path, number: u64) -> PathBuf {
    let digest = layer(number).digest;
    root.join(format!(
        "docker/registry/v2/blobs/sha256/{0:.2}/{0}/data",
        digest.hex()
    ))
}

/// Stores layers that no manifest refers to.
pub(crate) fn write_garbage(root: &Path, layers: u64) {
    let write = |path: PathBuf, content: &[u8]| {
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(path, content).expect("a file");
    };
    for number in 0..layers {
        let Document { digest, bytes, .. } = layer(number);
        let link = format!(
            "docker/registry/v2/repositories/r{}/_layers/sha256/{}/link",
            number % 100,
            digest.hex()
        );
        write(data(root, number), &bytes);
        write(root.join(link), digest.as_str().as_bytes());
    }
}

fn with_garbage(layers: u64) -> Cluster {
    let cluster = Cluster::start(0);
    write_garbage(&cluster.root(), layers);
    cluster
}

fn add_node(cluster: &mut Cluster) {
    cluster.add_with(
        &format!("{HTTP}gc: {{interval: 5s, grace: 0s, window: 30s}}\n"),
        None,
    );
}

fn until_logged(cluster: &Cluster, node: usize, words: &str, layers: u64) {
    wait_until(words, DEADLINE + Duration::from_millis(10 * layers), || {
        cluster.node(node).has_logged(words)
    });
}

/// As a push does before it skips the upload.
fn look_up(cluster: &Cluster, node: usize, number: u64) {
    cluster
        .node(node)
        .client()
        .head(&format!("/v2/r{number}/blobs/{}", layer(number).digest))
        .expect_status(200);
}

fn left(cluster: &Cluster, layers: u64) -> Vec<u64> {
    (0..layers)
        .filter(|number| data(&cluster.root(), *number).is_file())
        .collect()
}

#[test]
fn one_scheduled_run_frees_all_garbage() {
    let layers = std::env::var_os("ROADSTEAD_GARBAGE").map_or(31_000, |number| {
        number.to_string_lossy().parse().expect("a number")
    });
    let mut cluster = with_garbage(layers);
    (0..3).for_each(|_| add_node(&mut cluster));

    until_logged(&cluster, 0, FINISHED, layers);
    assert_eq!(left(&cluster, layers).len(), 0);
    assert_eq!(cluster.node(0).log().matches(CONDEMNED).count(), 1);

    for node in 0..3 {
        let peak = crate::load::peak(cluster.node(node).pid());
        println!(
            "{layers} layers: node {node} has used {} MiB at most",
            peak >> 20
        );
        assert!(peak < 1 << 30, "node {node} has used {peak} bytes");
    }
}

#[test]
fn a_new_node_rescues_from_the_list_and_the_next_leader_finishes_it() {
    let mut cluster = with_garbage(SOME);
    add_node(&mut cluster);
    until_logged(&cluster, 0, CONDEMNED, SOME);
    assert!(cluster.root().join("roadstead/condemned").is_file());

    look_up(&cluster, 0, 1);
    add_node(&mut cluster);
    look_up(&cluster, 1, 2);
    cluster.kill(0);

    until_logged(&cluster, 1, FINISHED, SOME);
    assert_eq!(left(&cluster, SOME), [1, 2]);
    assert!(!cluster.root().join("roadstead/condemned").is_file());
}

#[test]
fn nothing_goes_by_a_list_that_a_node_could_not_read() {
    let mut cluster = with_garbage(SOME);
    add_node(&mut cluster);
    until_logged(&cluster, 0, CONDEMNED, SOME);

    std::fs::write(cluster.root().join("roadstead/condemned"), "damage").expect("the list");
    add_node(&mut cluster);
    until_logged(&cluster, 0, GIVEN_UP, SOME);
    assert_eq!(left(&cluster, SOME).len() as u64, SOME);

    until_logged(&cluster, 0, FINISHED, SOME);
    assert_eq!(left(&cluster, SOME).len(), 0);
}
