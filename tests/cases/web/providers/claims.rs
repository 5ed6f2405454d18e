//! Names and groups as providers send them.

use roadstead_tests::oidc::ProviderProfile::{AdFs, Authentik, Entra, Keycloak, Okta};
use roadstead_tests::registry::command;
use serde_json::json;

use super::{AS_BOTH, AS_MEMBER, AS_USER, Site, rules};
use crate::web::oidc::assert_refused;
use crate::web::tokens::TOKENS;
use crate::web::{assert_in_order, between};

const BOB: &str = "oidc:bob@example.com";

#[test]
fn nothing_about_groups_fails_a_login_where_no_rule_names_one() {
    let rules = json!([{"users": [BOB], "repositories": ["docs/**"], "actions": ["pull"]}]);
    let site = Site::with(AdFs, &rules, "userclaim: upn");
    for claims in [
        vec![],
        vec![("groups", json!({"a": 1}))],
        vec![("hasgroups", json!(true))],
    ] {
        site.provider.change(|it| it.claims = claims);
        assert!(site.log_in("bob").is_logged_in());
    }
    assert_eq!(site.provider.user_info_requests(), 0);
}

#[test]
fn a_failing_userinfo_endpoint_gives_no_groups_and_takes_none() {
    let site = Site::with(Okta, &rules(BOB, "oidc:shop"), "scopes: [email, groups]");
    for user in ["ann", "bob"] {
        site.provider.set_groups(user, &["shop"]);
    }
    let earlier = site.log_in("bob");
    let secret = earlier.create_token(&[]);
    site.provider.change(|it| it.user_info_status = Some(503));
    assert_refused(site.attempt("bob"), 424, "does not work");
    site.assert_logged("no email_verified");

    site.provider
        .change(|it| it.claims = vec![("email_verified", json!(true))]);
    for (status, name) in [(503, "a"), (401, "b")] {
        site.provider
            .change(|it| it.user_info_status = Some(status));
        let without = site.log_in("bob").create_token(&[("name", name)]);
        assert_eq!(site.rights(&without), AS_USER);
        assert_refused(site.attempt("ann"), 424, "does not work");
    }
    assert!(earlier.is_logged_in());
    assert_eq!(site.rights(&secret), AS_BOTH);
    site.assert_logged("set ui.oidc.userinfo: false");
    assert!(!site.registry.log().contains("clientsecret"));
}

#[test]
fn withheld_groups_are_named_and_revoke_nothing() {
    let site = Site::documented(Entra);
    let names: Vec<String> = (0..200).map(|n| n.to_string()).collect();
    let mut groups: Vec<&str> = names.iter().map(String::as_str).collect();
    groups[0] = "shop";
    site.provider.set_groups("ann", &groups);
    let ann = site.log_in("ann");
    assert_in_order(&ann.get("/ui/"), &["Logged in as", "(ann@example.com)"]);
    let secret = ann.create_token(&[]);
    groups.push("one more");
    for user in ["ann", "bob"] {
        site.provider.set_groups(user, &groups);
    }
    assert_refused(site.attempt("ann"), 403, "withheld the groups");
    assert!(ann.is_logged_in());
    assert_eq!(site.rights(&secret), AS_MEMBER);
    assert_eq!(site.rights(&site.log_in("bob").create_token(&[])), AS_USER);
    site.assert_logged("has no groups");
}

#[test]
fn groups_may_be_nested() {
    let site = Site::with(
        Keycloak,
        &rules(BOB, "oidc:shop"),
        "groupsclaim: realm_access.roles",
    );
    site.provider.set_groups("ann", &["shop"]);
    assert_eq!(
        site.rights(&site.log_in("ann").create_token(&[])),
        AS_MEMBER
    );
    site.provider
        .change(|it| it.claims = vec![("realm_access.roles", json!(["choir"]))]);
    assert_refused(site.attempt("ann"), 403, "oidc:choir");
}

#[test]
fn an_address_counts_only_if_the_provider_vouches_for_it() {
    let site = Site::with(Entra, &rules(BOB, "oidc:shop"), "");
    assert_refused(site.attempt("bob"), 403, "sent no email_verified");
    site.provider
        .change(|it| it.claims = vec![("xms_edov", json!(false))]);
    assert_refused(site.attempt("bob"), 403, "xms_edov is not true");
    site.provider
        .change(|it| it.claims = vec![("xms_edov", json!(true))]);
    assert!(site.log_in("bob").is_logged_in());
    let site = Site::with(Authentik, &rules(BOB, "oidc:shop"), "");
    assert_refused(site.attempt("bob"), 403, "email_verified is not true");
}

#[test]
fn an_address_is_one_user_whatever_its_capitals() {
    let site = Site::with(Keycloak, &rules("oidc:Kim@example.com", "oidc:/shop"), "");
    // The Kelvin sign.
    assert_refused(site.attempt("\u{212a}im"), 403, "no access rule");
    site.provider.set_groups("KIM", &["shop"]);
    let member = site.log_in("KIM");
    let secret = member.create_token(&[]);
    assert_eq!(site.rights(&secret), AS_BOTH);

    let later = site.log_in("kiM");
    assert!(!member.is_logged_in(), "a session with a lost group works");
    site.wait_until_refused(&secret);
    let secret = later.create_token(&[]);
    let last = site.log_in("kIm");
    let page = last.get(TOKENS);
    let id = between(&page, "name=\"revoke\" value=\"", '"');
    last.submit(&page, TOKENS, &[("revoke", &id), ("sure", "yes")])
        .expect_status(303);
    site.wait_until_refused(&secret);
    let logout = command().args(["token", "logout", "oidc:Kim@example.com", "--config"]);
    logout.arg(site.registry.config()).ok();
    assert!(!later.is_logged_in() && !last.is_logged_in());
}

#[test]
fn token_commands_match_an_owner_as_rules_do() {
    let site = Site::with(Keycloak, &rules("oidc:Kim@example.com", "oidc:/shop"), "");
    let secret = site.log_in("KIM").create_token(&[]);
    let run = |words: &[&str], owner: &str| {
        let run = command().arg("token").args(words);
        run.args(["--owner", owner, "--config"])
            .arg(site.registry.config())
    };
    let list = run(&["list"], "oidc:kim@example.com").ok().text();
    let row = list.lines().find(|row| row.contains("oidc:KIM@"));
    let name = row
        .and_then(|row| row.split_whitespace().nth(1))
        .expect(&list);
    run(&["revoke", name], "oidc:\u{212a}im@example.com").fails();
    run(&["revoke", name], "oidc:kim@example.com").ok();
    site.wait_until_refused(&secret);
}

#[test]
fn other_names_are_exact_and_the_log_says_what_differs() {
    let site = Site::with(
        Authentik,
        &rules(BOB, "oidc:shop"),
        "userclaim: preferred_username",
    );
    let refused = site.attempt("Bob@example.com");
    assert!(!refused.text().contains(BOB), "the page shows a rule");
    assert_refused(refused, 403, "no access rule");
    site.assert_logged(r#"a rule has "oidc:bob@example.com", which differs only"#);
    site.provider.set_groups("ann", &["/shop", "choir"]);
    assert_refused(site.attempt("ann"), 403, "no access rule");
    site.assert_logged(r#"sent the groups: "oidc:/shop", "oidc:choir""#);
    site.assert_logged(r#"a rule has "oidc:shop""#);
}
