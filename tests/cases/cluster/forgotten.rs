//! A member that lost its disk, and so does not know of its group.

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::wait_until;

use super::nodes::{Cluster, DEADLINE, path_of};
use crate::metadata::group::Group;

/// The member's configuration names only itself, so it starts a new group without the acknowledged data.
#[test]
fn nodes_ignore_a_member_that_started_a_new_group() {
    let mut group = Group::new(1..=3);
    let all = group.peers.clone();
    group.peers.retain(|id, _| *id == 1);
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    cluster.group().peers = all;
    for id in [2, 3] {
        let group = cluster.group();
        group.start(id, &[]);
        let addr = group.peers[&id].clone();
        group.cluster(1, &["add", &id.to_string(), &addr]).ok();
    }
    // The node's configuration names all members.
    cluster.add();
    let repository = cluster.node(0).repository("kept");
    let bytes = b"acknowledged before, and after".to_vec();
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let at = path_of(&repository.open_upload());
    let patched = repository.patch(&at, &bytes[..10]).expect_status(202);
    let mut at = path_of(patched.location());

    let group = cluster.group();
    group.kill(1);
    std::fs::remove_dir_all(group.dir(1)).expect("a directory");
    group.peers.retain(|id, _| *id == 1);
    group.start(1, &[]);
    assert_eq!(
        group.leader(1, None),
        1,
        "the member leads a group of its own"
    );

    wait_until("the node uses the other members", DEADLINE, || {
        let patched = repository.patch(&at, &bytes[10..20]);
        if patched.status == 202 {
            at = path_of(patched.location());
            return true;
        }
        assert_eq!(patched.status, 503, "and at no other member");
        false
    });
    let closed = repository.close_upload(&at, &bytes[20..], &digest);
    closed.expect_status(201);
    assert_eq!(repository.blob(&digest).expect_status(200).body, bytes);

    let config = cluster.node_with("http:\n  addr: 127.0.0.1:0\n", None);
    let output = cluster.refused(&config);
    assert!(output.contains("is in use by"), "{output}");
    cluster.kill(0);
    let output = cluster.refused(&config);
    assert!(output.contains("remove roadstead/cluster"), "{output}");
}
