//! Changes of the settings that nodes share, one node at a time.

mod auth;
mod secret;

use std::path::Path;

use serde_json::Value;

use super::nodes::Cluster;

/// `ann:secret`.
const LOGIN: &str = "Basic YW5uOnNlY3JldA==";

/// The section `auth`, with a file in this directory.
fn users(home: &Path) -> String {
    let (file, hash) = (home.join("htpasswd"), bcrypt::hash("secret", 4));
    std::fs::write(&file, format!("ann:{}\n", hash.expect("a hash"))).expect("a file");
    let path = file.display();
    format!("auth: {{htpasswd: {{realm: r, path: '{path}'}}}}\n")
}

/// Restarts a node as an operator does.
fn replace(cluster: &mut Cluster, n: usize, keys: &str) {
    cluster.stop(n);
    cluster.restart_with(n, keys);
}

fn changes(cluster: &Cluster) -> Value {
    cluster.command(&["status", "--json"]).ok().json()["changes"].clone()
}

fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part}: {text}");
    }
}
