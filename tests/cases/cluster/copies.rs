//! A node on a copy of the storage is refused while others serve the original.

use std::path::Path;

use roadstead_tests::{Image, Run, scratch};

use super::nodes::Cluster;

const NODE: &str = "http:\n  addr: 127.0.0.1:0\n";

fn copy(from: &Path, to: &Path) -> Run {
    Run::new("cp").arg("-a").arg(from.join(".")).arg(to)
}

/// The replica receives the changes of the original, among them the renewals of the claim.
#[test]
fn a_node_on_a_replica_is_refused_until_the_others_have_stopped() {
    let (mut cluster, replica, image) = (Cluster::start(2), scratch(), Image::new(360).build());
    cluster.node(0).repository("app").push("v1", &image);
    let (root, config) = (
        cluster.root(),
        cluster.node_with(NODE, Some(replica.path())),
    );
    let _with_vanishing_files = copy(&root, replica.path()).output();
    let (running, refused) = std::sync::mpsc::channel::<()>();
    let (claim, staged) = (root.join("roadstead/server"), replica.path().join("claim"));
    let replicated = replica.path().join("roadstead/server");
    let replicating = std::thread::spawn(move || {
        let pause = std::time::Duration::from_millis(500);
        while refused.recv_timeout(pause) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            std::fs::copy(&claim, &staged).expect("a claim");
            std::fs::rename(&staged, &replicated).expect("a claim");
        }
    });
    let output = cluster.refused(&config);
    drop(running);
    replicating.join().expect("the replication");
    assert!(output.contains("or a copy of it"), "{output}");
    assert_eq!(cluster.nodes().len(), 2);

    cluster.stop(0);
    cluster.kill(1);
    for n in [2, 3] {
        cluster.add_with(NODE, Some(replica.path()));
        cluster
            .node(n)
            .repository("app")
            .assert_serves("v1", &image);
    }
}
