//! Access tokens as passwords: created, listed and revoked on the command line.

use std::path::Path;
use std::time::Duration;

use roadstead_tests::image::layout;
use roadstead_tests::registry::built;
use roadstead_tests::tools::{curl, skopeo_fails};
use roadstead_tests::{Docker, Image, Registry, Run, scratch, wait_until};

use super::{Guarded, copy, guarded};

const DEADLINE: Duration = Duration::from_mins(1);

/// Ann may push to `team/**`, and every client may pull `public/**`.
const RULES: &str = "
access:
  rules:
    - {repositories: ['team/**'], users: [ann], actions: [pull, push, delete]}
    - {repositories: ['public/**'], anonymous: true, actions: [pull]}
";

/// `roadstead token` with the configuration of a registry.
pub(crate) fn token(config: &Path, args: &[&str]) -> Run {
    let run = Run::new(built("roadstead")).arg("token").args(args);
    run.arg("--config").arg(config)
}

pub(super) fn created(registry: &Registry, args: &[&str]) -> String {
    let args = [&["create"], args, &["--expires", "1h"]].concat();
    token(&registry.config(), &args).ok().text()
}

/// The status of a request with this password.
pub(crate) fn status(url: &str, secret: &str, method: &str, path: &str) -> u16 {
    let login = format!("anyone:{secret}");
    let url = format!("{url}{path}");
    curl(&["-u", &login, "-X", method, &url]).answer.status
}

fn tags(guarded: &Guarded, secret: &str, name: &str) -> u16 {
    let path = format!("/v2/{name}/tags/list");
    status(&guarded.registry.url(), secret, "GET", &path)
}

#[test]
fn a_token_is_limited_by_its_scope_and_its_owner_until_it_is_revoked() {
    let guarded = guarded(&["ann"], RULES);
    let registry = &guarded.registry;
    let narrow = [
        "laptop",
        "--owner",
        "ann",
        "--repositories",
        "team/a,other",
        "--actions",
        "pull",
    ];
    let laptop = created(registry, &narrow);
    let statuses =
        ["team/a", "team/b", "other", "public/x"].map(|name| tags(&guarded, &laptop, name));
    assert_eq!(statuses, [404, 403, 403, 404]);
    let robot = ["ci", "--repositories", "other/**", "--actions", "pull,push"];
    let robot = created(registry, &robot);
    assert_eq!(
        ["other/x", "team/a"].map(|name| tags(&guarded, &robot, name)),
        [404, 403]
    );

    let config = registry.config();
    wait_until("the use of both tokens is recorded", DEADLINE, || {
        let listed = token(&config, &["list", "--json"]).ok().json();
        let listed = listed.as_array().expect("a list");
        listed.len() == 2 && listed.iter().all(|token| token["last_used"].is_string())
    });
    let listed = token(&config, &["list"]).ok().text();
    assert!(
        listed.contains("laptop") && listed.contains("team/a other"),
        "{listed}"
    );
    for secret in [&laptop, &robot] {
        assert!(!listed.contains(secret.as_str()) && !registry.log().contains(secret.as_str()));
    }

    token(&config, &["revoke", "laptop"]).ok();
    wait_until("the revoked token is refused", DEADLINE, || {
        tags(&guarded, &laptop, "team/a") == 401
    });
    assert_eq!(tags(&guarded, &robot, "other/x"), 404);
    for audit in [
        "audit=token-created",
        "audit=token-revoked",
        "audit=login-refused",
    ] {
        wait_until(audit, DEADLINE, || registry.log().contains(audit));
    }
}

#[test]
fn tokens_can_be_created_while_the_registry_is_stopped() {
    let mut guarded = guarded(&["ann"], RULES);
    let config = guarded.registry.config();
    guarded.registry.stop();
    let create = [
        "create",
        "ci",
        "--repositories",
        "**",
        "--actions",
        "pull",
        "--expires",
        "never",
    ];
    let secret = token(&config, &create).ok().text();
    guarded.registry.restart();
    assert_eq!(tags(&guarded, &secret, "team/a"), 404);

    // Only root can use the stopped registry of another user.
    roadstead_tests::tools::require_root();
    guarded.registry.stop();
    let lock = guarded.registry.root().join("roadstead/lock");
    std::os::unix::fs::chown(lock, Some(4321), None).expect("another owner");
    let renewed = token(&config, &["renew", "ci", "--expires", "1h"]).ok();
    let said = &renewed.stderr;
    let is_clear = said.contains("another user") && !said.contains("quorum");
    assert!(is_clear, "{said}");
    guarded.registry.restart();
    assert_eq!(tags(&guarded, &renewed.text(), "team/a"), 404);
}

#[test]
fn invalid_requests_for_tokens_name_the_remedy() {
    let guarded = guarded(&["ann"], RULES);
    let config = guarded.registry.config();
    for (args, expected) in [
        (
            &["create", "ci", "--expires", "1d"][..],
            "repositories and actions",
        ),
        (
            &["create", "ci", "--expires", "soon"],
            "such as 90d, or never",
        ),
        (
            &["create", "ci", "--owner", "eve", "--expires", "1d"],
            "has no user \"eve\"",
        ),
        (
            &["create", "a b", "--owner", "ann", "--expires", "1d"],
            "the name \"a b\" is invalid",
        ),
        (&["revoke", "ci"], "no valid token \"ci\""),
    ] {
        let output = token(&config, args).fails().printed();
        assert!(output.contains(expected), "{output}");
    }
}

#[test]
fn clients_log_in_with_a_token_beside_anonymous_pulls() {
    let guarded = guarded(&["ann"], RULES);
    let registry = &guarded.registry;
    let secret = created(registry, &["laptop", "--owner", "ann"]);
    let image = Image::new(7).build();
    let (from, docker) = (scratch(), Docker::start());
    layout::write(from.path(), "v1", &image);
    let source = format!("oci:{}:v1", from.path().display());
    let target = format!("docker://{}", registry.image("team/a:v1"));
    let credentials = format!("--dest-creds=ann:{secret}");
    copy(&source, &target, &[&credentials]);
    let elsewhere = format!("docker://{}", registry.image("other:v1"));
    let flags = ["copy", "--src-tls-verify=false", "--dest-tls-verify=false"];
    skopeo_fails(&[&flags[..], &[&credentials, &source, &elsewhere]].concat());

    let (host, name) = (registry.addr().to_string(), registry.image("team/a:v1"));
    docker.fails(&["pull", &name]);
    docker.run(&["login", "-u", "ann", "-p", &secret, &host]);
    docker.run(&["pull", &name]);
    let pushed = registry.image("team/b:v1");
    docker.run(&["tag", &name, &pushed]);
    docker.run(&["push", &pushed]);

    let audited = |line: &&str| line.contains("audit=push") && line.contains("repository=team/b");
    wait_until("the push is logged", DEADLINE, || {
        registry.log().lines().any(|line| audited(&line))
    });
    let log = registry.log();
    let line = log.lines().find(audited).expect("a line in the audit log");
    for field in [
        "auth.user.name=ann",
        "auth.token.name=laptop",
        "http.request.remoteaddr=",
    ] {
        assert!(line.contains(field), "{line}");
    }
    let is_denial = |line: &&str| line.contains("http.response.status=403");
    let denial = log.lines().find(is_denial).expect("a denied request");
    for field in ["auth.user.name=ann", "auth.token.name=laptop"] {
        assert!(denial.contains(field), "{denial}");
    }
    assert!(!log.contains(&secret));
}
