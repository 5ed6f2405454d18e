//! A change of `cluster.secret`. With `ROADSTEAD_OLD_BIN`, the processes with the old secret are of that release.

use std::thread;
use std::time::Duration;

use roadstead_tests::registry::program;
use roadstead_tests::{Image, wait_until};

use super::server::{DEADLINE, NAME, serves};
use super::site::{MEMBERS, Site, pull};

const OLD: &str = "secret: the-first-secret-of-all";
const BOTH: &str = "secret: the-second-secret, previoussecret: the-first-secret-of-all";
const NEW: &str = "secret: the-second-secret";

/// Leaves the processors to the cluster.
const BETWEEN_PULLS: Duration = Duration::from_millis(50);

/// Restarts processes one by one, and pushes after each.
fn restart(site: &mut Site, secrets: &'static str, names: &[&str], serial: &str) {
    let earlier = std::env::var_os("ROADSTEAD_OLD_BIN").filter(|_| secrets == OLD);
    (site.secrets, site.program) = (secrets, earlier.map_or_else(program, Into::into));
    for name in names {
        site.start(name);
        if name.starts_with("gateway") {
            assert_eq!(serves(&site.pebble, site.addr(name), NAME), serial);
        } else if name.starts_with("node") {
            site.wait_for_log(name, "joined the cluster");
        }
        let repository = site.client("node-a").repository("app");
        wait_until("the node accepts pushes", DEADLINE, || {
            let opened = repository.client().post(&repository.path("blobs/uploads/"));
            opened.status == 202
        });
        repository.push(name, &Image::new(2).build());
    }
}

fn wait_for_status(site: &Site, words: &str) {
    wait_until(words, DEADLINE, || site.status().contains(words));
}

fn both_passes(site: &mut Site, serial: &str) {
    let first = ["gateway-a", "member-1", "node-a", "member-2"];
    restart(site, BOTH, &first, serial);
    wait_for_status(site, "member 3 has another cluster.secret");
    restart(site, BOTH, &["member-3", "node-b"], serial);
    restart(site, OLD, &["gateway-b"], serial);
    site.secrets = NEW;
    wait_for_status(site, "only the previous");
    restart(site, BOTH, &["gateway-b"], serial);
    wait_for_status(site, "remove cluster.previoussecret");
    let first = ["member-2", "node-b", "gateway-b", "member-1"];
    restart(site, NEW, &first, serial);
    restart(site, NEW, &["gateway-a", "member-3", "node-a"], serial);
}

#[test]
fn the_secret_changes_one_process_at_a_time_or_all_at_once() {
    let mut site = Site::new(OLD);
    restart(&mut site, OLD, &[], "");
    let serial = site.begin();
    restart(&mut site, OLD, &["node-b", "gateway-b"], &serial);
    let gateways = ["gateway-a", "gateway-b"].map(|name| site.addr(name));
    let authority = site.pebble.root();
    thread::scope(|scope| {
        let changing = scope.spawn(|| both_passes(&mut site, &serial));
        while !changing.is_finished() {
            // As a load balancer does, while one gateway restarts.
            let mut answers = gateways.iter().map(|addr| pull(&authority, *addr));
            let answer = answers.find(|status| status != "000");
            assert_eq!(answer.as_deref(), Some("200"));
            thread::park_timeout(BETWEEN_PULLS);
        }
    });
    wait_until("the old secret does not open the state", DEADLINE, || {
        let logs =
            ["gateway-a", "gateway-b"].map(|name| site.home.path().join(format!("{name}.log")));
        let logs = logs.map(|log| std::fs::read_to_string(log).expect("a log"));
        logs.concat().contains("is encrypted with")
    });
    site.secrets = OLD;
    assert!(site.status().contains("NO MEMBER ANSWERS"));

    let third = "secret: and-a-third-secret, previoussecret: the-second-secret";
    assert_eq!(restart_all(&mut site, third), serial);
    site.wait_for_log("gateway-a", "now be decrypted");
    assert_eq!(restart_all(&mut site, "secret: and-a-third-secret"), serial);
    assert_eq!(site.pebble.issued(), 1);
    assert_ne!(
        restart_all(&mut site, "secret: without-the-previous"),
        serial
    );
    site.wait_for_log("gateway-a", "set cluster.previoussecret");
}

/// Returns the serial number of the certificate afterwards.
fn restart_all(site: &mut Site, secrets: &'static str) -> String {
    for name in ["gateway-a", "gateway-b", "node-a", "node-b"] {
        site.process(name).stop(DEADLINE);
    }
    for member in MEMBERS {
        site.process(member).kill();
    }
    site.secrets = secrets;
    if secrets.contains("previoussecret") {
        // Its records for a start without a quorum are encrypted with the previous secret.
        site.start("node-a");
        let repository = site.client("node-a").repository("app");
        repository.manifest("v1").expect_status(200);
    }
    for name in MEMBERS.into_iter().chain(["gateway-a"]) {
        site.start(name);
    }
    serves(&site.pebble, site.addr("gateway-a"), NAME)
}
