//! `auth`: on, another kind, and off.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Client, Gateway, Signer, TokenServer, scratch, wait_until};

use super::{LOGIN, assert_contains, changes, replace, users};
use crate::cluster::nodes::{Cluster, DEADLINE};

/// A protected node must not need several checks to take over.
const BELOW: &str = "  health: {interval: 500ms, rise: 3}\n  timeouts: {patience: 2s}\n";

fn keys(addr: SocketAddr, auth: &str) -> String {
    format!("  advertise: '{addr}'\nhttp:\n  addr: '{addr}'\n  lameduck: 0s\n{auth}")
}

/// Two nodes with this section, and a gateway.
fn start(auth: &str) -> (Cluster, [SocketAddr; 2], Gateway) {
    let (mut cluster, addrs) = (Cluster::start(0), [unused_address(), unused_address()]);
    for addr in addrs {
        cluster.add_with(&keys(addr, auth), None);
    }
    let gateway = Gateway::start(&[], BELOW, &cluster.found_by());
    for addr in addrs {
        gateway.wait_until(addr, "up");
    }
    (cluster, addrs, gateway)
}

/// Pulls with and without a login until `over`. No pull with the login fails, and none without succeeds after a 401.
fn pull(client: &Client, blob: &str, over: &AtomicBool) {
    let mut is_closed = false;
    while !over.load(Ordering::Relaxed) {
        let call = client.call("GET", blob).header("authorization", LOGIN);
        call.send().expect_status(200);
        let status = client.get(blob).status;
        assert!(status == 401 || (status == 200 && !is_closed), "{status}");
        is_closed |= status == 401;
    }
}

/// Sets the flag when it is dropped, also by a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn auth_is_switched_on_one_node_at_a_time_and_off_only_on_request() {
    let (home, (mut cluster, addrs, gateway)) = (scratch(), start(""));
    let (auth, digest) = (users(home.path()), Digest::of(Algorithm::Sha256, b"blob"));
    let pushed = gateway.repository("a").push_blob(b"blob", &digest);
    pushed.expect_status(201);
    let blob = format!("/v2/a/blobs/{digest}");

    let unreadable = format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}\n",
        home.path().display()
    );
    cluster.refused(&cluster.node_with(&keys(unused_address(), &unreadable), None));
    assert_eq!(changes(&cluster)["auth"], "none", "that node never served");

    let (client, over) = (gateway.client(), AtomicBool::new(false));
    thread::scope(|scope| {
        let _over = SetOnDrop(&over);
        scope.spawn(|| pull(&client, &blob, &over));
        replace(&mut cluster, 0, &keys(addrs[0], &auth));
        let open = cluster.node(1).client();
        wait_until("the open node is not ready", DEADLINE, || {
            open.get("/readyz").status == 503 && open.get("/").status == 503
        });
        wait_until("it refuses requests", DEADLINE, || {
            open.get(&blob).status == 503
        });
    });
    gateway.client().get(&blob).expect_status(401);
    let status = cluster.command(&["status"]).ok().text();
    assert_contains(
        &status,
        &["enforces htpasswd", &format!("auth: {}", addrs[1])],
    );
    let later = Gateway::start(&[], BELOW, &cluster.found_by());
    later.wait_until(addrs[0], "up");
    later.client().get(&blob).expect_status(401);

    cluster.stop(0);
    for gateway in [&gateway, &later] {
        gateway.client().get(&blob).expect_status(503);
    }
    cluster.stop(1);
    let refused = cluster.refused(&cluster.node_with(&keys(addrs[1], ""), None));
    assert_contains(&refused, &["auth must be", "cluster allow-auth none"]);

    cluster.command(&["allow-auth", "none"]).ok();
    cluster.restart_with(0, &keys(addrs[0], ""));
    wait_until("the registry is open", DEADLINE, || {
        gateway.client().get(&blob).status == 200
    });
}

#[test]
fn auth_that_is_switched_on_without_a_quorum_holds_at_new_and_restarted_gateways() {
    let (home, (mut cluster, addrs, _)) = (scratch(), start(""));
    let found_by = cluster.found_by();
    let with_dir = format!("{found_by}metadata: {{dir: '{}'}}\n", home.path().display());
    let wait_until_saved = |text: &str| {
        wait_until("the gateway has saved its list", DEADLINE, || {
            let saved = std::fs::read_to_string(home.path().join("gateway-nodes.json"));
            saved.is_ok_and(|saved| saved.contains(text))
        });
    };
    let answers = |gateway: &Gateway| gateway.client().get("/v2/_catalog").status;
    let gateway = Gateway::start(&[], BELOW, &with_dir);
    wait_until_saved(&addrs[1].to_string());
    cluster.stop_metadata();
    cluster.kill(1);
    cluster.add_cold(&keys(addrs[1], &users(home.path())));
    wait_until("auth is on", DEADLINE, || answers(&gateway) == 401);

    let [open, protected] = addrs;
    let fallback = format!("  health: {{expect: 200}}\n  fallback: ['{protected}']\n");
    let new = Gateway::start(&[open], &fallback, &found_by);
    wait_until("the new gateway has a node", DEADLINE, || {
        let status = answers(&new);
        assert_ne!(status, 200, "{}", new.log());
        status == 401
    });

    wait_until_saved("protected");
    drop((gateway, new));
    cluster.kill(2);
    let restarted = Gateway::start(&[], BELOW, &with_dir);
    wait_until("the open node is refused", DEADLINE, || {
        assert_eq!(answers(&restarted), 503);
        restarted.log().contains("UNPROTECTED")
    });
    cluster.add_cold(&keys(addrs[1], ""));
    wait_until("the change is undone", DEADLINE, || {
        answers(&restarted) == 200
    });
}

#[test]
fn another_kind_of_auth_takes_over_only_on_request() {
    let home = scratch();
    let (mut cluster, addrs, gateway) = start(&users(home.path()));
    let server = TokenServer::start(Signer::es256("key"));
    let trusts = server.yaml(&format!("jwks: {}", server.jwks_url()));
    let token = keys(addrs[0], &trusts);
    cluster.stop(0);
    let refused = cluster.refused(&cluster.node_with(&token, None));
    assert_contains(&refused, &["auth must be", "cluster allow-auth token"]);

    cluster.command(&["allow-auth", "token"]).ok();
    cluster.restart_with(0, &token);
    wait_until("the gateway has dropped the other node", DEADLINE, || {
        gateway.node_state(addrs[1]) != "up" && gateway.node_state(addrs[0]) == "up"
    });
    for _ in 0..10 {
        let answer = gateway.client().get("/v2/").expect_status(401);
        assert_contains(answer.expect_header("www-authenticate"), &["Bearer"]);
    }
    assert_eq!(changes(&cluster)["other_auth"][0], addrs[1].to_string());
    replace(&mut cluster, 1, &keys(addrs[1], &trusts));
    gateway.wait_until(addrs[1], "up");
}

#[test]
fn a_cluster_that_always_had_auth_restarts_without_it_only_on_request() {
    let (home, mut cluster, addr) = (scratch(), Cluster::start(0), unused_address());
    let protected = keys(addr, &users(home.path()));
    cluster.add_with(&protected, None);
    cluster.stop(0);

    for (auth, remedy) in [
        ("", "cluster allow-auth none"),
        (
            "auth: {silly: {realm: r, service: s}}\n",
            "cluster allow-auth silly",
        ),
    ] {
        let refused = cluster.refused(&cluster.node_with(&keys(addr, auth), None));
        assert_contains(&refused, &["auth must be", remedy]);
    }
    cluster.restart_with(0, &protected);
    cluster.node(0).client().get("/v2/").expect_status(401);

    cluster.command(&["allow-auth", "none"]).ok();
    replace(&mut cluster, 0, &keys(addr, ""));
    cluster.node(0).client().get("/v2/").expect_status(200);

    // The permission is used up, and the open cluster needs none.
    replace(&mut cluster, 0, &keys(addr, ""));
    cluster.node(0).client().get("/v2/").expect_status(200);
}
