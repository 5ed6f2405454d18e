//! The login at an OIDC provider.

use std::path::Path;

use roadstead_tests::oidc::CLIENT_SECRET;
use roadstead_tests::{Answer, Client, OidcProvider, Options, Registry, scratch, wait_until};

use super::tokens::pull_and_push;
use super::{Visitor, assert_in_order};
use crate::auth::access_tokens::status;
use crate::cluster::nodes::{Cluster, DEADLINE};

/// The settings of a registry without passwords.
pub(super) fn yaml(provider: &OidcProvider, home: &Path) -> String {
    let users = home.join("htpasswd");
    std::fs::write(&users, "").expect("a file");
    format!(
        "{}auth: {{htpasswd: {{realm: r, path: '{}'}}}}
access:
  rules:
    - {{groups: ['oidc:operators'], repositories: ['**'], actions: ['*']}}
    - {{groups: ['oidc:shop'], repositories: ['shop/**'], actions: [pull, push]}}
    - {{users: ['oidc:bob@example.com'], repositories: ['docs/**'], actions: [pull]}}
    - {{users: ['*'], repositories: ['local/**'], actions: [pull]}}
",
        provider.yaml(),
        users.display()
    )
}

/// A visitor on the way back from the provider, and the path that they are sent to.
#[track_caller]
fn returning(provider: &OidcProvider, client: Client, user: &str) -> (Visitor, String) {
    let mut visitor = Visitor::anonymous(client);
    let begun = visitor.get("/ui/-/oidc?then=/-/tokens").expect_status(303);
    visitor.keep_cookie(&begun);
    let url = provider.log_in(begun.location(), user);
    let (_, path) = url.split_once("/ui/").expect("the registry's page");
    (visitor, format!("/ui/{path}"))
}

/// Begins a login at one registry, and ends it at the other.
#[track_caller]
fn log_in(provider: &OidcProvider, [first, second]: [Client; 2], user: &str) -> Visitor {
    let (mut visitor, path) = returning(provider, first, user);
    visitor.client = second;
    let answer = visitor.get(&path).expect_status(303);
    assert_eq!(answer.location(), "/ui/-/tokens");
    visitor.keep_cookie(&answer);
    visitor
}

#[track_caller]
pub(super) fn assert_refused(answer: Answer, status: u16, reason: &str) {
    let answer = answer.expect_status(status);
    assert_eq!(answer.header("set-cookie"), None);
    assert_in_order(&answer, &["role=\"alert\"", reason]);
}

#[test]
fn groups_give_rights_to_a_login_and_its_tokens_at_every_node() {
    let (provider, home) = (OidcProvider::start(), scratch());
    let mut cluster = Cluster::start(0);
    let keys = format!(
        "http:\n  addr: 127.0.0.1:0\n{}",
        yaml(&provider, home.path())
    );
    for _ in 0..2 {
        cluster.add_with(&keys, None);
    }
    let urls = [0, 1].map(|n| cluster.node(n).url());
    let clients = || [0, 1].map(|n| cluster.node(n).client());
    provider.register(&urls[0], CLIENT_SECRET);
    provider.set_user("ann", &["operators"]);
    provider.set_user("bob", &["shop", "choir"]);
    log_in(&provider, clients(), "ann")
        .get("/ui/-/status")
        .expect_status(200);
    let mut bob = log_in(&provider, clients(), "bob");
    bob.client = cluster.node(0).client();
    assert_in_order(&bob.get("/ui/"), &[">oidc:bob@example.com</span>"]);
    bob.get("/ui/-/status").expect_status(404);

    for days in ["", "31"] {
        assert_refused(bob.ask_for_token(&[("days", days)]), 400, "1 to 30 days");
    }
    let secret = bob.create_token(&[]);
    provider.set_user("bob", &["shop"]);
    log_in(&provider, clients(), "bob");
    for url in &urls {
        let statuses =
            ["shop/a", "docs/a", "local/a"].map(|name| pull_and_push(url, &secret, name));
        assert_eq!(statuses, [[404, 202], [404, 403], [403, 403]]);
    }

    assert!(bob.is_logged_in(), "no rule names the lost group");
    provider.set_user("bob", &[]);
    let later = log_in(&provider, clients(), "bob").create_token(&[]);
    assert!(!bob.is_logged_in(), "a session with a lost group works");
    for url in &urls {
        assert_eq!(pull_and_push(url, &later, "shop/a"), [403, 403]);
        wait_until("the token with the lost group is refused", DEADLINE, || {
            status(url, &secret, "GET", "/v2/") == 401
        });
    }
}

#[test]
fn tokens_outlast_a_restart_and_end_with_the_providers_settings() {
    let (provider, home) = (OidcProvider::with_claims_in_tokens(), scratch());
    let (yaml, root) = (yaml(&provider, home.path()), home.path().join("images"));
    let start = |yaml: &str| Registry::roadstead(Options::default().root(&root).yaml(yaml));
    let mut registry = start(&yaml);
    provider.register(&registry.url(), CLIENT_SECRET);
    provider.set_user("bob", &["shop"]);
    let secret = log_in(&provider, [registry.client(), registry.client()], "bob").create_token(&[]);
    let without = yaml.replace(&provider.yaml(), "");
    drop(provider);
    for (yaml, expected) in [(yaml, 404), (without, 401)] {
        registry.stop();
        registry = start(&yaml);
        assert_eq!(
            status(&registry.url(), &secret, "GET", "/v2/shop/a/tags/list"),
            expected
        );
    }
}

#[test]
fn a_failed_login_opens_no_session_and_logs_no_secret() {
    let (provider, home) = (OidcProvider::start(), scratch());
    let options = Options::default()
        .env("REGISTRY_LOG_LEVEL", "debug")
        .env("REGISTRY_LOG_ACCESSLOG_DISABLED", "false");
    let mut registry = Registry::roadstead(options.yaml(&yaml(&provider, home.path())));
    provider.register(&registry.url(), CLIENT_SECRET);
    provider.set_user("bob", &["shop"]);
    provider.set_user("eve", &["choir"]);
    let back = |user| returning(&provider, registry.client(), user);
    for (user, reason) in [("", "access_denied"), ("eve", "rule names oidc:eve")] {
        let (visitor, path) = back(user);
        assert_refused(visitor.get(&path), 403, reason);
    }

    let code_in = |path: &str| {
        let code = path
            .split(['?', '&'])
            .find_map(|pair| pair.strip_prefix("code="));
        code.expect("a code").to_owned()
    };
    let ((bob, path), (other, others)) = (back("bob"), back("bob"));
    assert_refused(registry.client().get(&path), 403, "no such login");
    assert_refused(other.get(&path), 403, "no such login");
    for issuer in ["&iss=x", "&none="] {
        assert_refused(
            bob.get(&path.replace("&iss=", issuer)),
            403,
            "ui.oidc.issuer",
        );
    }
    // PKCE binds a code to the browser that asked for it.
    let swapped = path.replace(&code_in(&path), &code_in(&others));
    assert_refused(bob.get(&swapped), 403, "invalid_grant");
    bob.get(&path).expect_status(303);
    assert_refused(bob.get(&path), 403, "invalid_grant");

    provider.register(&registry.url(), "another secret");
    let (visitor, last) = back("bob");
    assert_refused(visitor.get(&last), 424, "does not work");
    drop(provider);
    assert_refused(visitor.get(&last), 424, "does not work");

    registry.stop();
    let log = registry.log();
    assert!(log.contains("(invalid_client); check"), "{log}");
    for secret in ["hush-of-the-client", &code_in(&path), &bob.cookie] {
        assert!(!log.contains(secret), "{secret}: {log}");
    }
}
