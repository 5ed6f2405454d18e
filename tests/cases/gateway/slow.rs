//! A node that works, but much more slowly than the others.

use std::time::Duration;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{FaultProxy, Gateway, Image, ProxyFault, Seaweed, seaweed, wait_until};

use super::cluster::keys;
use crate::cluster::nodes::{Cluster, DEADLINE};

/// Its health checks are as quick as those of the others.
#[test]
fn a_node_with_a_slow_storage_is_named_and_avoided_until_it_recovers() {
    let seaweed = Seaweed::start();
    let proxy = FaultProxy::to(seaweed.addr());
    let mut cluster = Cluster::start(0);
    let [quick, slow] = [seaweed.addr(), proxy.addr()].map(|store| {
        let addr = unused_address();
        cluster.store_in(seaweed::storage(&store.to_string(), "slow-node"));
        cluster.add_with(&keys(addr), None);
        addr
    });

    let gateway = Gateway::start(
        &[],
        "  health: {interval: 200ms, timeout: 10s, slowstart: 0}\n",
        &cluster.found_by(),
    );
    gateway.wait_until(quick, "up");
    gateway.wait_until(slow, "up");
    let app = gateway.repository("app");
    app.push("v1", &Image::new(1).build());

    let status = || cluster.command(&["status"]).output().text();
    let served_by_slow_node = || cluster.node(1).log().matches("/tags/list").count();

    proxy.set(ProxyFault::Late(Duration::from_secs(2)));
    wait_until("the gateway notices it", DEADLINE, || {
        assert_eq!(app.tags(), ["v1"]);
        gateway.node_state(slow) == "slow"
    });
    wait_until("the status names it", DEADLINE, || {
        status().contains(&format!("Node {slow} is slow"))
    });

    let before = served_by_slow_node();
    for _ in 0..50 {
        assert_eq!(app.tags(), ["v1"]);
    }
    assert_eq!(served_by_slow_node(), before);

    proxy.set(ProxyFault::None);
    wait_until("it gets requests again", DEADLINE, || {
        assert_eq!(app.tags(), ["v1"]);
        served_by_slow_node() > before
    });
    wait_until("the status is clear", DEADLINE, || {
        !status().contains("is slow")
    });
}
