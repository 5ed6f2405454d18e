//! Identity tokens of CI systems as passwords.

use std::time::Duration;

use roadstead_tests::image::layout;
use roadstead_tests::tokens::{TokenServer, now};
use roadstead_tests::{Image, Signer, scratch, wait_until};
use serde_json::{Value, json};

use super::access_tokens::status;
use super::{copy, guarded};

#[test]
fn a_job_pushes_with_its_identity_token_beside_anonymous_pulls() {
    let (signer, home) = (Signer::es256("ci"), scratch());
    let keys = home.path().join("keys.json");
    std::fs::write(&keys, signer.jwks().to_string()).expect("a file");
    let access = json!({
        "rules": [{"repositories": ["acme/**"], "anonymous": true, "actions": ["pull"]}],
        "identities": [{"issuer": "https://ci.example", "jwks": keys, "audience": "registry",
            "claims": {"ref": "refs/tags/*"}, "repositories": ["acme/app"], "actions": ["pull", "push"]}],
    });
    let mut guarded = guarded(&[], &format!("access: {access}\n"));
    let registry = &mut guarded.registry;
    let token = |claim: &str, value: Value| {
        let mut claims = json!({"iss": "https://ci.example", "aud": "registry", "sub": "job",
            "exp": now() + 3600, "ref": "refs/tags/v1"});
        claims[claim] = value;
        signer.token(&claims)
    };

    let (valid, image, from) = (
        token("sub", json!("release")),
        Image::new(7).build(),
        scratch(),
    );
    layout::write(from.path(), "v1", &image);
    let source = format!("oci:{}:v1", from.path().display());
    let target = format!("docker://{}", registry.image("acme/app:v1"));
    copy(&source, &target, &[&format!("--dest-creds=ci:{valid}")]);
    registry.repository("acme/app").assert_serves("v1", &image);

    let url = registry.url();
    let push = |token: &str, name: &str| {
        status(&url, token, "POST", &format!("/v2/{name}/blobs/uploads/"))
    };
    assert_eq!(push(&valid, "acme/other"), 403);
    for (claim, value) in [
        ("ref", json!("refs/heads/main")),
        ("exp", json!(now() - 3600)),
    ] {
        assert_eq!(push(&token(claim, value), "acme/app"), 401, "{claim}");
    }
    registry.stop();
    let log = registry.log();
    let is_audit = |line: &str| line.contains("audit=push") && line.contains("ci.example:release");
    assert!(log.lines().any(is_audit) && !log.contains(&valid), "{log}");
}

const KUBERNETES: &str = "https://kubernetes.default.svc.cluster.local";

/// Lets the jobs of the cluster with these keys push below `namespace`.
fn cluster_rule(jwks: &str, namespace: &str) -> Value {
    json!({"issuer": KUBERNETES, "jwks": jwks, "audience": "registry", "claims": {"sub": "builds:*"},
        "repositories": [format!("{namespace}/**")], "actions": ["pull", "push"]})
}

fn job_token(signer: &Signer) -> String {
    signer.token(
        &json!({"iss": KUBERNETES, "aud": "registry", "sub": "builds:job", "exp": now() + 3600}),
    )
}

#[test]
fn a_rule_applies_only_to_tokens_that_its_own_keys_verify() {
    // Nothing keeps two clusters from naming their keys alike.
    let (signers, home) = (["k"; 3].map(Signer::es256), scratch());
    let rules = ["dev", "prod"]
        .into_iter()
        .zip(&signers)
        .map(|(name, signer)| {
            let keys = home.path().join(format!("{name}.json"));
            std::fs::write(&keys, signer.jwks().to_string()).expect("a file");
            cluster_rule(&keys.display().to_string(), name)
        });
    let access = json!({"identities": rules.collect::<Vec<_>>()});
    let mut guarded = guarded(&[], &format!("access: {access}\n"));
    let url = guarded.registry.url();
    let statuses = signers.each_ref().map(|signer| {
        ["dev", "prod"].map(|name| {
            status(
                &url,
                &job_token(signer),
                "POST",
                &format!("/v2/{name}/app/blobs/uploads/"),
            )
        })
    });
    assert_eq!(statuses, [[202, 403], [403, 202], [401, 401]]);
    let from = scratch();
    layout::write(from.path(), "v1", &Image::new(7).build());
    let target = format!("docker://{}", guarded.registry.image("prod/app:v1"));
    let login = format!("--dest-creds=ci:{}", job_token(&signers[1]));
    copy(
        &format!("oci:{}:v1", from.path().display()),
        &target,
        &[&login],
    );
    guarded.registry.stop();
    let log = guarded.registry.log();
    let is_audit = |line: &str| line.contains("audit=push") && line.contains("prod.json");
    assert!(log.lines().any(is_audit), "{log}");
}

#[test]
fn extra_header_fields_and_claims_of_an_identity_token_are_ignored() {
    let (signer, stranger, home) = (Signer::es256("k"), Signer::es256("k"), scratch());
    let keys = home.path().join("keys.json");
    std::fs::write(&keys, signer.jwks().to_string()).expect("a file");
    let access = json!({"identities": [cluster_rule(&keys.display().to_string(), "dev")]});
    let guarded = guarded(&[], &format!("access: {access}\n"));
    let pull = |signer: &Signer, name: &str, value: &Value| {
        let mut header = signer.header();
        let mut claims =
            json!({"iss": KUBERNETES, "aud": "registry", "sub": "builds:job", "exp": now() + 3600});
        (header[name], claims[name]) = (value.clone(), value.clone());
        let token = signer.sign(&header, &claims);
        status(
            &guarded.registry.url(),
            &token,
            "GET",
            "/v2/dev/a/tags/list",
        )
    };
    let deep = (0..150).fold(json!(1), |inner, _| json!([inner]));
    for value in [
        json!(["AQID"]),
        json!({"kid": "b"}),
        json!("a"),
        json!(3),
        deep,
    ] {
        for name in ["x5c", "jwk", "access", "other"] {
            assert_eq!(pull(&signer, name, &value), 404, "{name}: {value}");
        }
    }
    assert_eq!(pull(&stranger, "jwk", &stranger.jwks()["keys"][0]), 401);
}

#[test]
fn known_keys_outlast_a_reload_and_unknown_ones_are_an_outage() {
    let signer = Signer::es256("k");
    let token = job_token(&signer);
    let issuer = TokenServer::start(signer);
    let access = json!({
        "rules": [{"repositories": ["public/**"], "anonymous": true, "actions": ["pull"]}],
        "identities": [cluster_rule(&issuer.jwks_url(), "old")],
    });
    let mut guarded = guarded(&[], &format!("access: {access}\n"));
    let registry = &mut guarded.registry;
    let push = |url: &str, name: &str| {
        status(
            url,
            &token,
            "POST",
            &format!("/v2/{name}/app/blobs/uploads/"),
        )
    };
    assert_eq!(push(&registry.url(), "old"), 202);
    drop(issuer);
    let text = std::fs::read_to_string(registry.config()).expect("the configuration");
    std::fs::write(registry.config(), text.replace("old/**", "new/**")).expect("a file");
    wait_until("the rules are reloaded", Duration::from_mins(1), || {
        registry.log().contains("access rules reloaded")
    });
    assert_eq!(push(&registry.url(), "new"), 202);

    registry.restart();
    assert_eq!(push(&registry.url(), "new"), 503);
    let bearer = registry.client().call("GET", "/v2/");
    bearer
        .header("authorization", &format!("Bearer {token}"))
        .send()
        .expect_status(503);
    for (name, expected) in [("new", 503), ("public", 200)] {
        let path = format!("/auth/token?scope=repository:{name}/app:pull");
        assert_eq!(
            status(&registry.url(), &token, "GET", &path),
            expected,
            "{name}"
        );
    }
}
