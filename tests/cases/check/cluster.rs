//! The checks of members and of a gateway's nodes.

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Gateway, Options, Registry, scratch, wait_until};

use super::{Checked, SOON};
use crate::cluster::nodes::Cluster;
use crate::metadata::group::{Group, SECRET};

#[test]
fn members_are_checked_before_their_start_with_a_quorum_and_without() {
    let mut group = Group::new([1, 2, 3]);
    let member = |group: &Group, id: u64| format!("member {}", group.peers[&id]);
    let names = [1, 2, 3].map(|id| member(&group, id));
    Checked::file(&group.configure(1, SECRET)).passes().has(
        &names[1],
        "warning",
        "start the member",
    );
    assert!(!group.dir(1).is_dir());
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    let node = cluster.node_with("", None);
    let gateway = format!("{}gateway: {{addr: ':0'}}\n", cluster.found_by());
    Checked::file(&node)
        .passes()
        .has("quorum", "ok", "3 of 3")
        .has("quorum", "ok", "joined: 0")
        .hides(SECRET);
    Checked::yaml(&gateway)
        .passes()
        .has("gateway: nodes", "warning", "has joined");

    let addr = unused_address();
    cluster.add_with(
        &format!("  advertise: '{addr}'\nhttp:\n  addr: '{addr}'\n"),
        None,
    );
    Checked::yaml(&gateway)
        .passes()
        .has(&format!("node {addr}"), "ok", "without a login");
    let other = "another-secret-that-is-long-enough";
    Checked::yaml(&gateway.replace(SECRET, other))
        .has(&names[0], "failed", "another cluster.secret")
        .hides(other);

    cluster.group().kill(2);
    cluster.group().kill(3);
    let quick =
        roadstead_tests::registry::command().args(["check", "--connect", "--timeout", "5s"]);
    Checked::by(quick.arg(&node))
        .has(&names[2], "failed", "start the member")
        .has("quorum", "failed", "refuse pushes");
}

#[test]
fn a_gateway_and_its_check_name_what_is_wrong_with_a_node() {
    let (node, absent, home) = (
        Registry::roadstead(Options::default()),
        unused_address(),
        scratch(),
    );
    let name = format!("node {}", node.addr());
    let gateway = |more: &str| {
        Checked::yaml(&format!(
            "gateway: {{upstreams: ['{}'{more}}}\n",
            node.addr()
        ))
    };
    gateway("], health: {expect: 200}")
        .passes()
        .has(&name, "ok", "");
    gateway("]")
        .fails(&[&name])
        .has(&name, "failed", "gateway.health.expect");
    gateway(&format!(", '{absent}'], health: {{expect: 200}}")).fails(&[&format!("node {absent}")]);

    let ca = home.path().join("ca.pem");
    let authority = rcgen::generate_simple_self_signed(["ca".to_owned()]).expect("a certificate");
    std::fs::write(&ca, authority.cert.pem()).expect("a file");
    let tls = format!("upstreamtls: {{ca: '{}'}}", ca.display());
    let running = Gateway::open(&[node.addr()], &format!("  {tls}\n"));
    wait_until("the gateway logs the node", SOON, || {
        running.log().contains("node is unhealthy")
    });
    wait_until("the log names the cause", SOON, || {
        assert!(
            !running.log().contains("InvalidContentType"),
            "{}",
            running.log()
        );
        running.log().contains("remove gateway.upstreamtls")
    });
    gateway(&format!("], {tls}")).has(&name, "failed", "speak TLS");
}
