//! Requests that hang although the storage works as a whole.

use std::thread;

use roadstead_tests::{FaultProxy, Image, Seaweed, StallEnd, seaweed};

use super::{wait_for_problem, wait_until_well};
use crate::cluster::nodes::Cluster;

/// Each push succeeds after one timeout, and no node has enough timeouts for a problem by itself.
#[test]
fn timeouts_of_the_storage_at_all_nodes_add_up_to_a_problem() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let mut cluster = Cluster::start(0);
    cluster.store_in(seaweed::storage(&proxy.addr().to_string(), "timeouts"));
    cluster.add();
    cluster.add();
    let config = cluster.node_with("", None);
    wait_until_well(&config);

    thread::scope(|scope| {
        for (node, seeds) in [(0, 0..3), (1, 3..6)] {
            let repository = cluster.node(node).repository("app");
            let proxy = &proxy;
            scope.spawn(move || {
                for seed in seeds {
                    let image = Image::new(seed).build();
                    let blob = image.config();
                    let key = format!("{}/data", blob.digest.hex());
                    let stalled = proxy.stall_next("PUT", &key, StallEnd::Timeout);

                    let pushed = repository.push_blob(&blob.bytes, &blob.digest);
                    pushed.expect_status(201);
                    stalled.deliver();
                }
            });
        }
    });

    let cause = "storage time out";
    wait_for_problem(&config, &["pushes hang", cause]);
    let of_cluster = cluster.command(&["status"]).output().printed();
    assert!(of_cluster.contains(cause), "{of_cluster}");
}
