//! Single sign-on at mocks of real providers, with the settings of the documentation.

mod browsers;
mod claims;
mod connections;

use roadstead_tests::oidc::{CLIENT_SECRET, MockProvider, ProviderProfile};
use roadstead_tests::{Answer, Client, Options, Registry, scratch, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::oidc::assert_refused;
use super::tokens::pull_and_push;
use super::{Visitor, assert_in_order};
use crate::auth::access_tokens::status;
use crate::cluster::nodes::DEADLINE;

/// The settings in the provider's section of the documentation, with the mock in place of the host.
fn documented(profile: ProviderProfile, provider: &MockProvider) -> String {
    let page = include_str!("../../../docs/single-sign-on.md");
    let heading = format!("\n### {}\n\n```yaml\nissuer: https://", profile.name());
    let (_, rest) = page.split_once(&heading).expect("the provider's section");
    let (block, _) = rest.split_once("\n```").expect("the end of the settings");
    let (_, after_host) = block.split_at(block.find(['/', '\n']).unwrap_or(block.len()));
    format!("issuer: {}{after_host}", provider.url())
}

/// The sections of a registry without passwords. `oidc` has a setting on each line.
fn sections(oidc: &str, rules: &Value, home: &TempDir) -> String {
    let users = home.path().join("htpasswd");
    std::fs::write(&users, "").expect("a file");
    let oidc = oidc.replace('\n', "\n    ");
    format!(
        "auth: {{htpasswd: {{realm: r, path: '{}'}}}}
access: {{rules: {rules}}}
ui:
  oidc:
    clientid: registry
    clientsecret: '{CLIENT_SECRET}'
    {oidc}
",
        users.display()
    )
}

/// The user may pull from `docs/`, and the group may push to `shop/`.
fn rules(user: &str, group: &str) -> Value {
    json!([
        {"users": [user], "repositories": ["docs/**"], "actions": ["pull"]},
        {"groups": [group], "repositories": ["shop/**"], "actions": ["pull", "push"]},
    ])
}

/// A visitor on the way back from the provider, and the path that they are sent to.
#[track_caller]
fn returning(provider: &MockProvider, client: Client, user: &str) -> (Visitor, String) {
    let mut visitor = Visitor::anonymous(client);
    let begun = visitor.get("/ui/-/oidc").expect_status(303);
    visitor.keep_cookie(&begun);
    let url = provider.log_in(begun.location(), user);
    let (_, path) = url.split_once("/ui/").expect("the registry's page");
    (visitor, format!("/ui/{path}"))
}

#[track_caller]
fn log_in(provider: &MockProvider, client: Client, user: &str) -> Visitor {
    let (mut visitor, path) = returning(provider, client, user);
    let answer = visitor.get(&path).expect_status(303);
    visitor.keep_cookie(&answer);
    visitor
}

/// A registry with its provider.
struct Site {
    provider: MockProvider,
    registry: Registry,
    _home: TempDir,
}

impl Site {
    /// With the documented settings, and rules for bob and the group `shop`.
    fn documented(profile: ProviderProfile) -> Self {
        let rules = rules(&profile.user("bob"), &profile.group("shop"));
        Self::start(profile, &rules, |documented| documented)
    }

    /// With the documented issuer, and these settings in place of the others.
    fn with(profile: ProviderProfile, rules: &Value, settings: &str) -> Self {
        Self::start(profile, rules, |documented| {
            format!(
                "{}\n{settings}",
                documented.lines().next().unwrap_or_default()
            )
        })
    }

    fn start(profile: ProviderProfile, rules: &Value, edit: impl FnOnce(String) -> String) -> Self {
        let provider = MockProvider::start(profile);
        let settings = edit(documented(profile, &provider));
        Self::at(provider, &settings, rules, Options::default())
    }

    fn at(provider: MockProvider, settings: &str, rules: &Value, options: Options) -> Self {
        let home = scratch();
        Self {
            registry: Registry::roadstead(options.yaml(&sections(settings, rules, &home))),
            provider,
            _home: home,
        }
    }

    #[track_caller]
    fn log_in(&self, user: &str) -> Visitor {
        log_in(&self.provider, self.registry.client(), user)
    }

    /// The answer to the return from the provider.
    #[track_caller]
    fn attempt(&self, user: &str) -> Answer {
        let (visitor, path) = returning(&self.provider, self.registry.client(), user);
        visitor.get(&path)
    }

    /// The statuses of pulls and pushes in `shop/` and `docs/`.
    fn rights(&self, secret: &str) -> [[u16; 2]; 2] {
        ["shop/a", "docs/a"].map(|name| pull_and_push(&self.registry.url(), secret, name))
    }

    #[track_caller]
    fn wait_until_refused(&self, secret: &str) {
        wait_until("the token is refused", DEADLINE, || {
            status(&self.registry.url(), secret, "GET", "/v2/") == 401
        });
    }

    #[track_caller]
    fn assert_logged(&self, words: &str) {
        wait_until(&format!("the log has {words}"), DEADLINE, || {
            self.registry.log().replace("\\\"", "\"").contains(words)
        });
    }
}

const AS_USER: [[u16; 2]; 2] = [[403, 403], [404, 403]];
const AS_MEMBER: [[u16; 2]; 2] = [[404, 202], [403, 403]];
const AS_BOTH: [[u16; 2]; 2] = [[404, 202], [404, 403]];

fn the_whole_feature_works(profile: ProviderProfile) {
    let site = Site::documented(profile);
    site.provider.set_groups("ann", &["shop", "choir"]);
    site.provider.set_groups("bob", &["shop"]);
    site.provider.set_groups("eve", &["choir"]);
    for stranger in ["eve", "without-groups"] {
        assert_refused(site.attempt(stranger), 403, "no access rule");
    }
    assert_eq!(
        site.rights(&site.log_in("ann").create_token(&[])),
        AS_MEMBER
    );

    let bob = site.log_in("bob");
    assert_in_order(&bob.get("/ui/"), &["Logged in as", &profile.user("bob")]);
    let secret = bob.create_token(&[]);
    assert_eq!(site.rights(&secret), AS_BOTH);

    site.provider.set_groups("bob", &[]);
    let later = site.log_in("bob");
    assert!(!bob.is_logged_in(), "a session with a lost group works");
    site.wait_until_refused(&secret);
    let secret = later.create_token(&[("name", "later")]);
    later.log_out();
    assert!(!later.is_logged_in(), "a copy of the cookie works");
    assert_eq!(site.rights(&secret), AS_USER);
    let log = site.registry.log();
    for unwanted in ["ignoring a key", "has no groups", "hush-of-the-client"] {
        assert!(!log.contains(unwanted), "{log}");
    }
}

#[test]
fn keycloak_works_as_documented() {
    the_whole_feature_works(ProviderProfile::Keycloak);
}

#[test]
fn entra_id_works_as_documented() {
    the_whole_feature_works(ProviderProfile::Entra);
}

#[test]
fn ad_fs_works_as_documented() {
    the_whole_feature_works(ProviderProfile::AdFs);
}

#[test]
fn google_works_as_documented() {
    the_whole_feature_works(ProviderProfile::Google);
}

#[test]
fn okta_works_as_documented() {
    the_whole_feature_works(ProviderProfile::Okta);
}

#[test]
fn authentik_works_as_documented() {
    the_whole_feature_works(ProviderProfile::Authentik);
}
