//! Gateways and nodes that start without a quorum find the nodes and serve their certificate.

use std::fs;

use roadstead_tests::wait_until;
use rustix::process::Signal;

use super::server::{DEADLINE, NAME, serves};
use super::site::{MEMBERS, Site};

const ACME_STATE: &str = "application/vnd.roadstead.acme-state";

#[track_caller]
fn assert_works(site: &mut Site, name: &str, serial: &str, source: &str) {
    site.wait_for_log(name, &format!("certificate from {source}"));
    assert_eq!(serves(&site.pebble, site.addr(name), NAME), serial);
    wait_until("a pull succeeds", DEADLINE, || site.pull(name) == "200");
}

#[test]
fn a_gateway_starts_with_one_member_or_none() {
    let mut site = Site::new("secret: hunter2hunter2hunter2");
    let serial = site.begin();
    let home = site.home.path().to_owned();
    let (stored, hidden) = (home.join("root/roadstead/certificates"), home.join("copy"));
    // An order ends with the write of its certificate, so the copies follow soon.
    let length = |name: &str| fs::read(home.join(name)).map_or(0, |copy| copy.len());
    wait_until("the gateway and the node have copies", DEADLINE, || {
        let copies = [
            "gateway-a/gateway-certificates",
            "root/roadstead/certificates",
        ]
        .map(length);
        let has_certificate = copies[0] > 2000 && copies[0] == copies[1];
        has_certificate && length("gateway-a/gateway-nodes.json") > 0
    });
    let copy = fs::read(&stored).expect("a copy");
    assert!(!String::from_utf8_lossy(&copy).contains("PRIVATE KEY"));
    let asked = site.client("node-a").call("GET", "/v2/");
    let unsigned = asked.header("accept", ACME_STATE).send();
    assert_ne!(unsigned.header("content-type"), Some(ACME_STATE));

    // One member is lost, one hangs, and the last one has just started.
    site.process("member-1").kill();
    site.process("member-2").signal(Signal::STOP);
    site.process("member-3").kill();
    site.start("member-3");
    fs::rename(&stored, &hidden).expect("a copy");
    site.start_with("gateway-new", &[]);
    assert_works(&mut site, "gateway-new", &serial, "a member");
    // This node is in no replicated list.
    site.process("node-a").kill();
    site.start("node-b");
    wait_until("both gateways know the new node", DEADLINE, || {
        let saved = fs::read_to_string(home.join("gateway-a/gateway-nodes.json"));
        let is_saved = saved.is_ok_and(|it| it.contains(&site.addr("node-b").to_string()));
        is_saved && site.pull("gateway-new") == "200"
    });

    site.process("member-2").kill();
    site.process("member-3").kill();
    site.process("gateway-a").kill();
    site.start("gateway-a");
    assert_works(&mut site, "gateway-a", &serial, "metadata.dir");

    fs::rename(&hidden, &stored).expect("a copy");
    new_processes_start_without_any_member(&mut site, &serial);

    for member in MEMBERS {
        site.start(member);
    }
    site.wait_for_log("gateway-blind", "reachable again");
    wait_until("the gateway has found all it needs", DEADLINE, || {
        site.pull("gateway-blind") == "200"
    });
    assert_eq!(site.pebble.issued(), 1);
}

fn new_processes_start_without_any_member(site: &mut Site, serial: &str) {
    let nodes = format!("['{}']", site.addr("node-b"));
    let fallback = ("REGISTRY_GATEWAY_FALLBACK", nodes.as_str());
    let open = ("REGISTRY_GATEWAY_HEALTH_EXPECT", "200");
    site.start_with("gateway-blind", &[]);
    site.start_with("gateway-new", &[fallback, open]);
    assert_works(site, "gateway-new", serial, "a node");
    site.start_with("node-tls", &[]);
    assert_works(site, "node-tls", serial, "the storage");
    site.process("node-tls").kill();
    // This gateway cannot know that the registry is open on purpose.
    site.start_with("gateway-new", &[fallback]);
    site.wait_for_log("gateway-new", "UNPROTECTED");
    assert_ne!(site.pull("gateway-new"), "200");
    site.wait_for_log("gateway-blind", "metadata.dir or gateway.fallback");
    site.wait_for_log("gateway-blind", "TLS handshakes fail");
    let log = site.process("gateway-blind").log();
    assert!(!log.contains("keeping the last") && !log.contains("serving the current"));
}
