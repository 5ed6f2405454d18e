//! Without access rules, users can do nothing that outlasts their removal.

use roadstead_tests::registry::command;
use serde_json::Value;

use super::{Laptop, assert_fails, push_twice};
use crate::auth::access_tokens::{created, status, token};
use crate::auth::{Guarded, guarded, password};
use crate::web::Visitor;

const TOKENS: &str = "/ui/-/tokens";
const NEEDS_RULE: &str = "without access rules no user is one";

fn listed(guarded: &Guarded) -> Vec<Value> {
    let list = token(&guarded.registry.config(), &["list", "--json"]);
    list.ok().json().as_array().expect("a list").clone()
}

fn id_of(guarded: &Guarded, name: &str) -> String {
    let all = listed(guarded);
    let found = all.iter().find(|token| token["name"] == name);
    found.expect(name)["id"].as_str().expect("an id").to_owned()
}

fn visitor(guarded: &Guarded, user: &str) -> Visitor {
    Visitor::log_in(guarded.registry.client(), user, &password(user))
}

#[test]
fn each_token_that_a_user_creates_ends_with_the_user() {
    let guarded = guarded(&["ann", "bob"], "");
    let url = guarded.registry.url();
    let bob = Laptop::of("bob", &url);

    let admin = "token create adm --actions admin --expires never";
    assert_fails(bob.run(admin), NEEDS_RULE);
    assert_fails(bob.run(&format!("{admin} --owner bob")), NEEDS_RULE);

    let create = "token create ci --repositories ** --actions pull,push --expires never";
    let secret = bob.run(create).ok().text();
    assert_eq!(status(&url, &secret, "POST", "/v2/a/blobs/uploads/"), 202);

    let users = guarded.home.path().join("htpasswd");
    let delete = command().args(["htpasswd", "-D"]);
    delete.arg(users).arg("bob").ok();
    assert_eq!(status(&url, &secret, "GET", "/v2/"), 401);
}

#[test]
fn a_personal_token_creates_no_token_even_with_the_action_admin() {
    let guarded = guarded(&["bob"], "");
    let registry = &guarded.registry;
    let secret = created(registry, &["adm", "--owner=bob", "--actions=admin"]);
    let bob = Laptop::of("bob", &registry.url());
    let by_token = |words: &str| bob.run(words).env("ROADSTEAD_TOKEN", &secret);

    for words in [
        "token create ci --repositories ** --actions pull --expires never",
        "token renew adm --expires never",
        "gc --now",
    ] {
        assert_fails(by_token(words), "denied");
    }
    assert_fails(bob.run("token renew adm --expires never"), NEEDS_RULE);
    by_token("usage").ok();

    let (page, id) = (visitor(&guarded, "bob"), id_of(&guarded, "adm"));
    let renewal = [("renew", id.as_str()), ("sure", "yes")];
    page.submit(&page.get(TOKENS), TOKENS, &renewal)
        .expect_status(400);
    assert_eq!(listed(&guarded).len(), 1);
}

#[test]
fn a_user_neither_sees_nor_changes_the_tokens_of_others() {
    let guarded = guarded(&["ann", "bob"], "");
    let registry = &guarded.registry;
    created(registry, &["of-ann", "--owner=ann"]);
    created(
        registry,
        &["of-robot", "--repositories=a", "--actions=pull"],
    );
    let before = listed(&guarded);
    let (laptop, page) = (Laptop::of("bob", &registry.url()), visitor(&guarded, "bob"));

    for name in ["of-ann", "of-robot"] {
        assert!(!laptop.run("token list").ok().text().contains(name));
        assert!(!page.get(TOKENS).text().contains(name));

        let id = id_of(&guarded, name);
        assert_fails(laptop.run(&format!("token revoke {id}")), "there is no");
        let renew = format!("token renew {id} --expires 1h");
        assert_fails(laptop.run(&renew), "there is no");
        for action in ["revoke", "renew"] {
            let fields = [(action, id.as_str()), ("sure", "yes")];
            page.submit(&page.get(TOKENS), TOKENS, &fields)
                .expect_status(400);
        }
    }

    for words in [
        "token list --owner ann",
        "token revoke of-ann --owner ann",
        "token logout ann",
        "token reviewed",
    ] {
        assert_fails(laptop.run(words), NEEDS_RULE);
    }
    for field in [("robot", "yes"), ("action", "admin")] {
        let usual = [("name", "new"), ("repositories", "**"), ("action", "pull")];
        let fields = [&usual[..], &[field]].concat();
        page.submit(&page.get(TOKENS), TOKENS, &fields)
            .expect_status(400);
    }
    assert_eq!(listed(&guarded), before);
}

#[test]
fn a_user_removes_nothing_for_good_but_a_robot_from_the_server_does() {
    let guarded = guarded(&["root"], "");
    let url = guarded.registry.url();
    push_twice(&url, "app:v1");
    let root = Laptop::of("root", &url);

    for words in ["history forget app", "gc --now -m", "mirror adopt --all"] {
        assert_fails(root.run(words), NEEDS_RULE);
    }

    let page = visitor(&guarded, "root");
    let usage = page.get("/ui/-/usage").expect_status(200);
    assert!(!usage.text().contains("Free space now</button>"));
    page.submit(&page.get(TOKENS), "/ui/-/usage", &[("untagged", "yes")])
        .expect_status(403);

    for words in ["usage", "gc --dry-run", "restore app:v1"] {
        root.run(words).ok();
    }

    let robot = created(&guarded.registry, &["cleaner", "--actions=admin"]);
    let forget = root.run("history forget app");
    forget.env("ROADSTEAD_TOKEN", robot).ok();
}

#[test]
fn the_list_of_tokens_names_their_creators() {
    let guarded = guarded(&["bob"], "");
    let bob = Laptop::of("bob", &guarded.registry.url());
    bob.run("token create laptop --expires 1h").ok();

    let list = token(&guarded.registry.config(), &["list"]).ok().text();
    let lines: Vec<&str> = list.lines().map(str::trim_end).collect();
    assert!(lines[0].ends_with("CREATED BY"), "{list}");
    assert!(lines[1].ends_with(" bob"), "{list}");
}
