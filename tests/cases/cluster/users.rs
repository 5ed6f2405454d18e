//! Nodes with different users: half of the logins fail, and only a comparison of the nodes shows why.

use roadstead_tests::{scratch, wait_until};

use super::nodes::{Cluster, DEADLINE};

/// The hash of an unused password.
const HASH: &str = "$2y$05$P82Zkl3AzqP8Rx.AhAh4uuGqZvnXZNtoxI69SKqXqZm91hiUFbeIa";

#[test]
fn nodes_with_different_users_are_named_in_the_log() {
    let mut cluster = Cluster::start(0);
    let home = scratch();
    let files = ["a", "b"].map(|name| home.path().join(name));
    for (file, user) in files.iter().zip(["ann", "bob"]) {
        std::fs::write(file, format!("{user}:{HASH}\n")).expect("a file");
        let path = file.display();
        let auth = format!("auth: {{htpasswd: {{realm: a, path: {path}}}}}\n");
        cluster.add_with(&format!("http:\n  addr: 127.0.0.1:0\n{auth}"), None);
    }
    let port = |n: usize| format!(":{}", cluster.node(n).addr().port());
    let reported = || {
        let log = cluster.node(1).log();
        let line = log
            .lines()
            .find(|line| line.contains("htpasswd") && line.contains(&port(0)));
        line.map(str::to_owned)
    };
    wait_until("the second node logs the difference", DEADLINE, || {
        reported().is_some()
    });
    let line = reported().expect("a line");
    assert!(line.contains(&port(1)), "{line}");
    assert!(!line.contains("bob") && !line.contains("$2y$"), "{line}");
    std::fs::copy(&files[0], &files[1]).expect("the same file");
    wait_until("the difference is gone", DEADLINE, || {
        cluster.node(1).has_logged("the same users again")
    });
}
