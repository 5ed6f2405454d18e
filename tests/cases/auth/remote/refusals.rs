//! The callers and the commands that `roadstead --server` refuses.

use roadstead_mock_http::{MockServer, Response};
use roadstead_tests::registry::command;
use roadstead_tests::{Options, Registry};
use serde_json::json;

use super::{Laptop, RULES, assert_denied, assert_fails, basic, host, with_an_image};
use crate::auth::access_tokens::created;
use crate::auth::{guarded, guarded_with, password};
use crate::web::session_cookie;

const OF_ADMINISTRATORS: [&str; 17] = [
    "status",
    "usage",
    "verify",
    "verify --repair",
    "gc",
    "gc --dry-run",
    "gc --cancel",
    "retention preview",
    "retention run",
    "retention restore",
    "replication accept team/app:v1",
    "history forget team/app@0123456789ab",
    "mirror list",
    "mirror refresh team/app",
    "replication status",
    "token reviewed",
    "token logout root",
];

#[test]
fn users_and_tokens_have_only_their_rights_in_the_web_ui() {
    let guarded = with_an_image();
    let (registry, url) = (&guarded.registry, &guarded.registry.url());
    let [ann, bob] = ["ann", "bob"].map(|user| Laptop::of(user, url));
    let whole = created(registry, &["whole", "--owner", "root"]);
    let with = |token: &str, words: &str| bob.run(words).env("ROADSTEAD_TOKEN", token);
    for words in OF_ADMINISTRATORS {
        assert_denied(ann.run(words), "do everything");
        assert_fails(with(&whole, words), "not enough");
    }
    for words in [
        "token list",
        "token create wider --expires 1h",
        "token revoke whole",
    ] {
        assert_denied(with(&whole, words), "manage tokens");
    }
    let pulls = created(registry, &["pulls", "--owner", "root", "--actions", "pull"]);
    let other = created(
        registry,
        &["other", "--owner", "root", "--repositories", "x"],
    );
    for run in [
        bob.run("restore team/app:v1"),
        bob.run("restore team/app:v1 --dry-run"),
        ann.run("restore other:v1"),
        ann.run("history other"),
        with(&pulls, "restore team/app:v1"),
        with(&other, "restore team/app:v1"),
        with(&other, "history team/app"),
    ] {
        assert_denied(run, "may not");
    }
    let history = |laptop: &Laptop| laptop.run("history team/app").ok().text();
    assert!(history(&ann).contains("root") && !history(&ann).contains("restored"));
    assert!(!history(&bob).contains("root"));
    assert!(
        !with(&pulls, "history team/app --json")
            .ok()
            .text()
            .contains("root")
    );
}

#[test]
fn a_user_manages_only_their_own_tokens() {
    let guarded = guarded(&["root", "ann"], RULES);
    let [root, ann] = ["root", "ann"].map(|user| Laptop::of(user, &guarded.registry.url()));
    let robot = "token create ci --repositories ** --actions pull --expires 1h";
    let secret = root.run(robot).ok().text();
    assert_eq!(
        ann.run(&format!("{robot} --json")).ok().json()["owner"],
        "ann"
    );
    let listed = |laptop: &Laptop| laptop.run("token list --json").ok().json();
    assert_eq!(listed(&ann).as_array().unwrap().len(), 1);
    for (words, reason) in [
        ("token create x --owner root --expires 1h", "denied"),
        ("token list --owner root", "denied"),
        (&format!("token revoke {secret}"), "no valid token"),
        (&format!("token renew {secret} --expires 1h"), "no token"),
    ] {
        assert_fails(ann.run(words), reason);
    }
    // The secret would let an administrator act in the user's name.
    for words in ["token create x --owner ann", "token renew ci --owner ann"] {
        assert_fails(root.run(&format!("{words} --expires 1h")), "only its owner");
    }
    assert_eq!(listed(&root).as_array().unwrap().len(), 2);
    root.run("token revoke ci --owner ann").ok();
}

#[test]
fn browsers_and_strangers_run_no_command() {
    let guarded = guarded(&["root"], RULES);
    let client = guarded.registry.client();
    let status = |method: &str, headers: &[(&str, &str)]| {
        let call = client
            .call(method, "/ui/-/command")
            .body("word=token&word=list");
        let call = headers
            .iter()
            .fold(call, |call, it| call.header(it.0, it.1));
        call.send().status
    };
    let (right, wrong) = (
        format!("Basic {}", basic("root")),
        format!("Basic {}", basic("eve")),
    );
    let (marked, login) = (("Roadstead-Command", "1"), ("Authorization", &*right));
    let cookie = session_cookie(client.clone(), "root", &password("root"));
    let anonymous = client
        .get("/v2/")
        .expect_header("www-authenticate")
        .to_owned();
    let anonymous = client.get(anonymous.split('"').nth(1).unwrap()).json();
    let anonymous = format!("Bearer {}", anonymous["token"].as_str().unwrap());
    for (method, headers, expected) in [
        ("POST", &[marked][..], 401),
        ("POST", &[marked, ("Authorization", &wrong)], 401),
        ("POST", &[marked, ("Authorization", &anonymous)], 403),
        ("POST", &[marked, ("Cookie", &cookie)], 401),
        ("POST", &[login], 403),
        (
            "POST",
            &[marked, login, ("Origin", "https://other.example")],
            403,
        ),
        (
            "POST",
            &[marked, login, ("Sec-Fetch-Site", "same-origin")],
            403,
        ),
        ("PUT", &[marked, login], 405),
        ("POST", &[marked, login], 200),
    ] {
        assert_eq!(status(method, headers), expected, "{method} {headers:?}");
    }
    let get = client
        .call("GET", "/ui/-/command")
        .header(marked.0, marked.1);
    get.header(login.0, login.1).send().expect_status(403);
}

#[test]
fn settings_that_close_the_web_ui_close_commands() {
    for yaml in ["", "auth: {silly: {realm: r, service: s}}\n"] {
        let registry = Registry::roadstead(Options::default().default_web_ui().yaml(yaml));
        assert_fails(
            Laptop::of("root", &registry.url()).run("usage"),
            "no auth.htpasswd",
        );
    }
    let hidden = guarded(&["root"], "ui: {enabled: false}\n");
    assert_fails(
        Laptop::of("root", &hidden.registry.url()).run("usage"),
        "ui.enabled",
    );
    let options = Options::default().env("REGISTRY_STORAGE_DELETE_ENABLED", "false");
    let keeping = guarded_with(&["root"], options.yaml(RULES));
    let root = Laptop::of("root", &keeping.registry.url());
    for words in [
        "gc -m",
        "retention run",
        "mirror evict a",
        "replication confirm a",
    ] {
        assert_fails(root.run(words), "storage.delete.enabled");
    }
}

#[test]
fn local_commands_and_files_are_refused_by_the_client_and_by_the_server() {
    let guarded = guarded(&["root"], "");
    let root = Laptop::of("root", &guarded.registry.url());
    for (words, reason) in [
        ("check", "work with --server"),
        ("cluster status", "work with --server"),
        ("tag-referrers", "work with --server"),
        ("htpasswd -nb ann secret", "work with --server"),
        ("usage --config other.yml", "remove --config"),
        ("usage other.yml", "remove --config"),
    ] {
        assert_fails(root.run(words), reason);
        let call = guarded.registry.client().call("POST", "/ui/-/command");
        let call = call.header("Authorization", &format!("Basic {}", basic("root")));
        let form = format!("word={}", words.replace(' ', "&word="));
        let text = call
            .header("Roadstead-Command", "1")
            .body(form)
            .send()
            .text();
        assert!(
            text.contains(reason) && text.ends_with("{\"exit\":2}\n"),
            "{text}"
        );
    }
}

#[test]
fn a_login_goes_only_to_its_own_host_and_follows_no_redirect() {
    let target = MockServer::start(|_request| Response::new(200));
    let location = target.url();
    let moved = MockServer::start(move |_request| Response::new(307).header("Location", &location));
    assert_fails(
        Laptop::of("root", &moved.url()).run("usage"),
        "follows no redirect",
    );
    let logins = json!({"auths": {host(&moved.url()): {"auth": basic("root")}}});
    assert_fails(
        Laptop::with(&target.url(), &logins).run("usage"),
        "no login for",
    );
    assert_eq!(target.connections(), 0);
}

#[test]
fn a_long_command_is_refused_before_it_is_parsed_and_logged() {
    let guarded = with_an_image();
    let url = &guarded.registry.url();
    let listing = |items| {
        format!(
            "token create x --expires=1d --repositories={}a",
            "a,".repeat(items)
        )
    };

    assert_fails(Laptop::of("bob", url).run(&listing(5000)), "larger than");
    assert_fails(Laptop::of("root", url).run(&listing(50_000)), "split it");
    let images = " team/app:v1".repeat(2000);
    let root = Laptop::of("root", url);
    root.run(&format!("retention mark{images}")).ok();

    let longest = guarded.registry.log().lines().map(str::len).max();
    assert!(longest < Some(4000), "{longest:?}");
}

#[test]
fn an_exported_server_beside_an_exported_configuration_is_refused() {
    let guarded = with_an_image();
    let other = Registry::roadstead(Options::default());
    let url = &guarded.registry.url();
    let laptop = Laptop::of("root", url);
    let status = || {
        let run = command()
            .arg("status")
            .env("DOCKER_CONFIG", laptop.docker.path());
        run.env("ROADSTEAD_SERVER", url)
            .env("REGISTRY_CONFIGURATION_PATH", other.config())
    };
    assert_fails(status(), "ROADSTEAD_SERVER and REGISTRY_CONFIGURATION_PATH");

    // An option is a choice, and the answer names the registry's file.
    let remote = status().args(["--json", "--server", url]).ok().json();
    assert_eq!(remote["configuration"], json!(guarded.registry.config()));
    assert_eq!(remote["login"], "htpasswd");
    let local = status().arg("--json").arg(other.config()).ok().json();
    assert_eq!(local["configuration"], json!(other.config()));
    assert!(other.log().contains(&format!(
        "using the configuration {}",
        other.config().display()
    )));
}
