//! Registries on the kernel's NFS and SMB clients. `tests/shares` mounts each share twice, as two machines would.

use std::path::PathBuf;

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, Repository, wait_until};
use tokio::time::Instant;

use crate::cluster::nodes::{Cluster, DEADLINE};

const NODE: &str = "http:\n  addr: 127.0.0.1:0\n";

/// A new directory in a share, by both of its mounts.
fn mounts(share: &str, directory: &str) -> [PathBuf; 2] {
    let paths = [1, 2].map(|n| PathBuf::from(format!("/mnt/{share}-{n}/{directory}")));
    std::fs::create_dir(&paths[0]).expect("a share that tests/shares has mounted");
    paths
}

/// Moves a tag at each server in turn, while a client pulls it. Returns the statuses of those pulls that failed.
fn move_tag(servers: &[Repository; 2]) -> Vec<u16> {
    let images = [1, 2].map(|seed| Image::new(seed).build());
    for image in &images {
        servers[0].push("latest", image);
    }

    std::thread::scope(|scope| {
        let moving = scope.spawn(|| {
            for turn in 0..12 {
                let image = &images[turn % 2];
                servers[turn % 2]
                    .push_manifest("latest", image.root())
                    .expect_status(201);
                servers[1 - turn % 2].assert_serves("latest", image);
            }
        });

        let mut failed = Vec::new();
        while !moving.is_finished() {
            failed
                .extend(Some(servers[0].manifest("latest").status).filter(|status| *status != 200));
        }
        failed
    })
}

#[test]
#[ignore = "needs tests/shares"]
fn a_cluster_on_nfs_moves_a_tag_that_is_being_pulled() {
    let mut cluster = Cluster::start(0);
    for root in mounts("nfs", "cluster") {
        cluster.add_with(NODE, Some(&root));
        command()
            .args(["check", "--connect"])
            .arg(cluster.node_with(NODE, Some(&root)))
            .ok();
    }

    let failed = move_tag(&[0, 1].map(|n| cluster.node(n).repository("app")));
    assert_eq!(failed, [0; 0]);
}

#[test]
#[ignore = "needs tests/shares"]
fn a_cluster_is_refused_on_smb() {
    let cluster = Cluster::start(0);
    let [root, _] = mounts("smb", "cluster");
    let config = cluster.node_with(NODE, Some(&root));

    let checked = command()
        .args(["check", "--connect"])
        .arg(&config)
        .fails()
        .printed();
    for refusal in [checked, cluster.refused(&config)] {
        assert!(refusal.contains("SMB"), "{refusal}");
    }
}

/// A pull can miss the tag during its move, as with the CNCF registry.
#[test]
#[ignore = "needs tests/shares"]
fn a_single_registry_on_smb_loses_no_tag_that_is_being_pulled() {
    let [root, _] = mounts("smb", "single");
    let registry = Registry::roadstead(Options::default().root(root));
    move_tag(&[registry.repository("app"), registry.repository("app")]);

    // A slow reader on the same mount, such as a pull, keeps the tag's file open during a push.
    let app = registry.repository("app");
    let image = Image::new(1).build();
    let link = registry
        .root()
        .join("docker/registry/v2/repositories/app/_manifests/tags/latest/current/link");
    let open_file = std::fs::File::open(link).unwrap();
    let opened = Instant::now();

    std::thread::scope(|scope| {
        let pushing = scope.spawn(|| app.push_manifest("latest", image.root()).expect_status(201));
        wait_until("the reader is done", DEADLINE, || {
            pushing.is_finished() || opened.elapsed().as_secs() >= 4
        });
        drop(open_file);
    });
    app.assert_serves("latest", &image);
}
