//! Disks mounted below the storage root: acknowledged content is durable on them.

use std::path::Path;

use roadstead_oci::Digest;
use roadstead_powercut::{Cut, PowerCut};
use roadstead_tests::{Image, Options, Registry, scratch};

use crate::cluster::nodes::Cluster;

/// Directories of the layout that are separate disks.
const MOUNT_POINTS: [&[&str]; 4] = [
    &["docker/registry/v2"],
    &["docker"],
    &["docker/registry/v2/blobs"],
    &[
        "docker/registry/v2/blobs",
        "docker/registry/v2/repositories",
    ],
];

/// Unmounted when it is dropped.
fn disk(root: &Path, at: &str) -> PowerCut {
    let mountpoint = root.join(at);
    std::fs::create_dir_all(&mountpoint).expect("a mountpoint");
    PowerCut::mount(&mountpoint).expect("a disk whose power can be cut")
}

/// Whether a blob would survive a power cut.
fn survives(disks: &[(&str, PowerCut)], root: &Path, digest: &Digest) -> bool {
    let (shard, _) = digest.hex().split_at(2);
    let path = format!(
        "docker/registry/v2/blobs/sha256/{shard}/{}/data",
        digest.hex()
    );
    let on_disk = disks
        .iter()
        .find_map(|(at, disk)| Some((disk, path.strip_prefix(*at)?)));
    match on_disk {
        Some((disk, path)) => disk
            .image(Cut::Nothing)
            .read(path.trim_start_matches('/'))
            .is_some(),
        None => root.join(path).is_file(),
    }
}

#[test]
fn pushes_and_deletions_work_with_any_part_of_the_layout_on_another_disk() {
    for mount_points in MOUNT_POINTS {
        let scratch = scratch();
        let root = scratch.path().join("root");
        let disks: Vec<_> = mount_points
            .iter()
            .map(|at| (*at, disk(&root, at)))
            .collect();
        let options = Options::default().env("REGISTRY_HTTP_LAMEDUCK", "0s");
        let mut registry = Registry::roadstead(options.root(&root));
        registry.client().get("/readyz").expect_status(200);
        let repository = registry.repository("team/app");
        let content = Image::new(1).layers(2).layer_size(300_000).build();
        repository.push("latest", &content);
        assert!(
            survives(&disks, &root, &content.root().digest),
            "{mount_points:?}"
        );
        registry.restart();
        let repository = registry.repository("team/app");
        repository.assert_serves("latest", &content);
        let digest = content.root().digest.to_string();
        repository.delete_manifest(&digest).expect_status(202);
        repository.manifest("latest").expect_status(404);
        repository.push("again", &content);
        repository.assert_serves("again", &content);
    }
}

#[test]
fn cluster_nodes_push_to_disks_below_their_root() {
    let mut cluster = Cluster::start(0);
    let disks = [
        "docker/registry/v2/blobs",
        "docker/registry/v2/repositories",
    ];
    let disks = disks.map(|at| disk(&cluster.root(), at));
    for _ in 0..2 {
        cluster.add();
    }
    let content = Image::new(2).layers(1).layer_size(100_000).build();
    cluster
        .node(0)
        .repository("team/app")
        .push("latest", &content);
    let other = cluster.node(1).repository("team/app");
    other.assert_serves("latest", &content);
    let digest = content.root().digest.to_string();
    other.delete_manifest(&digest).expect_status(202);
    cluster
        .node(0)
        .repository("team/app")
        .manifest("latest")
        .expect_status(404);
    drop(cluster);
    drop(disks);
}
