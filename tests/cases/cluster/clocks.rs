//! Logins and collections while one machine has a wrong clock, and after its correction.

use std::path::Path;

use roadstead_oci::{Algorithm, Digest};
use roadstead_tests::registry::command;
use roadstead_tests::tokens::{claims, now};
use roadstead_tests::tools::curl;
use roadstead_tests::{
    Client, Image, Options, Registry, Run, Seaweed, Signer, TokenServer, scratch,
    shorten_protocol_times, wait_until,
};
use serde_json::json;
use tempfile::TempDir;

use super::figures::debug_of;
use super::nodes::{Cluster, DEADLINE, Node, path_of};
use crate::auth::access_tokens::{status, token};
use crate::metadata::group::Group;
use crate::web::session_cookie;

const HTTP: &str =
    "http:\n  addr: 127.0.0.1:0\n  debug: {addr: '127.0.0.1:0', prometheus: {enabled: true}}\n";
const TAGS: &str = "/v2/a/tags/list";

/// The clock of the processes that have its variables.
struct WrongClock(TempDir);

impl WrongClock {
    fn new(offset: i64) -> Self {
        let clock = Self(scratch());
        clock.step_to(offset);
        clock
    }

    fn step_to(&self, offset: i64) {
        let next = self.0.path().join("next");
        std::fs::write(&next, format!("{offset:+}\n")).expect("a file");
        std::fs::rename(next, self.0.path().join("offset")).expect("a file");
    }

    fn variables(&self) -> Vec<(String, String)> {
        let file = self.0.path().join("offset").display().to_string();
        let variables = [
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
            ("FAKETIME_TIMESTAMP_FILE", &file),
            ("FAKETIME_CACHE_DURATION", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("NO_FAKE_STAT", "1"),
        ];
        variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into()
    }

    fn run(&self, command: Run) -> String {
        let variables = self.variables().into_iter();
        let command = variables.fold(command, |run, (name, value)| run.env(&name, value));
        command.ok().text()
    }
}

fn settings(home: &Path, signer: &Signer) -> String {
    let (users, keys) = (home.join("htpasswd"), home.join("keys.json"));
    let hash = bcrypt::hash("secret", 4).expect("a hash");
    std::fs::write(&users, format!("ann:{hash}\n")).expect("a file");
    std::fs::write(&keys, signer.jwks().to_string()).expect("a file");
    let auth = json!({"htpasswd": {"realm": "r", "path": users}});
    let access = json!({
        "rules": [{"repositories": ["public"], "anonymous": true, "actions": ["pull"]},
            {"repositories": ["**"], "users": ["ann"], "actions": ["*"]}],
        "identities": [{"issuer": "https://ci.example", "jwks": keys, "audience": "r",
            "claims": {"sub": "job"}, "repositories": ["a"], "actions": ["pull"]}],
    });
    format!("{HTTP}auth: {auth}\naccess: {access}\n")
}

fn with_bearer(node: &Node, token: &str) -> u16 {
    let call = node.client().call("GET", TAGS);
    call.header("authorization", &format!("Bearer {token}"))
        .send()
        .status
}

fn wait_for_offset(node: &Node, offset: i64) {
    wait_until("the metric has the clock's offset", DEADLINE, || {
        let text = debug_of(&node.log()).map(|it| it.get("/metrics").text());
        let text = text.unwrap_or_default();
        (offset - 2..=offset + 2)
            .any(|it| text.contains(&format!("roadstead_clock_offset_seconds {it}\n")))
    });
}

fn assert_logins_work(nodes: [&Node; 2], signer: &Signer, secret: &str) {
    let identity = |expires: u64| {
        signer.token(&json!({"iss": "https://ci.example", "aud": "r", "sub": "job", "nbf": expires - 300, "exp": expires}))
    };
    for [issuer, node] in [nodes, [nodes[1], nodes[0]]] {
        let issued = curl(&["-u", "ann:secret", &format!("{}/auth/token", issuer.url())]);
        let issued = issued.answer.json();
        assert_eq!(
            with_bearer(node, issued["token"].as_str().expect("a token")),
            404
        );
        let cookie = session_cookie(issuer.client(), "ann", "secret");
        let page = node.client().call("GET", "/ui/").header("cookie", &cookie);
        assert!(page.send().text().contains("/ui/-/logout"), "no session");
        assert_eq!(status(&node.url(), secret, "GET", TAGS), 404);
        assert_eq!(with_bearer(node, &identity(now() + 300)), 404);
        assert_eq!(with_bearer(node, &identity(now() - 100)), 401);
    }
}

#[test]
fn logins_work_while_the_leaders_machine_has_a_wrong_clock() {
    let (clock, signer, home) = (WrongClock::new(-86_400), Signer::es256("k"), scratch());
    let keys = settings(home.path(), &signer);
    let mut group = Group::new([1]);
    group.variables = clock.variables();
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    for variables in [Vec::new(), Vec::new(), clock.variables()] {
        cluster.variables = variables;
        cluster.add_with(&keys, None);
    }
    let create = ["create", "a", "--owner", "ann", "--expires", "1h"];
    let secret = clock.run(token(&cluster.node_with(&keys, None), &create));
    let (right, wrong) = (cluster.node(1), cluster.node(2));
    assert_logins_work([right, wrong], &signer, &secret);

    wait_for_offset(wrong, -86_400);
    wait_for_offset(cluster.node(0), 0);
    let cookie = session_cookie(right.client(), "ann", "secret");
    let named = format!(":{} is 86", wrong.addr().port());
    wait_until("only the wrong node is named", DEADLINE, || {
        let page = right.client().call("GET", "/ui/-/status");
        let page = page.header("cookie", &cookie).send().text();
        let texts = [
            page,
            cluster.command(&["status"]).output().text(),
            wrong.log(),
        ];
        texts
            .iter()
            .all(|it| it.contains(&named) && it.matches("clock of node").count() == 1)
    });

    cluster.stop_metadata();
    clock.step_to(86_400);
    let (right, wrong) = (cluster.node(1), cluster.node(2));
    wait_for_offset(wrong, 86_400);
    assert_logins_work([right, wrong], &signer, &secret);
}

#[test]
fn a_node_with_a_wrong_clock_checks_a_token_servers_tokens_by_the_clusters_time() {
    let (clock, signer, seaweed) = (WrongClock::new(400), Signer::es256("k"), Seaweed::start());
    let tokens = [now(), now() - 400].map(|issued| {
        let mut claims = claims(issued);
        claims["access"] = json!([{"type": "repository", "name": "a", "actions": ["pull"]}]);
        signer.token(&claims)
    });
    let server = TokenServer::start(signer);
    let auth = server.yaml(&format!("jwks: {}", server.jwks_url()));
    let mut cluster = Cluster::start(0);
    cluster.share(&seaweed, "clocks");
    cluster.variables.extend(clock.variables());
    cluster.add_with(&format!("{HTTP}{auth}"), None);
    let node = cluster.node(0);
    let statuses = || tokens.each_ref().map(|token| with_bearer(node, token));
    assert_eq!(statuses(), [404, 401]);
    for offset in [-400, 0] {
        clock.step_to(offset);
        wait_for_offset(node, offset);
        assert_eq!(statuses(), [404, 401], "{offset}");
    }
}

const GC: &str = "gc: {grace: 0s, window: 1s}\n";
const TWO_DAYS: i64 = 2 * 86_400;
const SET_BACK: &str = "set the time of the metadata log back";

/// Pushes an image that has no tag, and begins an upload with bytes and one without.
fn leave_work(client: &Client) -> [String; 2] {
    let repository = client.repository("a");
    repository.push("lost", &Image::new(1).build());
    repository.delete_manifest("lost").expect_status(202);
    let begun = repository.patch(&path_of(&repository.open_upload()), b"by");
    [
        begun.expect_status(202).location(),
        &repository.open_upload(),
    ]
    .map(path_of)
}

fn assert_work_ends(client: &Client, config: &Path, [begun, empty]: [String; 2]) {
    let (repository, digest) = (
        client.repository("a"),
        Digest::of(Algorithm::Sha256, b"bytes"),
    );
    let collect = command().args(["garbage-collect", "-m"]).arg(config);
    let report = collect.deadline(DEADLINE).ok().text();
    crate::collecting::requested::assert_has_freed_space(&report);
    repository
        .manifest(&Image::new(1).build().root().digest.to_string())
        .expect_status(404);
    repository
        .close_upload(&begun, b"tes", &digest)
        .expect_status(201);
    repository
        .close_upload(&empty, b"bytes", &digest)
        .expect_status(201);
}

#[test]
fn a_single_registry_collects_again_after_its_clock_was_ahead() {
    shorten_protocol_times();
    let (clock, options) = (WrongClock::new(TWO_DAYS), Options::default().yaml(GC));
    let variables = clock.variables();
    let options = variables
        .iter()
        .fold(options, |it, (name, value)| it.env(name, value));
    let mut registry = Registry::roadstead(options);
    let uploads = leave_work(&registry.client());
    registry.stop();
    clock.step_to(0);
    registry.restart();
    assert_work_ends(&registry.client(), &registry.config(), uploads);
    assert!(registry.log().contains(SET_BACK), "{}", registry.log());
}

#[test]
fn a_cluster_names_a_log_time_that_is_ahead_and_sets_it_back() {
    shorten_protocol_times();
    let (clock, keys) = (WrongClock::new(TWO_DAYS), format!("{HTTP}{GC}"));
    let mut group = Group::new([1]);
    group.variables = clock.variables();
    group.start_all();
    let mut cluster = Cluster::around(group, 0);
    cluster.add_with(&keys, None);
    cluster.add_with(&keys, None);
    let uploads = leave_work(&cluster.node(0).client());
    let wait_until_named = |is_named: bool| {
        let metric = format!(
            "roadstead_problems{{kind=\"log time ahead\"}} {}\n",
            u8::from(is_named)
        );
        wait_until(
            "status and metric say whether the time is ahead",
            DEADLINE,
            || {
                let status = cluster.command(&["status"]).output().text();
                let metrics = debug_of(&cluster.node(0).log()).map(|it| it.get("/metrics").text());
                status.contains("time of the metadata log is ahead") == is_named
                    && metrics.is_some_and(|it| it.contains(&metric))
            },
        );
    };
    wait_until_named(true);
    clock.step_to(0);
    wait_until_named(false);
    assert_work_ends(
        &cluster.node(1).client(),
        &cluster.node_with(&keys, None),
        uploads,
    );
}

#[test]
fn a_secret_from_a_clock_that_was_ahead_outranks_no_later_one_in_a_cold_start() {
    shorten_protocol_times();
    let clock = WrongClock::new(TWO_DAYS);
    let mut group = Group::new([1]);
    group.variables = clock.variables();
    group.start_all();
    let cluster = Cluster::around(group, 2);
    // A cold start takes the record with the highest version: the time of the rotation, in milliseconds.
    let rotate_at = |offset: i64| {
        let began = now().saturating_add_signed(offset);
        cluster.command(&["rotate-secret"]).ok();
        wait_until("the new secret has the highest version", DEADLINE, || {
            let records = std::fs::read_dir(cluster.root().join("roadstead/cold-start"));
            let versions = records.expect("the records").filter_map(|record| {
                let name = record.ok()?.file_name().into_string().ok()?;
                name.strip_prefix("secrets.")?
                    .split('.')
                    .nth(1)?
                    .parse::<u64>()
                    .ok()
            });
            versions
                .max()
                .is_some_and(|it| (began..began + 86_400).contains(&(it / 1000)))
        });
    };
    rotate_at(TWO_DAYS);
    clock.step_to(0);
    wait_until("the time is set back", DEADLINE, || {
        (0..2).any(|n| cluster.node(n).has_logged(SET_BACK))
    });
    rotate_at(0);
}
