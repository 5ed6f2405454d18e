//! Access tokens at all nodes of a cluster.

use roadstead_tests::{scratch, wait_until};

use super::nodes::{Cluster, DEADLINE};
use crate::auth::access_tokens::{status, token};

#[test]
fn tokens_are_valid_and_revoked_at_all_nodes_and_outlast_the_metadata_service() {
    let mut cluster = Cluster::start(0);
    let home = scratch();
    let users = home.path().join("htpasswd");
    std::fs::write(&users, "").expect("a file");
    let auth = format!(
        "auth: {{htpasswd: {{realm: a, path: {}}}}}\n",
        users.display()
    );
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{auth}");
    cluster.add_with(&keys, None);
    cluster.add_with(&keys, None);
    let config = cluster.node_with(&keys, None);
    let create = |name: &str| {
        let scope = [
            "--repositories",
            "**",
            "--actions",
            "pull",
            "--expires",
            "1d",
        ];
        token(&config, &[&["create", name], &scope[..]].concat())
            .ok()
            .text()
    };
    let statuses = |cluster: &Cluster, secret: &str| {
        [0, 1].map(|node| status(&cluster.node(node).url(), secret, "GET", "/v2/a/tags/list"))
    };

    let [kept, revoked] = ["kept", "revoked"].map(create);
    for secret in [&kept, &revoked] {
        assert_eq!(statuses(&cluster, secret), [404, 404], "valid at once");
    }
    token(&config, &["revoke", &revoked]).ok();
    wait_until("both nodes refuse the revoked token", DEADLINE, || {
        statuses(&cluster, &revoked) == [401, 401]
    });

    cluster.stop_metadata();
    assert_eq!(statuses(&cluster, &kept), [404, 404]);
    assert_eq!(statuses(&cluster, &revoked), [401, 401]);
    token(&config, &["revoke", "kept"]).ok();
    wait_until(
        "both nodes find the revocation in the storage",
        DEADLINE,
        || statuses(&cluster, &kept) == [401, 401],
    );
}
