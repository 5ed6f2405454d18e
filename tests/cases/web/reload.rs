//! Doubtful access rules at a reload: the rights, the log, the metric and `Status`.

use roadstead_tests::{Client, registry, scratch, wait_until};
use rustix::process::Signal;

use super::Visitor;
use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::operations::observed;

#[test]
fn a_reload_adds_no_doubtful_rule_and_reports_the_rules_in_effect() {
    let home = scratch();
    let users = home.path().join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&users, format!("ann:{hash}\n")).expect("a file");
    let (mut registry, debug) = observed(&format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}
access:
  rules:
    - {{users: [ann], repositories: ['**'], actions: ['*']}}
    - {{anonymous: true, actions: [pull], repositories: [a, b], exclude: [c]}}",
        users.display()
    ));
    let (client, file) = (registry.client(), registry.config());
    let ann = Visitor::log_in(registry.client(), "ann", "secret");
    let admits = || client.get("/v2/b/tags/list").status != 401;
    let reports = || {
        let metric = "roadstead_doubtful_settings{section=\"access\"} 1";
        let is_shown = ann.get("/ui/-/status").text().contains("doubtful setting");
        [debug.get("/metrics").text().contains(metric), is_shown]
    };
    let mut reload = |from: &str, to: &str| {
        let text = std::fs::read_to_string(&file).expect("a configuration");
        std::fs::write(&file, text.replace(from, to)).expect("a configuration");
        registry.process().signal(Signal::HUP);
    };
    assert!(admits());
    reload("[a, b]", "[a]");
    wait_until("a right is withdrawn beside a doubt", DEADLINE, || {
        !admits()
    });
    assert_eq!(reports(), [true; 2]);
    reload(", exclude: [c]", "");
    wait_until("the doubt has ended", DEADLINE, || reports() == [false; 2]);
    reload("[a]", "['*'], except: [b]");
    wait_until("the log names the key", DEADLINE, || {
        registry.log().contains("access.rules[1].except")
    });
    assert!(!admits());
    assert_eq!(reports(), [false; 2]);
    assert!(!registry.log().contains("SIGHUP ignored"));
}

#[test]
fn a_node_reloads_no_doubtful_rule() {
    let (cluster, home) = (Cluster::start(0), scratch());
    let users = home.path().join("htpasswd");
    std::fs::write(&users, "").expect("a file");
    let keys = format!(
        "http: {{addr: '127.0.0.1:0'}}
auth: {{htpasswd: {{realm: r, path: '{}'}}}}
access: {{rules: [{{anonymous: true, actions: [pull], repositories: [a]}}]}}",
        users.display()
    );
    let file = cluster.node_with(&keys, None);
    let mut node = cluster.spawn(&file, 0);
    let addr = node.wait_for_log("the node listens", DEADLINE, registry::announced);
    let client = Client::new(&format!("http://{addr}"));
    client.get("/v2/a/tags/list").expect_status(404);
    let text = std::fs::read_to_string(&file).expect("a configuration");
    std::fs::write(&file, text.replace("[a]", "['*'], except: [b]")).expect("a configuration");
    wait_until("the node has read the file", DEADLINE, || {
        let log = node.log();
        log.contains("access.rules[0].except") || log.contains("access rules reloaded")
    });
    client.get("/v2/b/tags/list").expect_status(401);
}
