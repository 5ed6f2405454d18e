//! Access rules with a key that is not read: at a start, and at a reload.

use roadstead_tests::registry::command;
use roadstead_tests::{Client, Options, Registry, registry, scratch, wait_until};
use rustix::process::Signal;

use crate::cluster::nodes::{Cluster, DEADLINE};

#[test]
fn a_registry_does_not_start_with_a_key_in_access_that_it_would_ignore() {
    let home = scratch();
    let (file, users) = (home.path().join("config.yml"), home.path().join("users"));
    std::fs::write(&users, "").expect("a file");
    let common = format!(
        "version: 0.1\nstorage: inmemory\nhttp: {{addr: '127.0.0.1:0'}}\nauth: {{htpasswd: {{realm: r, path: '{}'}}}}",
        users.display()
    );
    let rule = "anonymous: true, actions: [pull], repositories: ['*']";

    for (access, key) in [
        (
            format!("rules: [{{{rule}, except: [b]}}]"),
            "access.rules[0].except",
        ),
        (format!("rules: [{{{rule}}}], bloked: [a]"), "access.bloked"),
    ] {
        std::fs::write(&file, format!("{common}\naccess: {{{access}}}\n")).expect("a file");
        let serve = command().arg("serve").arg(&file);
        let refused = serve.deadline(DEADLINE).fails().printed();
        assert!(refused.contains(key), "{refused}");
    }
}

#[test]
fn a_reload_keeps_the_former_rules_if_the_new_ones_have_an_unknown_key() {
    let home = scratch();
    let users = home.path().join("htpasswd");
    std::fs::write(&users, "").expect("a file");
    let mut registry = Registry::roadstead(Options::default().yaml(&format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}
access: {{rules: [{{anonymous: true, actions: [pull], repositories: [a, b]}}]}}",
        users.display()
    )));
    let (client, file) = (registry.client(), registry.config());
    let admits = || client.get("/v2/b/tags/list").status != 401;
    let mut reload = |from: &str, to: &str| {
        let text = std::fs::read_to_string(&file).expect("a configuration");
        std::fs::write(&file, text.replace(from, to)).expect("a configuration");
        registry.process().signal(Signal::HUP);
    };
    assert!(admits());

    reload("[a, b]", "[a]");
    wait_until("a right is withdrawn", DEADLINE, || !admits());

    reload("[a]", "['*'], except: [b]");
    wait_until("the log names the key", DEADLINE, || {
        registry.log().contains("access.rules[0].except")
    });
    assert!(!admits());
    assert!(!registry.log().contains("SIGHUP ignored"));
}

#[test]
fn a_node_reloads_no_rule_with_an_unknown_key() {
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
