//! Nodes that start while the metadata service has no quorum.

use std::path::Path;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::tools::curl;
use roadstead_tests::{
    Answer, Content, Gateway, Image, MockUpstream, Run, Seaweed, scratch, seaweed, wait_until,
};
use rustix::process::Signal;
use tempfile::TempDir;

use super::nodes::{Cluster, DEADLINE, Node};
use crate::auth::access_tokens::{status, token};
use crate::metadata::group::{Group, SECRET};

const OPEN: &str = "http:\n  addr: 127.0.0.1:0\n";
const PRIVATE: &str = "/v2/private/manifests/v1";
const MIRRORED: &str = "docker.io/library/alpine";

/// The settings of a node at which ann may do everything, and anonymous clients may pull `public/**` and mirrored images.
fn with_users(home: &TempDir) -> String {
    let file = home.path().join("htpasswd");
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&file, format!("ann:{hash}\n")).expect("a file");
    format!(
        "{OPEN}auth: {{htpasswd: {{realm: r, path: '{}'}}}}
access:
  rules:
    - {{users: [ann], repositories: ['**'], actions: ['*']}}
    - {{anonymous: true, repositories: ['public/**', 'docker.io/**'], actions: [pull]}}
",
        file.display()
    )
}

/// Pushes an image as `private` and `public/app`, at an open node that is stopped afterwards.
fn fill(cluster: &mut Cluster) -> Content {
    let image = Image::new(370).layers(1).layer_size(1000).build();
    cluster.add();
    for name in ["private", "public/app"] {
        cluster.node(0).repository(name).push("v1", &image);
    }
    cluster.stop(0);
    image
}

fn create_token(config: &Path, name: &str) -> String {
    let arguments = ["create", name, "--owner", "ann", "--expires", "1d"];
    token(config, &arguments).ok().text()
}

/// The `Authorization` header with a bearer token of this node.
fn bearer(node: &Node, password: &str) -> String {
    let (login, url) = (format!("ann:{password}"), node.url() + "/auth/token");
    let issued = curl(&["-u", &login, &url]).answer.expect_status(200).json();
    format!("Bearer {}", issued["token"].as_str().expect("a token"))
}

fn pull(node: &Node, authorization: &str) -> u16 {
    let call = node.client().call("GET", PRIVATE);
    let call = call.header("accept", "*/*");
    call.header("authorization", authorization).send().status
}

fn push(node: &Node, authorization: &str) -> Answer {
    let bytes = node.url().into_bytes();
    let digest = Digest::of(Algorithm::Sha256, &bytes);
    let path = format!("/v2/private/blobs/uploads/?digest={digest}");
    let call = node.client().unrelayed().call("POST", &path).body(bytes);
    call.header("authorization", authorization).send()
}

/// The names, sizes and times of all files.
fn files(root: &Path) -> String {
    let find = Run::new("find").arg(root).args(["-type", "f", "-printf"]);
    find.arg("%p %s %T@\\n").ok().text()
}

#[test]
fn nodes_serve_pulls_without_a_quorum_and_join_when_it_is_back() {
    let (mut group, home, hub) = (Group::new(1..=3), scratch(), MockUpstream::start());
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    let image = fill(&mut cluster);
    hub.push("library/alpine", "3", &image);
    let mirror = format!("{{remoteurl: '{}', freshness: 1h}}", hub.url());
    let keys = format!("{}mirrors: {{docker.io: {mirror}}}\n", with_users(&home));
    cluster.restart_with(0, &keys);
    let mirrored = cluster.node(0).repository(MIRRORED);
    mirrored.assert_serves("3", &image);
    let config = cluster.node_with(&keys, None);
    let [kept, revoked] = ["kept", "revoked"].map(|name| create_token(&config, name));
    let earlier = ["secret", &kept, &revoked].map(|it| bearer(cluster.node(0), it));
    token(&config, &["revoke", "revoked"]).ok();
    drop(hub);

    let outages: [fn(&mut Group); 3] = [
        |group| {
            for member in group.running.values_mut().take(2) {
                member.signal(Signal::STOP);
            }
        },
        |group| group.running.retain(|id, _| *id == 3),
        |group| group.running.clear(),
    ];
    for (n, outage) in (1..).zip(outages) {
        outage(cluster.group());
        cluster.add_cold(&keys);
        let (running, cold) = (cluster.node(0), cluster.node(n));
        cold.client().get("/readyz").expect_status(200);
        cold.client().get(PRIVATE).expect_status(401);
        cold.repository("public/app").assert_serves("v1", &image);
        cold.repository(MIRRORED).assert_serves("3", &image);
        let by_token = |secret: &String| status(&cold.url(), secret, "GET", "/v2/");
        assert_eq!([&kept, &revoked].map(by_token), [200, 401]);
        assert_eq!(earlier.each_ref().map(|it| pull(cold, it)), [200, 200, 401]);
        for password in ["secret", &kept] {
            assert_eq!(pull(running, &bearer(cold, password)), 200);
        }
        let refused = push(cold, &earlier[0]).expect_status(503);
        refused.expect_header("retry-after");
    }
    token(&config, &["revoke", "kept"]).ok();
    wait_until("a node finds the revocation", DEADLINE, || {
        pull(cluster.node(3), &earlier[1]) == 401
    });

    cluster.start_metadata();
    for n in 0..4 {
        wait_until("the node takes pushes", DEADLINE, || {
            push(cluster.node(n), &earlier[0]).status == 201
        });
    }
    let later = create_token(&config, "later");
    assert_eq!(status(&cluster.node(3).url(), &later, "GET", "/v2/"), 200);
    assert_eq!(cluster.nodes().len(), 4);
    cluster.stop(3);
    assert_eq!(cluster.nodes().len(), 3, "the lease is released");
}

/// Without `cluster.secret`, no setting of a node is common to all.
#[test]
fn a_node_with_cluster_certificates_starts_without_a_quorum() {
    let (mut group, home) = (Group::new(1..=3).with_tls(), scratch());
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    let image = fill(&mut cluster);
    let keys = with_users(&home);
    cluster.restart_with(0, &keys);
    let config = cluster.node_with(&keys, None);
    let [kept, revoked] = ["kept", "revoked"].map(|name| create_token(&config, name));
    token(&config, &["revoke", "revoked"]).ok();
    let earlier = bearer(cluster.node(0), "secret");

    for (n, members) in [(1, 1), (2, 0)] {
        cluster.group().running.retain(|id, _| *id <= members);
        cluster.add_cold(&keys);
        let (running, cold) = (cluster.node(0), cluster.node(n));
        cold.client().get("/readyz").expect_status(200);
        cold.client().get(PRIVATE).expect_status(401);
        cold.repository("public/app").assert_serves("v1", &image);
        let by_token = |secret: &String| status(&cold.url(), secret, "GET", "/v2/");
        assert_eq!([&kept, &revoked].map(by_token), [200, 401]);
        let own = bearer(cold, "secret");
        let pulls = [pull(cold, &own), pull(cold, &earlier), pull(running, &own)];
        assert_eq!(pulls, [200; 3]);
        push(cold, &own).expect_status(503);
    }
    cluster.start_metadata();
    for n in 0..3 {
        wait_until("the node takes pushes", DEADLINE, || {
            push(cluster.node(n), &earlier).status == 201
        });
    }
}

#[test]
fn a_revocation_that_only_the_members_have_holds_without_a_quorum() {
    let (mut group, home) = (Group::new(1..=3), scratch());
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    fill(&mut cluster);
    let keys = with_users(&home);
    cluster.restart_with(0, &keys);
    let config = cluster.node_with(&keys, None);
    let tokens = ["kept", "revoked"].map(|name| create_token(&config, name));
    cluster.stop(0);
    let group = cluster.group();
    let revoked = token(&group.configure(1, SECRET), &["revoke", "revoked"]).ok();
    assert!(
        revoked.stderr.contains("not in the storage yet"),
        "{revoked:?}"
    );
    let leader = group.leader(1, None);
    group.running.retain(|id, _| *id == leader);
    cluster.add_cold(&keys);
    let by_token = |secret: &String| status(&cluster.node(1).url(), secret, "GET", "/v2/");
    assert_eq!(tokens.each_ref().map(by_token), [200, 401]);
}

#[test]
fn a_node_that_has_not_joined_admits_no_stranger_and_writes_nothing() {
    let (mut cluster, home) = (Cluster::start(0), scratch());
    fill(&mut cluster);
    let keys = with_users(&home);
    cluster.restart_with(0, &keys);
    let node = cluster.node(0);
    let gateway = Gateway::start(&[node.addr()], "  health: {interval: 200ms}\n", "");
    gateway.wait_until(node.addr(), "up");
    for line in ["error authorizing", "completed with error"] {
        assert!(!node.has_logged(line), "a health check: {}", node.log());
    }
    drop(gateway);
    cluster.stop(0);
    cluster.stop_metadata();
    let before = files(&cluster.root());

    let silly = format!("{OPEN}auth: {{silly: {{realm: r, service: s}}}}\n");
    let configs = [OPEN, &silly, &keys].map(|keys| cluster.node_with(keys, None));
    let text = std::fs::read_to_string(&configs[2]).expect("a configuration");
    let mistyped = text.replace(SECRET, "a-mistyped-secret-of-the-cluster");
    std::fs::write(&configs[2], mistyped).expect("a configuration");
    let waiting = configs.map(|config| cluster.spawn(&config, 9));
    let reasons = ["node has none", "node has silly", "cluster.secret is not"];
    for (mut node, reason) in waiting.into_iter().zip(reasons) {
        node.wait_for_log(reason, DEADLINE, |log| log.find(reason));
        assert_eq!(node.stop(DEADLINE).code(), Some(0));
        assert!(!node.log().contains("listening on"), "{}", node.log());
    }
    let other_secret = keys.replacen("http:\n", "http:\n  secret: another\n", 1);
    for keys in [&keys, &other_secret] {
        let node = cluster.add_cold(keys);
        assert_eq!(pull(node, &bearer(node, "secret")), 200);
    }
    assert_eq!(files(&cluster.root()), before);

    cluster.signal(2, Signal::STOP);
    cluster.start_metadata();
    let ann = bearer(cluster.node(1), "secret");
    wait_until("the first node has joined", DEADLINE, || {
        push(cluster.node(1), &ann).status == 201
    });
    cluster.signal(2, Signal::CONT);
    let output = cluster.failure(2);
    assert!(output.contains("http.secret"), "{output}");
}

/// The steps of "Loss of the metadata service", at first without the removal of `roadstead/cluster`.
#[test]
fn pulls_continue_while_a_new_group_replaces_a_lost_one() {
    let mut cluster = Cluster::start(0);
    let image = fill(&mut cluster);
    let (root, disk) = (cluster.root(), cluster.group().dir(1));
    let claim = root.join("roadstead/server");
    // Shortens the wait of 40 s.
    let expires_in = |seconds: i32| {
        let written = format!("{} seconds", seconds - 40);
        Run::new("touch").args(["-d", &written]).arg(&claim).ok();
    };
    cluster.stop_metadata();
    std::fs::remove_dir_all(disk).expect("a directory");
    cluster.add_cold(OPEN);
    expires_in(0);
    cluster.start_metadata();
    let output = cluster.failure(1);
    assert!(output.contains("remove roadstead/cluster"), "{output}");

    cluster.stop_metadata();
    for _ in 0..3 {
        cluster.add_cold(OPEN);
    }
    std::fs::remove_file(root.join("roadstead/cluster")).expect("a file");
    expires_in(8);
    cluster.start_metadata();
    for n in 2..5 {
        wait_until("the node takes pushes", DEADLINE, || {
            let repository = cluster.node(n).repository("private");
            repository.assert_serves("v1", &image);
            push(cluster.node(n), "").status == 201
        });
    }
}

#[test]
fn a_node_on_a_bucket_starts_without_a_quorum_and_stops_for_another_server() {
    let (seaweed, mut cluster) = (Seaweed::start(), Cluster::start(0));
    let storage = seaweed.storage("cold");
    cluster.store_in(storage.clone());
    let image = fill(&mut cluster);

    let reader = storage
        .replace(seaweed::ADMIN.0, seaweed::READER.0)
        .replace(seaweed::ADMIN.1, seaweed::READER.1);
    cluster.store_in(reader + "  maintenance: {readonly: {enabled: true}}\n");
    let output = cluster.refused(&cluster.node_with(OPEN, None));
    assert!(output.contains("storage.maintenance.readonly:"), "{output}");

    cluster.store_in(storage);
    cluster.stop_metadata();
    let cold = cluster.add_cold(OPEN);
    cold.repository("private").assert_serves("v1", &image);
    let claim = "roadstead server 1\nowner a\ninstance b\nhost elsewhere\nbeat 0\n";
    seaweed.write("cold/roadstead/server", claim.as_bytes());
    let holder = "on elsewhere";
    let output = cluster.failure(1);
    assert!(output.contains(holder), "{output}");
    let mut waiting = cluster.spawn(&cluster.node_with(OPEN, None), 2);
    waiting.wait_for_log(holder, DEADLINE, |log| log.find(holder));
    assert!(!waiting.log().contains("listening on"));
}
