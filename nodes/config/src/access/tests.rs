//! `access`, key by key.

use super::{AccessAction, AccessSettings};
use crate::Config;

const HTPASSWD: &str = "auth: {htpasswd: {realm: r, path: /p}}\nhttp: {host: https://a.example}";

fn load(access: &str) -> Result<(Option<AccessSettings>, Vec<String>), Vec<String>> {
    with(HTPASSWD, access)
}

fn with(auth: &str, access: &str) -> Result<(Option<AccessSettings>, Vec<String>), Vec<String>> {
    let text = format!("version: 0.1\nstorage: inmemory\n{auth}\naccess: {access}\n");
    match Config::load(&text, []) {
        Ok(loaded) => {
            let warnings = loaded.warnings.iter().map(ToString::to_string);
            Ok((loaded.config.access, warnings.collect()))
        }
        Err(refused) => Err(refused.mistakes.iter().map(ToString::to_string).collect()),
    }
}

fn mistakes(access: &str) -> Vec<String> {
    load(access).unwrap_err()
}

fn rule(rule: &str) -> Result<(Option<AccessSettings>, Vec<String>), Vec<String>> {
    load(&format!(
        "{{groups: {{builders: [ada]}}, rules: [{{{rule}}}]}}"
    ))
}

#[test]
fn an_access_section_without_rules_is_a_mistake() {
    let blank =
        ["access (line 5): is empty, so every user could do everything; write rules, or remove it"];
    assert_eq!(mistakes(""), blank);
    assert_eq!(mistakes("~"), blank);

    let expected =
        ["access.rules (line 5): is missing; without rules every request would be denied"];
    for empty in ["{}", "{rules: []}", "{rules: ~}", "{groups: {a: [b]}}"] {
        assert_eq!(mistakes(empty), expected, "{empty}");
    }
}

#[test]
fn a_star_means_every_action_but_admin() {
    let actions = |actions: &str| {
        let text = format!("repositories: [a], users: [u], actions: [{actions}]");
        rule(&text).unwrap().0.unwrap().rules.remove(0).actions
    };
    use AccessAction::{Catalog, Delete, Pull, Push};
    assert_eq!(actions("'*'"), [Pull, Push, Delete, Catalog]);
    assert_eq!(actions("push, pull, push"), [Pull, Push]);
    let reported = rule("repositories: [a], users: [u], actions: [psh]").unwrap_err();
    let expected = "access.rules[0].actions[0] (line 5): \"psh\" is not one of pull, push, delete, catalog, *, audit, admin; \
                    did you mean push?";
    assert_eq!(reported, [expected]);
}

#[test]
fn a_rule_needs_users_actions_and_repositories() {
    let without_users =
        "access.rules[0] (line 5): applies to no user; write users, groups, or anonymous: true";
    assert_eq!(
        rule("repositories: [a], actions: [pull]").unwrap_err(),
        [without_users]
    );
    assert_eq!(
        rule("repositories: [a], users: [], actions: [pull]").unwrap_err(),
        [without_users]
    );
    let reported = rule("repositories: [a], anonymous: no, actions: [pull]").unwrap_err();
    assert!(
        reported[0]
            .starts_with("access.rules[0].anonymous (line 5): is false, and the rule has neither"),
        "{reported:?}"
    );
    let reported = rule("repositories: [a], users: [u]").unwrap_err();
    assert!(
        reported[0].starts_with("access.rules[0].actions (line 5): is missing"),
        "{reported:?}"
    );
    let reported = rule("users: [u], actions: [pull, catalog]").unwrap_err();
    assert!(
        reported[0].starts_with("access.rules[0].repositories (line 5): is missing"),
        "{reported:?}"
    );
    assert!(rule("users: [u], actions: [catalog]").is_ok());
    for empty in ["~", "''", "[]"] {
        let reported = rule(&format!(
            "repositories: {empty}, users: [u], actions: [catalog]"
        ));
        assert!(reported.unwrap_err()[0].contains("is empty"), "{empty}");
    }
}

#[test]
fn an_unknown_group_is_a_mistake_with_a_suggestion() {
    let reported = rule("repositories: [a], groups: [bilders], actions: [pull]").unwrap_err();
    let expected = "access.rules[0].groups[0] (line 5): \"bilders\" is not a group in access.groups; \
                    did you mean builders?";
    assert_eq!(reported, [expected]);
}

#[test]
fn a_group_may_have_a_dot_in_its_name() {
    let rules = "rules: [{repositories: [a], groups: [team.eu], actions: [pull]}]";
    let access = load(&format!("{{groups: {{team.eu: [ada]}}, {rules}}}"));
    let access = access.unwrap().0.unwrap();
    assert_eq!(access.groups["team.eu"], ["ada"]);
    assert_eq!(access.rules[0].groups, ["team.eu"]);
    let reported = mistakes(&format!(
        "{{groups: {{'': [ada], team.eu: [ada]}}, {rules}}}"
    ));
    assert_eq!(reported, ["access.groups. (line 5): a group needs a name"]);
}

#[test]
fn an_empty_text_is_a_mistake() {
    for wrong in [
        "repositories: [''], users: [u], actions: [pull]",
        "repositories: [a], users: [u, ~], actions: [pull]",
        "repositories: [a], users: [u], actions: [pull, '']",
    ] {
        assert!(
            rule(wrong).unwrap_err()[0].ends_with("has an empty item"),
            "{wrong}"
        );
    }
    let reported = mistakes("{groups: {a: ['']}, rules: [{users: [u], actions: [catalog]}]}");
    assert_eq!(reported, ["access.groups.a (line 5): has an empty item"]);
}

#[test]
fn a_user_name_has_no_colon() {
    let reported = rule("repositories: [a], users: ['a:b'], actions: [pull]").unwrap_err();
    assert!(
        reported[0].contains("\"a:b\" is not a user's name"),
        "{reported:?}"
    );
}

#[test]
fn anonymous_pushes_cause_a_warning() {
    let warnings = |actions: &str| {
        let text = format!("repositories: [a], anonymous: true, actions: [{actions}]");
        rule(&text).unwrap().1
    };
    assert_eq!(warnings("pull, catalog"), Vec::<String>::new());
    let expected = "access.rules[0] (line 5): allows requests without a password to write";
    assert_eq!(warnings("push"), [expected]);
    assert_eq!(warnings("'*'"), [expected]);
}

#[test]
fn rules_need_htpasswd() {
    let rules = "{rules: [{users: [u], actions: [catalog]}]}";
    let expected = "access (line 4): needs auth.htpasswd, which identifies users";
    assert_eq!(with("auth: none", rules).unwrap_err(), [expected]);
    assert_eq!(
        with("auth: {silly: {realm: r, service: s}}", rules).unwrap_err(),
        [expected]
    );
    let token = "auth: {token: {realm: r, service: s, issuer: i, jwks: /k}}";
    let expected =
        "access (line 4): a token carries its own rights; remove access, or use auth.htpasswd";
    assert_eq!(with(token, rules).unwrap_err(), [expected]);
    let reported = with("auth: {htpasswd: {realm: r}}", rules).unwrap_err();
    assert_eq!(reported.len(), 1, "{reported:?}");
}

#[test]
fn a_star_within_a_name_is_a_letter_with_a_warning() {
    let names = "users: ['*', 'oidc:*', 'ci-*', '[*]', 'oidc:a[*]'], groups: ['oidc:*Staff']";
    let (access, warnings) = rule(&format!("{names}, actions: [catalog]")).unwrap();
    let read = &access.unwrap().rules[0];
    assert_eq!(read.users, ["*", "oidc:*", "ci-*", "[*]", "oidc:a*"]);
    assert_eq!(read.groups, ["oidc:*Staff"]);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    for name in ["\"ci-*\" means only", "\"oidc:*Staff\" means only"] {
        assert!(warnings.concat().contains(name), "{warnings:?}");
    }
    let members = "{groups: {a: ['*a']}, rules: [{groups: [a], actions: [catalog]}]}";
    let (access, warnings) = load(members).unwrap();
    assert_eq!(access.unwrap().groups["a"], ["*a"]);
    assert_eq!(warnings.len(), 1, "{warnings:?}");
}

#[test]
fn a_pattern_for_users_or_groups_of_the_provider_is_refused() {
    for names in [
        "users: ['oidc:*@example.com']",
        "users: ['oidc:ci-*']",
        "users: ['oidc:[*]']",
        "groups: ['oidc:*']",
        "groups: ['oidc:/org/*']",
    ] {
        let refused = rule(&format!("{names}, actions: [catalog]")).unwrap_err();
        assert!(refused.concat().contains("has a star"), "{names}");
    }
}

#[test]
fn an_empty_value_that_would_widen_an_identity_rule_is_a_mistake() {
    let identity = |more: &str| {
        let rest = "issuer: 'https://a.example', audience: a, repositories: [a], actions: [pull]";
        format!("{{identities: [{{{rest}, {more}}}]}}")
    };
    for empty in ["", "~", "''", "[]", "{}"] {
        for (more, key) in [
            (
                format!("claims: {{repository: {empty}, ref: a}}"),
                "claims.repository",
            ),
            (format!("jwks: {empty}, claims: {{ref: a}}"), "jwks"),
            (
                format!("discovery: {empty}, claims: {{ref: a}}"),
                "discovery",
            ),
        ] {
            let reported = mistakes(&identity(&more));
            let key = format!("access.identities[0].{key} ");
            assert!(reported[0].starts_with(&key), "{more}: {reported:?}");
        }
    }
    let access = identity("claims: {repository: a, ref: a}");
    let text = format!("version: 0.1\nstorage: inmemory\n{HTPASSWD}\naccess: {access}\n");
    assert!(Config::load(&text, []).is_ok());
    let variable = "REGISTRY_ACCESS_IDENTITIES_0_CLAIMS_REF".to_owned();
    let refused = Config::load(&text, [(variable, String::new())]).unwrap_err();
    assert!(refused.to_string().contains("is empty"), "{refused}");
}
