//! The ways to reach a provider.

use roadstead_tests::oidc::MockProvider;
use roadstead_tests::oidc::ProviderProfile::{Authentik, Entra, Keycloak, Okta};
use roadstead_tests::tokens::now;
use roadstead_tests::{Options, Signer, scratch, wait_until};
use serde_json::{Value, json};

use super::{Site, documented, log_in, returning, rules, sections};
use crate::auth::access_tokens::status;
use crate::cluster::nodes::{Cluster, DEADLINE};
use crate::web::oidc::assert_refused;

fn everyone() -> Value {
    json!([{"users": ["oidc:*"], "actions": ["catalog"]}])
}

#[track_caller]
fn assert_cannot_begin(site: &Site, logged: &str) {
    let begun = site.registry.client().get("/ui/-/oidc");
    assert_refused(begun, 424, "does not work");
    site.assert_logged(logged);
}

#[test]
fn a_private_authority_is_trusted_by_cacert() {
    let (home, (provider, certificate)) = (scratch(), MockProvider::over_tls(Keycloak));
    let settings = documented(Keycloak, &provider);
    let site = Site::at(provider, &settings, &everyone(), Options::default());
    assert_cannot_begin(&site, "ui.oidc.cacert");
    let file = home.path().join("ca.pem");
    std::fs::write(&file, certificate).expect("a file");
    let settings = format!("{settings}\ncacert: {}", file.display());
    let site = Site::at(site.provider, &settings, &everyone(), Options::default());
    assert!(site.log_in("bob").is_logged_in());
}

#[test]
fn a_client_may_be_registered_for_a_secret_in_the_form() {
    let site = Site::with(Okta, &everyone(), "");
    site.provider.change(|it| it.takes_secret_in_form = true);
    assert_refused(site.attempt("bob"), 424, "does not work");
    site.assert_logged("client_secret_post needs that in ui.oidc.clientauth");
    let site = Site::with(Okta, &everyone(), "clientauth: client_secret_post");
    site.provider.change(|it| it.takes_secret_in_form = true);
    assert!(site.log_in("bob").is_logged_in());
}

#[test]
fn one_issuer_for_all_applications_needs_discovery_and_a_signing_key() {
    let provider = MockProvider::start(Authentik);
    provider.change(|it| it.issuer_path = Some("/"));
    let (url, settings) = (provider.url(), documented(Authentik, &provider));
    let site = Site::at(provider, &settings, &everyone(), Options::default());
    assert_cannot_begin(&site, &format!("another issuer, \"{url}/\""));
    let settings = format!(
        "issuer: {url}/\nuserclaim: sub\ndiscovery: {url}/application/o/SLUG/.well-known/openid-configuration"
    );
    let site = Site::at(site.provider, &settings, &everyone(), Options::default());
    assert!(site.log_in("bob").is_logged_in());
    site.provider.change(|it| it.uses_hs256 = true);
    assert_refused(site.attempt("bob"), 403, "select a signing key");
}

#[test]
fn an_issuer_for_all_tenants_admits_no_user() {
    let site = Site::documented(Entra);
    site.provider
        .change(|it| it.issuer_path = Some("/{tenantid}/v2.0"));
    assert_cannot_begin(&site, "your tenant");

    let site = Site::documented(Entra);
    site.log_in("bob");
    site.provider
        .change(|it| it.issuer_path = Some("/OTHER/v2.0"));
    assert_refused(site.attempt("bob"), 403, "wrong issuer");
}

#[test]
fn a_node_that_starts_without_a_quorum_takes_logins_and_identity_tokens() {
    let (provider, home) = (MockProvider::start(Keycloak), scratch());
    let (signer, keys) = (Signer::es256("k"), home.path().join("keys.json"));
    std::fs::write(&keys, signer.jwks().to_string()).expect("a file");
    let identities = json!([{"issuer": "https://ci.example", "jwks": keys, "audience": "r", "claims": {"sub": "job"},
        "repositories": ["shop/**"], "actions": ["pull"]}]);
    let job = |sub: &str| {
        signer.token(
            &json!({"iss": "https://ci.example", "aud": "r", "sub": sub, "exp": now() + 3600}),
        )
    };
    let rules = rules("oidc:bob@example.com", "oidc:/shop");
    let keys = sections(&documented(Keycloak, &provider), &rules, &home).replace(
        "access: {",
        &format!("access: {{identities: {identities}, "),
    );
    let keys = format!("http:\n  addr: 127.0.0.1:0\n{keys}");
    let mut cluster = Cluster::start(0);
    cluster.add_with(&keys, None);
    provider.set_groups("bob", &["shop"]);
    let [bob, gone] = [(); 2].map(|()| log_in(&provider, cluster.node(0).client(), "bob"));
    let secret = bob.create_token(&[]);
    gone.log_out();

    cluster.stop_metadata();
    let cold = cluster.add_cold(&keys);
    let url = cold.url();
    let pull = |secret: &str| status(&url, secret, "GET", "/v2/shop/a/tags/list");
    assert_eq!(
        [pull(&secret), pull(&job("job")), pull(&job("other"))],
        [404, 404, 401]
    );
    assert!(bob.copy_at(cold.client()).is_logged_in());
    assert!(!gone.copy_at(cold.client()).is_logged_in());
    let (eve, path) = returning(&provider, cold.client(), "eve");
    assert_refused(eve.get(&path), 403, "no access rule");
    let new = log_in(&provider, cold.client(), "bob");
    assert!(new.is_logged_in() && new.copy_at(cluster.node(0).client()).is_logged_in());
    new.ask_for_token(&[("name", "new")]).expect_status(503);

    cluster.start_metadata();
    wait_until("the node has joined", DEADLINE, || {
        new.get("/ui/-/tokens").status == 200
    });
    provider.set_groups("bob", &[]);
    wait_until("a login revokes the token", DEADLINE, || {
        log_in(&provider, cluster.node(1).client(), "bob");
        pull(&secret) == 401
    });
}
