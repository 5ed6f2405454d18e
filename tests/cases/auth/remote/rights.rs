//! Rights decide about a remote command, whatever the kind of login.

use roadstead_tests::registry::command;
use roadstead_tests::{Image, Options, Registry, Run, wait_until};
use rustix::process::Signal;

use super::{Laptop, RULES, assert_denied, assert_fails, has_line, push};
use crate::auth::access_tokens::{created, status};
use crate::auth::{Guarded, guarded};
use crate::cluster::nodes::DEADLINE;
use crate::web::session_cookie;

fn with_token(guarded: &Guarded, token: &str, words: &str) -> Run {
    let run = command().env("ROADSTEAD_TOKEN", token);
    run.args(["--server", &guarded.registry.url()])
        .args(words.split(' '))
}

#[test]
fn a_pipeline_works_on_its_own_repositories_with_its_token() {
    let upstream = Registry::roadstead(Options::default());
    for name in ["base", "secret"] {
        upstream.repository(name).push("v1", &Image::new(3).build());
    }
    let url = upstream.url();
    let yaml = format!(
        "{RULES}
retention: {{rules: [{{repositories: ['team/**'], tags: ['*'], keep: {{newest: 5}}}}]}}
mirrors: {{hub.example: {{remoteurl: '{url}'}}}}
replication: {{site: here, peers: {{there: {{remoteurl: '{url}', pull: [{{repositories: [base, secret]}}]}}}}}}"
    );
    let guarded = guarded(&["root", "ann", "bob"], &yaml);
    push(&guarded.registry.url(), "team/app:v1", 1);
    let scope = "--repositories=team/app,base,hub.example/base";
    let token = created(&guarded.registry, &["deploy", scope, "--actions=pull"]);

    for words in [
        "retention mark team/app:v1",
        "mirror prefetch hub.example/base:v1",
        "mirror list hub.example/base",
        "replication wait base:v1 --timeout 1m",
    ] {
        with_token(&guarded, &token, words).ok();
    }

    for words in [
        "retention mark team/app:v1 team/other:v1",
        "retention restore team/app",
        "mirror prefetch hub.example/base:v1 hub.example/secret:v1",
        "mirror list hub.example/secret",
        "mirror pin hub.example/base:v1",
        "mirror evict hub.example/base:v1",
        "replication wait secret:v1",
        "replication fetch base",
    ] {
        assert_denied(with_token(&guarded, &token, words), "may not");
    }
}

#[test]
fn only_a_token_with_the_action_admin_administers() {
    let guarded = guarded(&["root", "ann", "bob"], RULES);
    let registry = &guarded.registry;
    let robot = created(registry, &["terraform", "--actions=admin"]);
    let of_root = created(registry, &["cli", "--owner=root", "--actions=admin"]);

    for (token, name) in [(&robot, "first"), (&of_root, "second")] {
        with_token(&guarded, token, "status").ok();
        with_token(&guarded, token, "token logout ann").ok();

        let create = format!("token create {name} --repositories=** --actions=* --expires=never");
        let everything = with_token(&guarded, token, &create).ok().text();
        assert_fails(with_token(&guarded, &everything, "status"), "not enough");

        let personal = "token create own --owner=root --expires=1h";
        assert_fails(with_token(&guarded, token, personal), "creates only robots");
    }

    let partial = "token create team --repositories=team/** --actions=admin --expires=1h";
    let of_team = with_token(&guarded, &robot, partial).ok().text();
    assert_denied(with_token(&guarded, &of_team, "status"), "whole registry");

    let ann = Laptop::of("ann", &registry.url());
    assert_fails(
        ann.run("token create up --actions=admin --expires=1h"),
        "denied",
    );
}

#[test]
fn a_token_administers_only_while_its_owner_does() {
    let mut guarded = guarded(&["root", "ann", "bob"], RULES);
    let token = created(
        &guarded.registry,
        &["cli", "--owner=root", "--actions=admin"],
    );
    with_token(&guarded, &token, "token list").ok();

    let file = guarded.registry.config();
    let rules = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, rules.replace("actions: ['*']", "actions: [pull]")).unwrap();
    guarded.registry.process().signal(Signal::HUP);
    wait_until("the rules are reloaded", DEADLINE, || {
        guarded.registry.log().contains("access rules reloaded")
    });

    for words in ["token list", "status"] {
        assert_fails(with_token(&guarded, &token, words), "denied");
    }
}

#[test]
fn a_rule_cannot_name_an_administrator_without_a_login() {
    let guarded = guarded(&["root", "ann", "bob"], &RULES.replace("['*']", "[admin]"));
    Laptop::of("root", &guarded.registry.url())
        .run("status")
        .ok();

    let valid = std::fs::read_to_string(guarded.registry.config()).unwrap();
    let file = guarded.home.path().join("changed.yml");
    std::fs::write(&file, valid.replace("users: [root]", "anonymous: true")).unwrap();
    let printed = command().arg("check").arg(&file).fails().printed();
    assert!(printed.contains("needs a login"), "{printed}");

    std::fs::write(&file, valid.replace("[root]", "['*']")).unwrap();
    let printed = command().arg("check").arg(&file).ok().printed();
    assert!(printed.contains("makes everyone"), "{printed}");
}

#[test]
fn the_log_tells_a_renewed_token_from_its_predecessor() {
    let guarded = guarded(&["root"], RULES);
    let url = guarded.registry.url();
    let root = Laptop::of("root", &url);

    for (words, path, expected) in [
        (
            "token create ci --repositories=a --actions=pull",
            "/v2/a/tags/list",
            404,
        ),
        ("token renew ci", "/v2/denied/tags/list", 403),
    ] {
        let token = root
            .run(&format!("{words} --expires=1h --json"))
            .ok()
            .json();
        assert_eq!(
            status(&url, token["token"].as_str().unwrap(), "GET", path),
            expected
        );

        let id = format!("auth.token.id={}", token["id"].as_str().unwrap());
        wait_until(&id, DEADLINE, || {
            has_line(&guarded.registry.log(), &[path, &id])
        });
    }
}

#[test]
fn a_web_login_with_a_token_is_logged_under_the_tokens_user() {
    let guarded = guarded(&["root"], "");
    let token = created(
        &guarded.registry,
        &["ci", "--repositories=a", "--actions=pull"],
    );

    session_cookie(guarded.registry.client(), "root", &token);

    let words = ["audit=login", "robot:ci", "auth.token.id="];
    wait_until("the login is logged", DEADLINE, || {
        has_line(&guarded.registry.log(), &words)
    });
}
