//! Tokens of an issuer that the test starts.

use std::net::{IpAddr, Ipv4Addr};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_config::{AccessAction, AccessRule, AccessSettings};
use roadstead_mock_http::{MockServer, Response};
use serde_json::json;

use super::super::test_keys::{NOW, Signer, now};
use super::*;
use crate::{
    AuthOptions, AuthRequest, Authenticator, Denied, Granted, HtpasswdFile, RequiredAccess,
    TokenCredentials,
};

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// An OIDC provider with one key. Its URL is the issuer.
pub(in crate::token) fn provider(signer: &Signer) -> MockServer {
    let keys = json!({"keys": [signer.jwk("k")]});
    MockServer::start(move |request| {
        if request.method != "GET" || request.target != "/.well-known/openid-configuration" {
            return Response::json(200, &keys);
        }
        let issuer = format!("http://{}", request.header("host").unwrap());
        Response::json(
            200,
            json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")}),
        )
    })
}

struct Service {
    it: Authenticator,
    issuer: String,
    signer: Signer,
    _directory: tempfile::TempDir,
    _provider: MockServer,
}

async fn service(anonymous: bool) -> Service {
    let signer = Signer::new(SignatureAlgorithm::RS256);
    let provider = provider(&signer);
    let issuer = provider.url();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("htpasswd");
    std::fs::write(&file, HtpasswdFile::line("ann", "secret", 4).unwrap()).unwrap();
    let mut options = AuthOptions::htpasswd("Registry Realm", &file);
    options.guesses.delay = Duration::ZERO;
    let rule = |pattern: &str, repository: &str, actions: &[AccessAction]| IdentityRule {
        issuer: issuer.clone(),
        connection: IssuerConnection::default(),
        jwks: None,
        audience: "registry.example".to_owned(),
        claims: [("repository".to_owned(), pattern.to_owned())].into(),
        repositories: vec![repository.to_owned()],
        actions: actions.to_vec(),
    };
    let push = [AccessAction::Pull, AccessAction::Push];
    options.access = Some(AccessSettings {
        rules: vec![AccessRule {
            repositories: vec!["public/*".to_owned()],
            users: vec!["ann".to_owned()],
            anonymous,
            actions: vec![AccessAction::Pull],
            ..AccessRule::default()
        }],
        identities: vec![
            rule("acme/app", "acme/app", &push),
            rule("acme/*", "acme/base", &[AccessAction::Pull]),
        ],
        ..AccessSettings::default()
    });
    let clock = Arc::new(now);
    Service {
        it: Authenticator::build_at(options, clock).await.unwrap(),
        issuer,
        signer,
        _directory: directory,
        _provider: provider,
    }
}

impl Service {
    fn token(&self, change: impl FnOnce(&mut Value)) -> String {
        let mut claims = json!({
            "iss": self.issuer, "aud": "registry.example", "sub": "repo:acme/app:ref:refs/heads/main",
            "exp": NOW + 300, "iat": NOW, "repository": "acme/app",
        });
        change(&mut claims);
        self.signer
            .sign(&json!({"alg": "RS256", "kid": "k"}), &claims)
    }

    async fn ask(&self, header: &str, wanted: &RequiredAccess) -> Result<Granted, Denied> {
        let request = AuthRequest {
            authorization: Some(header.as_bytes()),
            wanted,
            received_at: None,
            client: CLIENT,
            scheme: "https",
            host: Some("registry.example"),
            token_service: Some("https://registry.example/auth/token"),
        };
        self.it.authorize(request).await
    }
}

fn basic(token: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("ci:{token}")))
}

fn push(name: &str) -> RequiredAccess {
    RequiredAccess::push(&name.parse().unwrap())
}

#[tokio::test]
async fn a_ci_job_has_the_rights_of_all_rules_that_match_its_claims() {
    for anonymous in [false, true] {
        let it = service(anonymous).await;
        let token = it.token(|_claims| {});
        let mut headers = vec![basic(&token)];
        if let Some(service) = it.it.token_service() {
            let login = TokenCredentials::Form {
                user: "ci",
                password: &token,
            };
            let issued = service.issue(login, CLIENT).await.unwrap();
            assert_eq!(issued.expires_in, Duration::from_mins(5));
            headers.push(format!("Bearer {}", issued.token));
        }
        assert_eq!(headers.len(), if anonymous { 2 } else { 1 });
        for header in headers {
            let granted = it.ask(&header, &push("acme/app")).await.unwrap();
            let user = granted.user().unwrap();
            assert!(
                user.ends_with(":repo:acme/app:ref:refs/heads/main"),
                "{user}"
            );
            let pull = RequiredAccess::pull(&"acme/base".parse().unwrap());
            assert!(it.ask(&header, &pull).await.is_ok());
            for refused in ["acme/base", "acme/other", "public/a"] {
                let denied = it.ask(&header, &push(refused)).await;
                assert!(matches!(denied, Err(Denied::Forbidden { .. })), "{refused}");
            }
        }
    }
}

#[tokio::test]
async fn tokens_with_other_claims_or_signatures_are_refused() {
    let it = service(false).await;
    let untrusted = Signer::new(SignatureAlgorithm::ES256);
    let claims = json!({
        "iss": it.issuer, "aud": "registry.example", "sub": "x", "exp": NOW + 300, "repository": "acme/app",
    });
    let refused = [
        it.token(|claims| claims["repository"] = json!("evil/acme/app")),
        it.token(|claims| claims["repository"] = json!("acme/app/more")),
        it.token(|claims| claims["repository"] = json!(null)),
        it.token(|claims| claims["aud"] = json!("other.example")),
        it.token(|claims| claims["exp"] = json!(NOW - 61)),
        it.token(|claims| claims["iss"] = json!("https://other.example")),
        untrusted.sign(&json!({"alg": "ES256", "kid": "k"}), &claims),
        it.signer
            .sign(&json!({"alg": "RS256", "kid": "other"}), &claims),
    ];
    for token in refused {
        let denied = it.ask(&basic(&token), &push("acme/app")).await;
        assert!(
            matches!(denied, Err(Denied::Challenge { .. })),
            "{denied:?}"
        );
    }
    assert!(
        it.ask(&basic(&it.token(|_claims| {})), &push("acme/app"))
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn white_space_around_a_token_is_ignored() {
    let it = service(false).await;
    let token = it.token(|_claims| {});
    for end in ["\n", "\r\n", " "] {
        let header = basic(&format!("{token}{end}"));
        assert!(it.ask(&header, &push("acme/app")).await.is_ok(), "{end:?}");
    }
}
