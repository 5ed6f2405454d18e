//! Undo in a cluster with a node of 1.1.0, which reads no notes of the journal.

use std::time::Duration;

use roadstead_tests::{Run, wait_until};

use super::UNDO;
use crate::cluster::nodes::Cluster;
use crate::retention::runs::has_any;
use crate::retention::untagged::{digest, image};

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn upgrades_keep_the_undo_when_an_earlier_node_joins_and_collects() {
    let earlier = std::env::var_os("ROADSTEAD_OLD_BIN").expect("ROADSTEAD_OLD_BIN");
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{UNDO}");
    let mut cluster = Cluster::start(0);
    cluster.add_with(&keys, None);
    let app = cluster.node(0).repository("app");
    for seed in 1..=3 {
        app.push(&format!("v{seed}"), &image(seed));
    }

    let lists = cluster.root().join("roadstead/retention/removed");
    app.delete_manifest(&digest(&image(1))).expect_status(202);
    assert!(!lists.is_dir(), "all nodes read the journal");

    cluster.program = earlier.clone().into();
    cluster.add_with(&keys, None);

    // Later releases read the journal, and get no lists.
    let version = Run::new(&earlier).arg("--version").ok().text();
    if version.starts_with("roadstead 1.1.") {
        wait_until(
            "the leader has listed the deletion",
            Duration::from_mins(2),
            || lists.is_dir(),
        );
    }

    app.delete_manifest(&digest(&image(2))).expect_status(202);
    cluster.stop(0);

    let collection = Run::new(earlier).args(["garbage-collect", "--now", "-m"]);
    collection
        .arg(cluster.node_with(&keys, None))
        .deadline(Duration::from_mins(3))
        .ok();
    for seed in 1..=3 {
        assert!(
            has_any(&cluster.root(), image(seed).blobs()),
            "image {seed} is collected"
        );
    }
}
