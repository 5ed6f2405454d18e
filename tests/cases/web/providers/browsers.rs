//! What people do in a browser during a login.

use std::collections::BTreeSet;

use roadstead_tests::Options;
use roadstead_tests::oidc::{MockProvider, ProviderProfile};

use super::{Site, documented, rules};
use crate::web::oidc::assert_refused;
use crate::web::{Visitor, assert_in_order};

const PROFILE: ProviderProfile = ProviderProfile::Keycloak;

/// Requests a path, and changes the visitor's cookies as a browser does. Returns the target of the redirect.
#[track_caller]
fn follow(visitor: &mut Visitor, path: &str) -> String {
    let answer = visitor.get(path).expect_status(303);
    let mut jar: Vec<&str> = visitor.cookie.split_terminator("; ").collect();
    for cookie in answer.headers.get_all("set-cookie") {
        let (pair, _) = cookie
            .to_str()
            .expect("text")
            .split_once(';')
            .expect("attributes");
        let (name, value) = pair.split_once('=').expect("a value");
        jar.retain(|kept| kept.split('=').next() != Some(name));
        jar.extend((!value.is_empty()).then_some(pair));
    }
    visitor.cookie = jar.join("; ");
    answer.location().to_owned()
}

#[test]
fn each_tab_finishes_its_login_and_going_back_leads_on() {
    let site = Site::documented(PROFILE);
    let mut bob = Visitor::anonymous(site.registry.client());
    let mut callbacks = Vec::new();
    for tab in 0..20 {
        let url = follow(&mut bob, &format!("/ui/-/oidc?then=/tab{tab}/"));
        callbacks.push(site.provider.log_in(&url, "bob"));
    }
    assert!(bob.cookie.len() < 5000, "{}", bob.cookie);
    assert_refused(bob.get(&callbacks[0]), 403, "no such login");
    let targets = [12, 19, 15].map(|tab| follow(&mut bob, &callbacks[tab]));
    assert!(bob.is_logged_in());
    assert_eq!(
        BTreeSet::from(targets).len(),
        3,
        "each tab has its own page"
    );
    assert_eq!(follow(&mut bob, &callbacks[12]), "/ui/");
}

#[test]
fn a_login_begins_at_the_host_to_which_it_returns() {
    let provider = MockProvider::start(PROFILE);
    let (settings, rules) = (
        documented(PROFILE, &provider),
        rules(&PROFILE.user("bob"), "oidc:a"),
    );
    let options = Options::default().env("REGISTRY_HTTP_HOST", "http://registry.example");
    let site = Site::at(provider, &settings, &rules, options);
    let begun = site
        .registry
        .client()
        .get("/ui/-/oidc?then=/-/tokens")
        .expect_status(303);
    assert_eq!(begun.header("set-cookie"), None);
    let path = begun
        .location()
        .strip_prefix("http://registry.example")
        .expect("http.host");

    // A proxy that changes the host causes no loop.
    let mut bob = Visitor::anonymous(site.registry.client());
    let callback = site.provider.log_in(&follow(&mut bob, path), "bob");
    let callback = callback
        .strip_prefix("http://registry.example")
        .expect("http.host");
    assert_eq!(follow(&mut bob, callback), "/ui/-/tokens");
    let direct = site.registry.client().call("GET", "/ui/-/oidc");
    let direct = direct.header("x-forwarded-host", "registry.example").send();
    assert!(direct.location().starts_with(&site.provider.url()));
}

#[test]
fn a_form_behind_a_proxy_that_drops_the_port_names_the_remedy() {
    let site = Site::documented(PROFILE);
    let visitor = Visitor::anonymous(site.registry.client());
    let headers = [
        ("origin", "http://registry.example:8080"),
        ("x-forwarded-host", "registry.example"),
    ];
    let refused = visitor
        .post("/ui/-/login", &[], &headers)
        .expect_status(403);
    assert_in_order(
        &refused,
        &["registry.example:8080", "Host $http_host", "http.host"],
    );
}
