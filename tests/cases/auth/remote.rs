//! `roadstead --server`: the local commands, with the rights of the web UI.

mod auditors;
mod find;
mod former_digests;
mod progress;
mod refusals;
mod rights;
mod teams;
mod without_rules;

use std::os::unix::fs::PermissionsExt as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roadstead_tests::gateway::unused_address;
use roadstead_tests::image::layout;
use roadstead_tests::proxy::certificate;
use roadstead_tests::registry::command;
use roadstead_tests::{Client, Gateway, Image, Options, Registry, Run, scratch};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{COST, Guarded, copy, guarded, guarded_with, password};
use crate::cluster::nodes::Cluster;

/// Root administers, Ann pushes to `team/**`, and Bob pulls from there.
const RULES: &str = "
access:
  rules:
    - {repositories: ['**'], users: [root], actions: ['*']}
    - {repositories: ['team/**'], users: [ann], actions: [pull, push]}
    - {repositories: ['team/**'], users: [bob], actions: [pull]}
    - {repositories: ['public/**'], anonymous: true, actions: [pull]}
";

/// A machine with nothing but the result of `docker login`.
struct Laptop {
    url: String,
    docker: TempDir,
}

fn basic(user: &str) -> String {
    BASE64_STANDARD.encode(format!("{user}:{}", password(user)))
}

impl Guarded {
    fn client_of(&self, user: &str) -> Client {
        let login = format!("Basic {}", basic(user));
        self.registry.client().authorized(login)
    }

    fn laptop_of(&self, user: &str) -> Laptop {
        Laptop::of(user, &self.registry.url())
    }
}

fn host(url: &str) -> &str {
    url.split_once("://").expect("a URL").1
}

impl Laptop {
    fn of(user: &str, url: &str) -> Self {
        Self::with(url, &json!({"auths": {host(url): {"auth": basic(user)}}}))
    }

    fn with(url: &str, config: &Value) -> Self {
        let (url, docker) = (url.to_owned(), scratch());
        std::fs::write(docker.path().join("config.json"), config.to_string()).expect("a file");
        Self { url, docker }
    }

    fn run(&self, words: &str) -> Run {
        let run = command().env("DOCKER_CONFIG", self.docker.path());
        run.args(["--server", &self.url]).args(words.split(' '))
    }
}

#[track_caller]
fn assert_fails(run: Run, reason: &str) {
    let ended = run.fails();
    assert!(ended.stderr.contains(reason), "{reason}: {ended:?}");
    assert_eq!(ended.text(), "");
}

#[track_caller]
fn assert_denied(run: Run, cause: &str) {
    let ended = run.fails();
    for words in ["denied: ", cause] {
        assert!(ended.stderr.contains(words), "{words}: {ended:?}");
    }
    assert_eq!(ended.text(), "");
}

fn push(url: &str, image: &str, seed: u64) {
    let from = scratch();
    layout::write(from.path(), "v1", &Image::new(seed).build());
    let source = format!("oci:{}:v1", from.path().display());
    let login = format!("--dest-creds=root:{}", password("root"));
    copy(
        &source,
        &format!("docker://{}/{image}", host(url)),
        &[&login],
    );
}

/// Overwrites a tag once.
fn push_twice(url: &str, image: &str) {
    push(url, image, 1);
    push(url, image, 2);
}

/// nginx speaks HTTP/1.0 by default, and ends a request that stays silent.
fn assert_unbuffered(url: &str) {
    let curl = Run::new("curl").args(["--http1.0", "--include", "--data", "word=usage"]);
    let curl = curl.args(["--user", &format!("root:{}", password("root"))]);
    let curl = curl.args(["--header", "roadstead-command: 1"]);
    let answer = curl.arg(format!("{url}/ui/-/command")).ok().text();
    let is_streamed = !answer.to_lowercase().contains("content-length");
    assert!(answer.contains("REPOSITORY") && is_streamed, "{answer}");
}

fn with_an_image() -> Guarded {
    let guarded = guarded(&["root", "ann", "bob"], RULES);
    push_twice(&guarded.registry.url(), "team/app:v1");
    guarded
}

fn has_line(log: &str, words: &[&str]) -> bool {
    let mut lines = log.lines();
    lines.any(|line| words.iter().all(|word| line.contains(word)))
}

#[test]
fn output_and_exit_status_are_those_of_the_local_command() {
    let guarded = with_an_image();
    let root = Laptop::of("root", &guarded.registry.url());
    root.run("token create ci --repositories ** --actions pull --expires never")
        .ok();
    for (words, status) in [
        ("history team/app", 0),
        ("history team/app:v1 --json", 0),
        ("history none --json", 1),
        ("restore team/app:v1 --dry-run", 0),
        ("restore team/app", 2),
        ("usage", 0),
        ("token list --json", 0),
        ("token revoke none", 1),
        ("retention restore", 0),
        ("retention preview", 1),
        ("garbage-collect --dry-run", 0),
        ("verify", 0),
        ("mirror status", 1),
        ("replication status", 2),
        ("replication fetch team/app", 2),
    ] {
        let local = command().args(words.split(' ')).arg("--config");
        let local = local.arg(guarded.registry.config()).output();
        let remote = root.run(words).output();
        assert_eq!(remote.text(), local.text(), "{words}: {}", remote.stderr);
        let codes = [&remote, &local].map(|it| it.status.code());
        assert_eq!(codes, [Some(status); 2], "{words}: {}", remote.stderr);
        assert!(
            status == 0 || local.stderr.ends_with(&remote.stderr),
            "{words}: {remote:?}"
        );
    }
    let status = root.run("status --json").output().json();
    assert_eq!(status["accepts_pushes"], true, "{status}");
    let local = command().args(["status", "--json", "--config"]);
    let local = local.arg(guarded.registry.config()).output().json();
    assert_eq!(local["parts"], status["parts"]);
    assert_eq!(local["accepts_pushes"], true, "{local}");
}

#[test]
fn a_change_names_its_user_and_the_log_has_no_secret() {
    let guarded = with_an_image();
    let ann = Laptop::of("ann", &guarded.registry.url());
    let secret = ann.run("token create laptop --expires 1h").ok().text();
    let stranger = Laptop::with(&ann.url, &json!({}));
    let restore = stranger.run("restore team/app:v1");
    restore.env("ROADSTEAD_TOKEN", &secret).ok();
    let last = &ann.run("history team/app --json").ok().json()["changes"][0];
    let actor = [&last["cause"], &last["user"], &last["token"]];
    assert_eq!(actor, ["restore", "ann", "laptop"]);
    ann.run(&format!("token revoke {secret}")).ok();
    let history = stranger.run("history team/app");
    assert_fails(history.env("ROADSTEAD_TOKEN", &secret), "revoked");
    let mut registry = guarded.registry;
    registry.stop();
    let log = registry.log();
    for words in [
        ["audit=command", "user=ann", "restore team/app:v1"],
        ["audit=restore", "auth.user.name=ann", "team/app"],
        ["audit=token-created", "by=ann", "laptop"],
        ["audit=token-revoked", "by=ann", "laptop"],
    ] {
        assert!(has_line(&log, &words), "{words:?}\n{log}");
    }
    assert!(!log.contains(&secret), "{log}");
}

#[test]
fn retention_and_mirrors_are_managed_remotely() {
    let upstream = Registry::roadstead(Options::default());
    upstream
        .repository("base")
        .push("v1", &Image::new(3).build());
    let yaml = format!(
        "mirrors: {{up.example: {{remoteurl: '{}'}}}}\n\
         retention: {{interval: 0, inuse: 0, rules: [{{repositories: [app], tags: ['*'], keep: {{newest: 1}}}}]}}\n",
        upstream.url()
    );
    let guarded = guarded(&["root"], &yaml);
    let root = Laptop::of("root", &guarded.registry.url());
    root.run("mirror prefetch up.example/base:v1").ok();
    assert!(
        root.run("mirror list")
            .ok()
            .text()
            .contains("up.example/base:v1")
    );
    for (seed, image) in [(1, "app:v1"), (2, "app:v2")] {
        push(&root.url, image, seed);
    }
    for (words, cause) in [
        ("retention run", "retention"),
        ("retention restore app", "restore"),
    ] {
        root.run(words).ok();
        let last = &root.run("history app --json").ok().json()["changes"][0];
        assert_eq!([&last["cause"], &last["user"]], [cause, "root"]);
    }
}

#[test]
fn each_node_and_the_gateway_take_commands() {
    let (home, mut cluster) = (scratch(), Cluster::start(0));
    let (users, hash) = (
        home.path().join("users"),
        bcrypt::hash(password("root"), COST),
    );
    std::fs::write(&users, format!("root:{}\n", hash.unwrap())).unwrap();
    let auth = format!(
        "auth: {{htpasswd: {{realm: r, path: {}}}}}\n",
        users.display()
    );
    let nodes = [unused_address(), unused_address()];
    for node in nodes {
        let keys = format!("  advertise: '{node}'\nhttp:\n  addr: '{node}'\n{auth}");
        cluster.add_with(&keys, None);
    }
    let health = "  health: {interval: 200ms, timeout: 30s, slowstart: 0}\n";
    let gateway = Gateway::start(&[], health, &cluster.found_by());
    for node in nodes {
        gateway.wait_until(node, "up");
    }
    let laptops = [nodes[0], nodes[1], gateway.addr()];
    let laptops = laptops.map(|it| Laptop::of("root", &format!("http://{it}")));
    push(&laptops[2].url, "app:v1", 1);
    assert_unbuffered(&laptops[2].url);
    for (n, root) in laptops.iter().enumerate() {
        push(&root.url, "app:v1", 2);
        root.run("restore app:v1").ok();
        let changes = &root.run("history app --json").ok().json()["changes"];
        assert_eq!(changes.as_array().unwrap().len(), 2 * n + 3);
        assert_eq!(
            [&changes[0]["cause"], &changes[0]["user"]],
            ["restore", "root"]
        );
        root.run(&format!("token create t{n} --owner root --expires 1h"))
            .ok();
        assert!(root.run("gc --dry-run").ok().text().contains("would free"));
        root.run("gc --cancel").ok();
        let status = root.run("status").output().text();
        for node in nodes {
            assert!(
                has_line(&status, &["node", &node.to_string(), "serving"]),
                "{status}"
            );
        }
    }
}

#[test]
fn waiting_commands_send_heartbeats_and_hold_up_no_other_and_no_stop() {
    let mut guarded = guarded(&["root"], &format!("gc: {{grace: 0, window: 25h}}{RULES}"));
    assert_eq!(guarded.push_blob("root", "app", "garbage").1, 201);
    let collect = || {
        let call = Client::new(&guarded.registry.url()).call("POST", "/ui/-/command");
        let call = call.header("Authorization", &format!("Basic {}", basic("root")));
        // The collection waits a day for open pushes.
        call.header("Roadstead-Command", "1").body("word=gc").open()
    };
    let (mut response, mut received) = (collect(), Vec::new());
    let _waiting = [(); 12].map(|()| collect());
    // The login is that of podman.
    let (url, runtime) = (guarded.registry.url(), scratch());
    let login = json!({"auths": {host(&url): {"auth": basic("root")}}});
    std::fs::create_dir(runtime.path().join("containers")).unwrap();
    std::fs::write(
        runtime.path().join("containers/auth.json"),
        login.to_string(),
    )
    .unwrap();
    let list = Laptop::with(&url, &json!({})).run("token list");
    list.env("XDG_RUNTIME_DIR", runtime.path()).ok();
    while !received.ends_with(b"\"heartbeat\"\n") {
        received.extend(response.read(1));
    }
    assert!(guarded.registry.stop().success());
    let rest = String::from_utf8(response.rest().unwrap()).unwrap();
    assert!(rest.ends_with("{\"exit\":1}\n"), "{rest}");
}

#[test]
fn a_credential_helper_has_the_login_and_a_file_the_ca() {
    let dir = scratch();
    certificate(dir.path());
    let file = |name: &str| dir.path().join(name).display().to_string();
    let options = Options::default()
        .env("REGISTRY_HTTP_TLS_CERTIFICATE", &file("certificate.pem"))
        .env("REGISTRY_HTTP_TLS_KEY", &file("key.pem"));
    let guarded = guarded_with(&["root"], options);
    let host = guarded.registry.addr().to_string();
    let login = json!({"Username": "root", "Secret": password("root")});
    let helper = file("docker-credential-mock");
    let script = format!("#!/bin/sh\nread host\n[ \"$host\" = {host} ] && echo '{login}'\n");
    std::fs::write(&helper, script).unwrap();
    std::fs::set_permissions(&helper, std::fs::Permissions::from_mode(0o700)).unwrap();
    let laptop = Laptop::with(&host, &json!({"credHelpers": {&host: "mock"}}));
    let list = || {
        let run = command().args(["token", "list"]).env("PATH", dir.path());
        run.env("DOCKER_CONFIG", laptop.docker.path())
            .env("ROADSTEAD_SERVER", &host)
    };
    assert_fails(list(), "certificate");
    list().args(["--server-ca", &file("certificate.pem")]).ok();
}
