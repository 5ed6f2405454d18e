//! `http.secret`, through `http.previoussecret`.

use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::{Answer, Client, Options, Registry, scratch, wait_until};

use super::{LOGIN, assert_contains, changes, replace, users};
use crate::cluster::nodes::{Cluster, DEADLINE, path_of};

/// With an anonymous rule, the registry issues bearer tokens.
const ACCESS: &str = "access:
  rules:
    - {repositories: ['public/**'], anonymous: true, actions: [pull]}
    - {repositories: ['**'], users: [ann], actions: [pull, push]}
";

/// All that one node signs for a client.
struct Signed {
    /// The URL of an upload with a first chunk.
    upload: String,
    content: Vec<u8>,
    bearer: String,
    cookie: String,
}

fn send(node: &Client, method: &str, target: &str, body: &[u8]) -> Answer {
    let call = node.call(method, target).header("authorization", LOGIN);
    call.body(body).send()
}

impl Signed {
    fn by(node: &Client) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let content = COUNT
            .fetch_add(1, Ordering::Relaxed)
            .to_string()
            .into_bytes();
        let opened = send(node, "POST", "/v2/a/blobs/uploads/", b"").expect_status(202);
        let patched = send(node, "PATCH", opened.location(), &content).expect_status(202);
        let issued = send(node, "GET", "/auth/token?service=r", b"").expect_status(200);
        let token = issued.json()["token"].as_str().expect("a token").to_owned();
        Self {
            upload: path_of(patched.location()),
            content,
            bearer: format!("Bearer {token}"),
            cookie: crate::web::session_cookie(node.clone(), "ann", "secret"),
        }
    }

    /// Whether the node accepts the upload, the bearer token and the session.
    fn works_at(&self, node: &Client) -> [bool; 3] {
        let get = |path, name, value| node.call("GET", path).header(name, value).send();
        [
            send(node, "GET", &self.upload, b"").status == 204,
            get("/v2/", "authorization", &self.bearer).status == 200,
            get("/ui/", "cookie", &self.cookie)
                .text()
                .contains("/ui/-/logout"),
        ]
    }

    fn finish(&self, node: &Client) {
        let digest = Digest::of(Algorithm::Sha256, &self.content);
        send(
            node,
            "PUT",
            &format!("{}&digest={digest}", self.upload),
            b"",
        )
        .expect_status(201);
    }
}

#[track_caller]
fn assert_nodes_agree(cluster: &Cluster) {
    for (signs, verifies) in [(0, 1), (1, 0)] {
        let (signed, other) = (
            Signed::by(&cluster.node(signs).client()),
            cluster.node(verifies).client(),
        );
        assert_eq!(signed.works_at(&other), [true; 3], "of node {signs}");
        signed.finish(&other);
    }
}

/// Both passes. Each argument has the lines below `http`.
fn change(cluster: &mut Cluster, auth: &str, [both, new]: [&str; 2]) {
    let keys = |secrets: &str| format!("http:\n  addr: 127.0.0.1:0\n{secrets}{auth}");
    let progress = |cluster: &Cluster| {
        let mut status = cluster.command(&["status", "--json"]).ok().json();
        status["changes"]["http_secret"].take()
    };
    let refused = cluster.refused(&cluster.node_with(&keys(new), None));
    assert_contains(&refused, &["http.secret must be", "as http.previoussecret"]);
    let before = Signed::by(&cluster.node(0).client());

    replace(cluster, 0, &keys(both));
    assert_nodes_agree(cluster);
    let last = format!(":{}", cluster.node(1).addr().port());
    assert_contains(&progress(cluster)["without_new"].to_string(), &[&last]);
    replace(cluster, 1, &keys(both));
    assert_nodes_agree(cluster);
    wait_until("the first node signs with the new secret", DEADLINE, || {
        cluster.node(0).has_logged("signing with the new secret")
    });
    for n in 0..2 {
        assert_eq!(before.works_at(&cluster.node(n).client()), [true; 3]);
    }
    let waiting = progress(cluster);
    assert_eq!(waiting["earlier_uploads"], 1, "{waiting}");
    assert_eq!(waiting["safe_to_remove_previous"], false, "{waiting}");
    let between = Signed::by(&cluster.node(0).client());

    replace(cluster, 0, &keys(new));
    assert_nodes_agree(cluster);
    assert_eq!(before.works_at(&cluster.node(0).client()), [false; 3]);
    before.finish(&cluster.node(1).client());
    replace(cluster, 1, &keys(new));
    assert_eq!(between.works_at(&cluster.node(1).client()), [true; 3]);
    between.finish(&cluster.node(1).client());
    assert!(changes(cluster)["http_secret"].is_null());
}

#[test]
fn the_secret_changes_from_generated_to_configured_to_another_and_back() {
    let (mut cluster, home) = (Cluster::start(0), scratch());
    let auth = users(home.path()) + ACCESS;
    for _ in 0..2 {
        cluster.add_with(&format!("http:\n  addr: 127.0.0.1:0\n{auth}"), None);
    }
    for passes in [
        [
            "  secret: one\n  previoussecret: generated\n",
            "  secret: one\n",
        ],
        ["  secret: two\n  previoussecret: one\n", "  secret: two\n"],
        ["  previoussecret: two\n", ""],
    ] {
        change(&mut cluster, &auth, passes);
    }
}

#[test]
fn a_single_registry_accepts_the_previous_secret_and_signs_with_the_new_one() {
    let (home, root) = (scratch(), scratch());
    let auth = users(home.path()) + ACCESS;
    let start = |secret: &str, previous: &str| {
        let options = Options::default().root(root.path()).yaml(&auth);
        let options = options.env("REGISTRY_HTTP_SECRET", secret);
        Registry::roadstead(options.env("REGISTRY_HTTP_PREVIOUSSECRET", previous))
    };
    let mut registry = start("", "");
    for (previous, secret) in [("generated", "one"), ("one", "two"), ("two", "")] {
        let before = Signed::by(&registry.client());
        registry.stop();
        registry = start(secret, previous);
        assert_eq!(before.works_at(&registry.client()), [true; 3], "{previous}");
        let between = Signed::by(&registry.client());
        registry.stop();
        registry = start(secret, "");
        assert_eq!(
            before.works_at(&registry.client()),
            [false; 3],
            "{previous}"
        );
        assert_eq!(between.works_at(&registry.client()), [true; 3], "{secret}");
    }
}
