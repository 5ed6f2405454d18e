//! Identity tokens as Kubernetes and CI systems make them, and the reasons for refused tokens.

use std::sync::{Arc, Mutex};

use roadstead_mock_http::{MockServer, Request, Response};
use roadstead_tests::oidc::https_server;
use roadstead_tests::tokens::now;
use roadstead_tests::tools::curl;
use roadstead_tests::{Signer, scratch, wait_until};
use serde_json::{Value, json};

use super::access_tokens::{created, status, token};
use super::{Guarded, guarded};
use crate::cluster::nodes::DEADLINE;

const TAGS: &str = "/v2/app/tags/list";

/// A registry with one item in `identities`, which has these settings, too.
fn trusting(mut rule: Value) -> Guarded {
    rule["audience"] = json!("registry");
    rule["repositories"] = json!(["app"]);
    rule["actions"] = json!(["pull"]);
    let public = json!({"repositories": ["public"], "anonymous": true, "actions": ["pull"]});
    guarded(
        &[],
        &format!(
            "access: {}\n",
            json!({"rules": [public], "identities": [rule]})
        ),
    )
}

fn signed(signer: &Signer, issuer: &str, more: &Value) -> String {
    let mut claims = json!({"iss": issuer, "aud": ["registry"], "sub": "job", "exp": now() + 3600});
    for (claim, value) in more.as_object().expect("claims") {
        claims[claim] = value.clone();
    }
    signer.token(&claims)
}

#[track_caller]
fn assert_logged(guarded: &Guarded, words: &str) {
    wait_until(&format!("the log has {words}"), DEADLINE, || {
        guarded.registry.log().replace("\\\"", "\"").contains(words)
    });
}

/// The message is the same at the API and at the token service.
#[track_caller]
fn assert_told(guarded: &Guarded, secret: &str, reason: &str) {
    for path in [TAGS, "/auth/token"] {
        let (login, url) = (format!("ci:{secret}"), guarded.registry.url() + path);
        let errors = curl(&["-u", &login, &url]).answer.expect_status(401).json();
        let message = errors["errors"][0]["message"].as_str().expect("a message");
        assert!(message.contains(reason), "{path}: {message}");
    }
}

#[test]
fn rules_match_nested_claims_and_lists_of_an_issuer_with_any_name() {
    let (signer, home) = (Signer::es256("k"), scratch());
    let keys = home.path().join("keys.json");
    std::fs::write(&keys, signer.jwks().to_string()).expect("a file");
    let claims = json!({"kubernetes.io.namespace": "builds", "groups": "ci-*"});
    let guarded = trusting(json!({"issuer": "rke", "jwks": keys, "claims": claims}));
    let pod = json!({"namespace": "builds"});
    for (claims, expected) in [
        (json!({"kubernetes.io": pod, "groups": ["a", "ci-b"]}), 404),
        (
            json!({"kubernetes.io.namespace": "builds", "groups": "ci-b"}),
            404,
        ),
        (json!({"kubernetes.io": pod, "groups": ["a"]}), 401),
        (
            json!({"kubernetes.io": {"namespace": "a"}, "kubernetes": {"io": pod}, "groups": "ci-b"}),
            401,
        ),
    ] {
        let token = signed(&signer, "rke", &claims);
        assert_eq!(
            status(&guarded.registry.url(), &token, "GET", TAGS),
            expected,
            "{claims}"
        );
    }
}

#[test]
fn the_log_and_the_holder_learn_why_a_token_is_refused() {
    const CI: &str = "https://ci.example";
    let (signer, home) = (Signer::es256("k"), scratch());
    let keys = home.path().join("keys.json");
    std::fs::write(&keys, signer.jwks().to_string()).expect("a file");
    let guarded =
        trusting(json!({"issuer": CI, "jwks": keys, "claims": {"repository": "acme/app"}}));
    for (claims, told, logged) in [
        (
            json!({"repository": "Acme/app"}),
            "no rule applies",
            &[
                r#"needs "acme/app""#,
                "claim repository",
                r#"has "Acme/app""#,
            ][..],
        ),
        (
            json!({"aud": "other"}),
            "another audience",
            &["wrong audience", r#""other""#],
        ),
        (
            json!({"exp": now() - 3600}),
            "has expired",
            &["token expired"],
        ),
        (
            json!({"iss": "https://ci.example/"}),
            "not from a trusted",
            &[r#"names "https://ci.example/""#],
        ),
    ] {
        assert_told(&guarded, &signed(&signer, CI, &claims), told);
        for words in logged {
            assert_logged(&guarded, words);
        }
    }
    let forged = signed(&Signer::es256("k"), CI, &json!({"aud": "other"}));
    assert_told(&guarded, &forged, "not from a trusted");

    let secret = created(
        &guarded.registry,
        &["ci", "--repositories", "app", "--actions", "pull"],
    );
    token(&guarded.registry.config(), &["revoke", "ci"]).ok();
    wait_until("the token is refused", DEADLINE, || {
        status(&guarded.registry.url(), &secret, "GET", TAGS) == 401
    });
    assert_told(&guarded, &secret, "was revoked");
    let log = guarded.registry.log();
    assert!(!log.contains("wrong user"), "{log}");
}

#[test]
fn an_api_server_gives_its_keys_for_the_current_bearer_token() {
    let (home, signer) = (scratch(), Signer::es256("first"));
    let current = Arc::new(Mutex::new(("Bearer hush-1", signer.jwks())));
    let shared = Arc::clone(&current);
    let (server, certificate) = https_server(move |request| {
        let (bearer, keys) = shared.lock().expect("a lock").clone();
        let own = format!("https://{}", request.header("host").unwrap_or_default());
        match request.path() {
            _ if request.header("authorization") != Some(bearer) => Response::new(403),
            "/openid/v1/jwks" => Response::json(200, keys),
            _ => Response::json(
                200,
                json!({"issuer": own, "jwks_uri": format!("{own}/openid/v1/jwks")}),
            ),
        }
    });
    let [authority, bearer] = ["ca.crt", "token"].map(|name| home.path().join(name));
    std::fs::write(&authority, certificate).expect("a file");
    std::fs::write(&bearer, "hush-1\n").expect("a file");
    let issuer = format!("https://{}", server.addr());
    let guarded = trusting(
        json!({"issuer": issuer, "cacert": authority, "tokenfile": bearer, "claims": {"sub": "job"}}),
    );
    let pull = |signer: &Signer| {
        status(
            &guarded.registry.url(),
            &signed(signer, &issuer, &json!({})),
            "GET",
            TAGS,
        )
    };
    assert_eq!(pull(&signer), 404);

    let next = Signer::es256("next");
    *current.lock().expect("a lock") = ("Bearer hush-2", next.jwks());
    std::fs::write(&bearer, "hush-2").expect("a file");
    wait_until("the new key is fetched", DEADLINE, || pull(&next) == 404);
    assert!(!guarded.registry.log().contains("hush-"));
}

#[test]
fn the_bearer_token_goes_only_to_a_configured_host() {
    let (home, other) = (scratch(), MockServer::start(|_| Response::new(401)));
    let metadata = json!({"issuer": "rke", "jwks_uri": other.url() + "/keys"});
    let server = MockServer::start(move |_| Response::json(200, &metadata));
    let bearer = home.path().join("token");
    std::fs::write(&bearer, "hush").expect("a file");
    let guarded = trusting(
        json!({"issuer": "rke", "discovery": server.url() + "/", "tokenfile": bearer, "claims": {"sub": "job"}}),
    );
    let token = signed(&Signer::es256("k"), "rke", &json!({}));
    assert_eq!(status(&guarded.registry.url(), &token, "GET", TAGS), 503);
    assert_logged(&guarded, "URL in jwks");
    let has_token = |request: &Request| request.header("authorization").is_some();
    let sent = [server, other].map(|it| it.requests().iter().any(has_token));
    assert_eq!(sent, [true, false]);
}
