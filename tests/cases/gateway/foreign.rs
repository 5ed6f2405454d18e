//! Another process at the address of a cluster's node gets no request of a client.

use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::mpsc;

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Gateway, Image, Options, Registry, scratch, wait_until};
use rustix::process::Signal;

use super::SOON;
use super::cluster::keys;
use crate::cluster::nodes::Cluster;
use crate::metadata::group::Group;

/// After the first health check, only requests can find a change.
const RARE_CHECKS: &str = "  health: {expect: 200, interval: 1h, rise: 1, slowstart: 0}\n";

/// Two nodes with an image.
fn cluster_of(mut group: Group) -> (Cluster, [SocketAddr; 2]) {
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    let addrs = [unused_address(), unused_address()];
    for addr in addrs {
        cluster.add_with(&keys(addr), None);
    }
    cluster
        .node(0)
        .repository("app")
        .push("v1", &Image::new(1).build());
    (cluster, addrs)
}

#[track_caller]
fn pull_until_foreign(gateway: &Gateway, addr: SocketAddr) {
    wait_until("the gateway has found the other process", SOON, || {
        gateway.repository("app").manifest("v1").expect_status(200);
        gateway.node_state(addr) == "foreign" && gateway.log().contains("does not prove")
    });
}

#[test]
fn an_address_that_is_reused_between_two_checks_gets_no_request() {
    let (mut cluster, addrs) = cluster_of(Group::new([1]));
    let gateway = Gateway::start(&[], RARE_CHECKS, &cluster.found_by());
    for addr in addrs {
        gateway.wait_until(addr, "up");
    }
    cluster.stop_metadata();
    cluster.kill(0);
    let (seen, requests) = mpsc::channel();
    let _other = MockServer::streaming(addrs[0], move |request, connection| {
        seen.send(request.line()).ok();
        connection.write_all(&Response::new(404).head())
    });
    pull_until_foreign(&gateway, addrs[0]);
    for line in requests.try_iter() {
        assert_eq!(line, "HEAD /v2/ HTTP/1.1");
    }
}

#[test]
fn a_node_of_another_cluster_is_refused_also_from_a_saved_list() {
    // Both clusters have the same secret, or none.
    for group in [|| Group::new([1]), || Group::new([1]).with_tls()] {
        let ((mut cluster, addrs), home) = (cluster_of(group()), scratch());
        let yaml = format!(
            "{}metadata: {{dir: {}}}\n",
            cluster.found_by(),
            home.path().display()
        );
        let gateway = Gateway::start(&[], RARE_CHECKS, &yaml);
        let file = home.path().join("gateway-nodes.json");
        wait_until("the list is saved", SOON, || file.is_file());
        for addr in addrs {
            gateway.wait_until(addr, "up");
        }
        let mut members = group();
        members.start_all();
        let mut other = Cluster::around(members, 0);
        cluster.stop_metadata();
        cluster.kill(0);
        other.add_with(&keys(addrs[0]), None);
        pull_until_foreign(&gateway, addrs[0]);
        wait_until("the cluster's id is saved", SOON, || {
            std::fs::read_to_string(&file).is_ok_and(|it| it.contains("cluster"))
        });
        drop(gateway);
        pull_until_foreign(&Gateway::start(&[], RARE_CHECKS, &yaml), addrs[0]);
    }
}

#[test]
fn a_single_registry_among_the_fallback_nodes_is_refused() {
    let (mut cluster, [first, second]) = cluster_of(Group::new([1]));
    cluster.stop_metadata();
    cluster.kill(0);
    let _single = Registry::roadstead(Options::default().at(first));
    let below = format!("{RARE_CHECKS}  fallback: ['{first}', '{second}']\n");
    pull_until_foreign(&Gateway::start(&[], &below, &cluster.found_by()), first);
}

#[test]
fn a_node_that_shuts_down_serves_a_request_after_its_proof() {
    let (mut cluster, addr) = (Cluster::start(0), unused_address());
    cluster.add_with(&format!("{}  lameduck: 1h\n", keys(addr)), None);
    let gateway = Gateway::start(&[], RARE_CHECKS, &cluster.found_by());
    gateway.wait_until(addr, "up");
    cluster.signal(0, Signal::TERM);
    wait_until("the node drains", SOON, || {
        cluster.node(0).client().get("/readyz").status == 503
    });
    gateway.repository("app").push("v1", &Image::new(1).build());
}

#[test]
fn a_gateway_is_not_its_own_node() {
    let (mut cluster, [first, _]) = cluster_of(Group::new([1]));
    let gateway = Gateway::start(&[], RARE_CHECKS, &cluster.found_by());
    gateway.wait_until(first, "up");
    let wrong = format!(
        "  advertise: '{}'\nhttp:\n  addr: 127.0.0.1:0\n",
        gateway.addr()
    );
    cluster.add_with(&wrong, None);
    pull_until_foreign(&gateway, gateway.addr());
}
