//! Valid and forged tokens.

mod attacks;

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::EncodingKey;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::test_keys::{
    ALGORITHMS, CertificateProperties, NOW, Signer, TestCertificate, claims, now, part, x5c,
};
use super::*;
use crate::access::RequiredAccess;

/// A verifier with its key set and bundle.
pub(super) struct Fixture {
    directory: TempDir,
    token: TokenVerifier,
}

fn options(directory: &TempDir) -> TokenSettings {
    TokenSettings {
        realm: "https://auth.example/token".to_owned(),
        service: "reg".to_owned(),
        issuer: "auth".to_owned(),
        root_cert_bundle: Some(directory.path().join("bundle.pem")),
        jwks: Some(Jwks::File(directory.path().join("jwks.json"))),
        signing_algorithms: Vec::new(),
        auto_redirect: None,
    }
}

impl Fixture {
    pub(super) fn new(keys: &[Value], bundle: &[&TestCertificate]) -> Self {
        Self::with(keys, bundle, |_| {})
    }

    pub(super) fn with(
        keys: &[Value],
        bundle: &[&TestCertificate],
        change: impl FnOnce(&mut TokenSettings),
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut options = options(&directory);
        if keys.is_empty() {
            options.jwks = None;
        }
        if bundle.is_empty() {
            options.root_cert_bundle = None;
        }
        publish(&directory, keys);
        let pem: String = bundle.iter().map(|holder| holder.pem()).collect();
        fs::write(directory.path().join("bundle.pem"), pem).unwrap();
        change(&mut options);
        let token = TokenVerifier::build(options, std::sync::Arc::new(now)).unwrap();
        Self { directory, token }
    }

    pub(super) async fn ask(
        &self,
        token: &str,
        wanted: &RequiredAccess,
    ) -> Result<Granted, Denied> {
        self.header(&format!("Bearer {token}"), wanted).await
    }

    async fn header(&self, header: &str, wanted: &RequiredAccess) -> Result<Granted, Denied> {
        let request = request(Some(header.as_bytes()), wanted);
        self.token.authorize(request).await
    }

    /// The reason for refusing a token, or `None` if it is accepted.
    pub(super) async fn refusal(&self, token: &str) -> Option<ChallengeReason> {
        match self.ask(token, &RequiredAccess::nothing()).await {
            Ok(_) => None,
            Err(Denied::Challenge { reason, .. }) => Some(reason),
            Err(other) => panic!("{other:?}"),
        }
    }

    pub(super) async fn refuses(&self, token: &str) -> bool {
        self.refusal(token).await == Some(ChallengeReason::InvalidToken)
    }
}

fn request<'a>(authorization: Option<&'a [u8]>, wanted: &'a RequiredAccess) -> AuthRequest<'a> {
    AuthRequest {
        authorization,
        wanted,
        received_at: None,
        client: IpAddr::V4(Ipv4Addr::LOCALHOST),
        scheme: "https",
        host: Some("registry.example:5000"),
        token_service: None,
    }
}

fn publish(directory: &TempDir, keys: &[Value]) {
    let set = json!({ "keys": keys }).to_string();
    fs::write(directory.path().join("jwks.json"), set).unwrap();
}

pub(super) fn push(name: &str) -> RequiredAccess {
    RequiredAccess::push(&name.parse().unwrap())
}

pub(super) fn kid(id: &str) -> Value {
    json!({ "kid": id })
}

/// A verifier with one trusted key, whose id is `k`.
pub(super) fn one(algorithm: SignatureAlgorithm) -> (Signer, Fixture) {
    let signer = Signer::new(algorithm);
    let it = Fixture::new(&[signer.jwk("k")], &[]);
    (signer, it)
}

#[tokio::test]
async fn every_algorithm_is_verified() {
    for algorithm in ALGORITHMS {
        let (signer, it) = one(algorithm);
        let granted = it.ask(&signer.token(&kid("k")), &push("a")).await.unwrap();
        assert_eq!(granted.user(), Some("ann"), "{algorithm:?}");
        assert!(!granted.may(&push("b")) && !granted.may(&RequiredAccess::catalog()));
        assert!(!granted.shown().has(&"a".parse().unwrap()));
        // The same content, signed by another key of the same type.
        if !format!("{algorithm:?}").contains('S') || format!("{algorithm:?}").starts_with("ES") {
            let other = Signer::new(algorithm);
            assert!(it.refuses(&other.token(&kid("k"))).await, "{algorithm:?}");
        }
    }
}

#[tokio::test]
async fn challenges_contain_the_missing_scope() {
    let (signer, it) = one(SignatureAlgorithm::EdDSA);
    let challenge = |error: &str| {
        format!(
            r#"Bearer realm="https://auth.example/token",service="reg",scope="repository:b:pull,push repository:a:pull"{error}"#
        )
    };
    let wanted = push("b").and(RequiredAccess::pull(&"a".parse().unwrap()));
    let denied = |www_authenticate: String, reason| {
        Some(Denied::Challenge {
            www_authenticate,
            wanted: wanted.clone(),
            reason,
        })
    };
    for header in ["Basic YTpi", "Bearer", "Bearer ", "token"] {
        let missing = denied(challenge(""), ChallengeReason::Missing);
        assert_eq!(it.header(header, &wanted).await.err(), missing, "{header}");
    }
    let invalid = denied(
        challenge(r#",error="invalid_token""#),
        ChallengeReason::InvalidToken,
    );
    assert_eq!(it.ask("a.b.c", &wanted).await.err(), invalid);
    let scope = denied(
        challenge(r#",error="insufficient_scope""#),
        ChallengeReason::InsufficientScope,
    );
    let token = signer.token(&kid("k"));
    assert_eq!(it.ask(&token, &wanted).await.err(), scope);
    // For another repository, and without any access.
    assert!(
        it.header(&format!("bEaReR {token}"), &RequiredAccess::nothing())
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn invalid_claims_are_refused() {
    let (signer, it) = one(SignatureAlgorithm::ES256);
    let with = |field: &str, value: Value| {
        let mut claims = claims();
        claims[field] = value;
        signer.sign(&signer.header(&kid("k")), &claims)
    };
    let bad = [
        ("iss", json!("other")),
        ("iss", json!("")),
        ("iss", Value::Null),
        ("aud", json!("other")),
        ("aud", json!(["other"])),
        ("aud", Value::Null),
        ("exp", json!(NOW - 61)),
        ("exp", json!("never")),
        ("exp", Value::Null),
        ("nbf", json!(NOW + 61)),
        (
            "access",
            json!({"type": "repository", "name": "a", "actions": ["pull"]}),
        ),
        ("access", json!("repository:a:pull")),
        ("access", json!([["repository", "a"], 1])),
        (
            "access",
            json!([{"type": "repository", "name": "a", "actions": "pull"}]),
        ),
    ];
    for (field, value) in bad {
        assert!(
            it.refuses(&with(field, value.clone())).await,
            "{field} {value}"
        );
    }
    let good = [
        ("aud", json!(["other", "reg"])),
        ("exp", json!(NOW - 59)),
        ("nbf", json!(NOW + 59)),
        ("nbf", Value::Null),
        ("access", Value::Null),
        ("sub", json!("")),
    ];
    for (field, value) in good {
        assert_eq!(
            it.refusal(&with(field, value.clone())).await,
            None,
            "{field} {value}"
        );
    }
    let usual = claims().to_string();
    let twice = format!(r#"{{"exp":{},{}"#, NOW + 300, usual.trim_start_matches('{'));
    let signed = format!(
        "{}.{}",
        part(&signer.header(&kid("k"))),
        URL_SAFE_NO_PAD.encode(twice)
    );
    assert!(it.refuses(&resigned(&signer, &signed)).await);
}

fn resigned(signer: &Signer, signed: &str) -> String {
    let pkcs8 = signer.pair().serialize_der();
    let key = EncodingKey::from_ec_der(&pkcs8);
    let signature = jsonwebtoken::crypto::sign(
        signed.as_bytes(),
        &key,
        signer.algorithm.of_library().unwrap(),
    );
    format!("{signed}.{}", signature.unwrap())
}

#[tokio::test]
async fn chains_lead_to_the_bundle_or_the_token_is_refused() {
    let root = TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256);
    let middle = TestCertificate::below(&root, CertificateProperties::MIDDLE);
    let leaf = TestCertificate::below(&middle, CertificateProperties::LEAF);
    let foreign =
        TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256);
    let of_foreign = TestCertificate::below(&foreign, CertificateProperties::LEAF);
    let old = TestCertificate::below(&root, CertificateProperties::MIDDLE.valid(-100, -1));
    let below_old = TestCertificate::below(&old, CertificateProperties::LEAF);
    let it = Fixture::new(&[], &[&root]);
    let chained = |holder: &TestCertificate, chain: &[&TestCertificate]| {
        holder.signer.token(&json!({ "x5c": x5c(chain) }))
    };
    assert_eq!(it.refusal(&chained(&leaf, &[&leaf, &middle])).await, None);
    assert_eq!(it.refusal(&chained(&root, &[&root])).await, None);
    let mut jwk = leaf.signer.jwk("x");
    jwk["x5c"] = x5c(&[&leaf, &middle]);
    assert_eq!(
        it.refusal(&leaf.signer.token(&json!({ "jwk": jwk }))).await,
        None
    );
    let thumbprint = root.signer.thumbprint();
    assert_eq!(
        it.refusal(&root.signer.token(&kid(&thumbprint))).await,
        None
    );
    assert!(it.refuses(&chained(&leaf, &[&leaf])).await);
    assert!(
        it.refuses(&chained(&of_foreign, &[&of_foreign, &foreign]))
            .await
    );
    assert!(
        it.refuses(&chained(&of_foreign, &[&of_foreign, &root]))
            .await
    );
    assert!(it.refuses(&chained(&below_old, &[&below_old, &old])).await);
    // A valid chain of another key before the signer's own.
    assert!(it.refuses(&chained(&of_foreign, &[&leaf, &middle])).await);
    let junk = root.signer.token(&json!({"x5c": ["AAAA", "!"]}));
    assert!(it.refuses(&junk).await);
    let no_bundle = Fixture::new(&[root.signer.jwk("k")], &[]);
    assert!(no_bundle.refuses(&chained(&root, &[&root])).await);
}

#[tokio::test]
async fn other_algorithms_than_the_configured_are_refused() {
    let (rs, ps) = (
        Signer::new(SignatureAlgorithm::RS256),
        Signer::new(SignatureAlgorithm::PS256),
    );
    let it = Fixture::with(&[rs.jwk("k")], &[], |options| {
        options.signing_algorithms = vec!["PS256".to_owned()];
    });
    assert_eq!(it.refusal(&ps.token(&kid("k"))).await, None);
    assert!(it.refuses(&rs.token(&kid("k"))).await);
}

#[tokio::test]
async fn a_token_may_expire_during_its_request() {
    let (signer, it) = one(SignatureAlgorithm::EdDSA);
    let wanted = RequiredAccess::nothing();
    let bearer = |claims: &Value| {
        let token = signer.sign(&signer.header(&kid("k")), claims);
        format!("Bearer {token}")
    };
    let mut claims = claims();
    claims["exp"] = json!(NOW - 100);
    let header = bearer(&claims);
    let ago = |seconds| now().checked_sub(Duration::from_secs(seconds));
    for (received_at, is_valid) in [(None, false), (ago(20), false), (ago(60), true)] {
        let request = AuthRequest {
            received_at,
            ..request(Some(header.as_bytes()), &wanted)
        };
        assert_eq!(
            it.token.authorize(request).await.is_ok(),
            is_valid,
            "{received_at:?}"
        );
    }
    // A time in the future is ignored.
    claims["exp"] = json!(NOW + 300);
    claims["nbf"] = json!(NOW + 200);
    let header = bearer(&claims);
    let request = AuthRequest {
        received_at: now().checked_add(Duration::from_secs(250)),
        ..request(Some(header.as_bytes()), &wanted)
    };
    assert!(it.token.authorize(request).await.is_err());
}

#[tokio::test]
async fn keys_and_certificates_change_without_a_restart() {
    let (one, two) = (
        Signer::new(SignatureAlgorithm::ES256),
        Signer::new(SignatureAlgorithm::EdDSA),
    );
    let (old, new) = (
        TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256),
        TestCertificate::self_signed(CertificateProperties::ROOT, SignatureAlgorithm::ES256),
    );
    let it = Fixture::new(&[one.jwk("1")], &[&old]);
    let chained = |holder: &TestCertificate| holder.signer.token(&json!({ "x5c": x5c(&[holder]) }));
    assert_eq!(it.refusal(&one.token(&kid("1"))).await, None);
    assert!(it.refuses(&two.token(&kid("2"))).await);
    publish(&it.directory, &[two.jwk("2")]);
    fs::write(it.directory.path().join("bundle.pem"), new.pem()).unwrap();
    assert_eq!(it.refusal(&two.token(&kid("2"))).await, None);
    assert!(it.refuses(&one.token(&kid("1"))).await);
    assert_eq!(it.refusal(&chained(&new)).await, None);
    assert!(it.refuses(&chained(&old)).await);
    fs::write(it.directory.path().join("jwks.json"), "{").unwrap();
    assert_eq!(it.refusal(&two.token(&kid("2"))).await, None);
}

#[tokio::test]
async fn without_a_key_set_authentication_is_unavailable() {
    let signer = Signer::new(SignatureAlgorithm::EdDSA);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    drop(listener);
    let it = Fixture::with(&[signer.jwk("k")], &[], |options| {
        options.jwks = Some(Jwks::Url(url.parse().unwrap()));
    });
    let denied = it
        .ask(&signer.token(&kid("k")), &RequiredAccess::nothing())
        .await;
    assert_eq!(
        denied.unwrap_err(),
        Denied::Unavailable(AuthUnavailable::NoKeys)
    );
}

#[tokio::test]
async fn the_realm_may_use_the_host_of_the_request() {
    let signer = Signer::new(SignatureAlgorithm::EdDSA);
    let it = Fixture::with(&[signer.jwk("k")], &[], |options| {
        options.realm = "https://fallback/token".to_owned();
        options.auto_redirect = Some("/auth/token".to_owned());
    });
    let wanted = RequiredAccess::nothing();
    let realms = [
        (
            "https",
            Some("registry.example:5000"),
            "https://registry.example:5000/auth/token",
        ),
        ("http", Some("[::1]:5000"), "http://[::1]:5000/auth/token"),
        ("https", None, "https://fallback/token"),
        ("https", Some(""), "https://fallback/token"),
        ("https", Some("a\",error=\"x"), "https://fallback/token"),
        ("https", Some("a/b@c"), "https://fallback/token"),
        ("javascript", Some("a"), "https://fallback/token"),
    ];
    for (scheme, host, realm) in realms {
        let request = AuthRequest {
            scheme,
            host,
            ..request(None, &wanted)
        };
        let denied = it.token.authorize(request).await.unwrap_err();
        let Denied::Challenge {
            www_authenticate, ..
        } = denied
        else {
            panic!("{denied:?}");
        };
        assert_eq!(
            www_authenticate,
            format!(r#"Bearer realm="{realm}",service="reg""#)
        );
    }
}

#[test]
fn invalid_settings_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let message = |change: fn(&mut TokenSettings)| {
        let mut options = options(&directory);
        change(&mut options);
        TokenVerifier::build(options, std::sync::Arc::new(now))
            .unwrap_err()
            .to_string()
    };
    let neither = message(|options| (options.jwks, options.root_cert_bundle) = (None, None));
    assert!(neither.contains("set rootcertbundle or jwks"), "{neither}");
    assert!(message(|options| options.issuer.clear()).contains("needs an issuer"));
    assert!(message(|options| options.service.clear()).contains("needs a service"));
    assert!(message(|options| options.service.push('\r')).contains("control characters"));
    assert!(message(|_| {}).contains("bundle.pem cannot be read: No such file"));
    let algorithm = algorithms(&["ES999".to_owned()]).unwrap_err();
    assert!(
        algorithm
            .to_string()
            .contains(r#""ES999" is not supported"#)
    );
    assert!(algorithms(&["none".to_owned()]).is_err());
}

#[test]
fn only_configured_algorithms_are_accepted() {
    let names = |list: &[&str]| {
        list.iter()
            .map(|name| (*name).to_owned())
            .collect::<Vec<_>>()
    };
    let found = algorithms(&names(&["RS256", "ES512"])).unwrap();
    assert_eq!(
        found,
        [SignatureAlgorithm::RS256, SignatureAlgorithm::ES512]
    );
    assert!(algorithms(&names(&["RS256", "none"])).is_err());
    // The default of the configuration.
    let all = names(&[
        "EdDSA", "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "ES256", "ES384", "ES512",
        "PS256", "PS384", "PS512",
    ]);
    assert_eq!(algorithms(&all).unwrap(), ALGORITHMS);
}
