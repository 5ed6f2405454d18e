//! Tokens of this registry, where rules allow anonymous access.

use std::fmt;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_config::{AccessAction, AccessRule, AccessSettings};

use super::*;
use crate::{Authenticator, HtpasswdFile, RequiredAccess, TokenCredentials};

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const URL: &str = "https://registry.example/auth/token";

struct Service {
    it: Authenticator,
    file: PathBuf,
    _directory: tempfile::TempDir,
}

/// Anonymous requests may pull `public/*`, ann may do everything, bob nothing more.
async fn service(anonymous: bool) -> Service {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("htpasswd");
    let mut options = AuthOptions::htpasswd("Registry Realm", &file);
    options.guesses.delay = Duration::ZERO;
    let rule =
        |anonymous, users: &[&str], repositories: &[&str], actions: &[AccessAction]| AccessRule {
            anonymous,
            users: users.iter().map(|user| (*user).to_owned()).collect(),
            repositories: repositories.iter().map(|name| (*name).to_owned()).collect(),
            actions: actions.to_vec(),
            ..AccessRule::default()
        };
    let mut rules = vec![rule(
        false,
        &["ann"],
        &[],
        &[AccessAction::Pull, AccessAction::Push],
    )];
    if anonymous {
        rules.push(rule(true, &[], &["public/*"], &[AccessAction::Pull]));
    }
    options.access = Some(AccessSettings {
        rules,
        ..AccessSettings::default()
    });
    users(&file, &[("ann", "secret"), ("bob", "secret")]);
    Service {
        it: Authenticator::build(options).await.unwrap(),
        file,
        _directory: directory,
    }
}

fn users(file: &PathBuf, users: &[(&str, &str)]) {
    let lines: Vec<String> = users
        .iter()
        .map(|(user, password)| HtpasswdFile::line(user, password, 4).unwrap())
        .collect();
    fs::write(file, lines.join("\n")).unwrap();
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn pull(name: &str) -> RequiredAccess {
    RequiredAccess::pull(&name.parse().unwrap())
}

fn push(name: &str) -> RequiredAccess {
    RequiredAccess::push(&name.parse().unwrap())
}

impl Service {
    async fn ask(&self, header: Option<&str>, wanted: &RequiredAccess) -> Result<Granted, Denied> {
        self.ask_at(header, wanted, Some(URL)).await
    }

    async fn ask_at(
        &self,
        header: Option<&str>,
        wanted: &RequiredAccess,
        url: Option<&str>,
    ) -> Result<Granted, Denied> {
        let request = AuthRequest {
            authorization: header.map(str::as_bytes),
            wanted,
            received_at: None,
            client: CLIENT,
            scheme: "https",
            host: Some("registry.example"),
            token_service: url,
        };
        self.it.authorize(request).await
    }

    /// The header `Bearer …` with a token from the service.
    async fn token(&self, header: Option<&str>) -> Result<String, Denied> {
        let header = header.map(str::as_bytes);
        let service = self.it.token_service().unwrap();
        let issued = service
            .issue(TokenCredentials::Header(header), CLIENT)
            .await?;
        Ok(format!("Bearer {}", issued.token))
    }

    /// The challenge in response to a request.
    async fn challenge(
        &self,
        header: Option<&str>,
        wanted: &RequiredAccess,
    ) -> (String, ChallengeReason) {
        challenge(self.ask(header, wanted).await)
    }
}

fn challenge<T: fmt::Debug>(denied: Result<T, Denied>) -> (String, ChallengeReason) {
    match denied {
        Err(Denied::Challenge {
            www_authenticate,
            reason,
            ..
        }) => (www_authenticate, reason),
        other => panic!("{other:?}"),
    }
}

fn bearer(rest: &str) -> String {
    format!(r#"Bearer realm="{URL}",service="Registry Realm"{rest}"#)
}

#[tokio::test]
async fn without_anonymous_access_the_challenge_is_basic() {
    let it = service(false).await;
    assert!(it.it.token_service().is_none());
    let (header, reason) = it.challenge(None, &RequiredAccess::nothing()).await;
    assert_eq!(header, r#"Basic realm="Registry Realm""#);
    assert_eq!(reason, ChallengeReason::Missing);
    // Without anonymous access, a token is no credential.
    let token = service(true).await.token(None).await.unwrap();
    let (header, reason) = it.challenge(Some(&token), &RequiredAccess::nothing()).await;
    assert_eq!(header, r#"Basic realm="Registry Realm""#);
    assert_eq!(reason, ChallengeReason::Missing);
}

#[tokio::test]
async fn with_anonymous_access_the_challenge_is_bearer() {
    let it = service(true).await;
    assert_eq!(
        it.challenge(None, &RequiredAccess::nothing()).await,
        (bearer(""), ChallengeReason::Missing)
    );
    assert_eq!(
        it.challenge(None, &push("public/a")).await,
        (
            bearer(r#",scope="repository:public/a:pull,push""#),
            ChallengeReason::Missing
        )
    );
    assert_eq!(
        it.challenge(Some("Bearer x"), &pull("public/a")).await,
        (
            bearer(r#",scope="repository:public/a:pull",error="invalid_token""#),
            ChallengeReason::InvalidToken
        )
    );
    assert_eq!(
        it.challenge(Some(&basic("ann", "x")), &RequiredAccess::nothing())
            .await,
        (bearer(""), ChallengeReason::WrongCredentials)
    );
    // A request without a host.
    let denied = it.ask_at(None, &RequiredAccess::nothing(), None).await;
    assert_eq!(challenge(denied).0, r#"Basic realm="Registry Realm""#);
    // Passwords still work, and so do anonymous requests.
    assert!(
        it.ask(Some(&basic("ann", "secret")), &push("a"))
            .await
            .is_ok()
    );
    assert!(it.ask(None, &pull("public/a")).await.is_ok());
}

#[tokio::test]
async fn an_anonymous_token_allows_anonymous_access() {
    let it = service(true).await;
    for header in [None, Some(basic("", ""))] {
        let token = it.token(header.as_deref()).await.unwrap();
        for wanted in [RequiredAccess::nothing(), pull("public/a")] {
            let granted = it.ask(Some(&token), &wanted).await.unwrap();
            assert_eq!(granted.user(), None);
        }
        let (header, reason) = it.challenge(Some(&token), &push("public/a")).await;
        let rest = r#",scope="repository:public/a:pull,push",error="insufficient_scope""#;
        assert_eq!(
            (header, reason),
            (bearer(rest), ChallengeReason::InsufficientScope)
        );
    }
}

#[tokio::test]
async fn a_user_s_token_allows_that_user_s_access() {
    let it = service(true).await;
    let ann = it.token(Some(&basic("ann", "secret"))).await.unwrap();
    let granted = it.ask(Some(&ann), &push("a")).await.unwrap();
    assert_eq!(granted.user(), Some("ann"));
    let bob = it.token(Some(&basic("bob", "secret"))).await.unwrap();
    assert!(it.ask(Some(&bob), &pull("public/a")).await.is_ok());
    let denied = it.ask(Some(&bob), &push("public/a")).await.unwrap_err();
    let forbidden = Denied::Forbidden {
        user: "bob".to_owned(),
        token: None,
        wanted: push("public/a"),
    };
    assert_eq!(denied, forbidden);
}

#[tokio::test]
async fn a_token_is_invalid_after_a_change_of_the_password() {
    let it = service(true).await;
    let ann = it.token(Some(&basic("ann", "secret"))).await.unwrap();
    let bob = it.token(Some(&basic("bob", "secret"))).await.unwrap();
    users(&it.file, &[("ann", "another")]);
    for token in [&ann, &bob] {
        let (_, reason) = it.challenge(Some(token), &pull("public/a")).await;
        assert_eq!(reason, ChallengeReason::InvalidToken);
    }
    let again = it.token(Some(&basic("ann", "another"))).await.unwrap();
    assert!(it.ask(Some(&again), &push("a")).await.is_ok());
}

#[tokio::test]
async fn wrong_credentials_get_no_token_and_are_limited() {
    let it = service(true).await;
    let basic_challenge = r#"Basic realm="Registry Realm""#.to_owned();
    for (header, expected) in [
        (basic("ann", "x"), ChallengeReason::WrongCredentials),
        (basic("eve", "secret"), ChallengeReason::WrongCredentials),
        ("Basic !".to_owned(), ChallengeReason::Malformed),
        ("Bearer x".to_owned(), ChallengeReason::Malformed),
        (String::new(), ChallengeReason::Malformed),
        (
            format!("Basic {}", "A".repeat(20_000)),
            ChallengeReason::Malformed,
        ),
    ] {
        let denied = challenge(it.token(Some(&header)).await);
        assert_eq!(denied, (basic_challenge.clone(), expected));
    }
    let service = it.it.token_service().unwrap();
    let mut throttled = false;
    for guess in 0..50 {
        let login = TokenCredentials::Form {
            user: "ann",
            password: &guess.to_string(),
        };
        let denied = service.issue(login, CLIENT).await.unwrap_err();
        throttled |= matches!(denied, Denied::Throttled { .. });
    }
    assert!(throttled);
    // The limit covers the token service and the registry together.
    let at_the_api = it
        .ask(Some(&basic("ann", "x2")), &RequiredAccess::nothing())
        .await;
    assert!(matches!(at_the_api, Err(Denied::Throttled { .. })));
}

/// Docker sends the login for another registry.
#[tokio::test]
async fn wrong_credentials_get_an_anonymous_token_for_public_repositories() {
    let it = service(true).await;
    let service = it.it.token_service().unwrap();
    let login = || TokenCredentials::Form {
        user: "hub-user",
        password: "hub-password",
    };
    for (scopes, is_issued) in [
        (&["repository:public/a:pull"][..], true),
        (&["repository:public/a:pull", "repository:a:pull"], true),
        (&["repository:public/a:pull,push"], false),
        (&["repository:private:pull"], false),
        (&["repository:public/a:pull", "registry:catalog:*"], false),
        (&["repository:public/A:pull"], false),
        (&["public/a"], false),
        (&[], false),
    ] {
        let issued = service.issue_for(login(), CLIENT, scopes).await;
        assert_eq!(issued.is_ok(), is_issued, "{scopes:?}");
    }
    let scopes = &["repository:public/a:pull"];
    let token = service.issue_for(login(), CLIENT, scopes).await.unwrap();
    let token = format!("Bearer {}", token.token);
    let granted = it.ask(Some(&token), &pull("public/a")).await.unwrap();
    assert_eq!(granted.user(), None);
    let ann = TokenCredentials::Form {
        user: "ann",
        password: "secret",
    };
    let token = service.issue_for(ann, CLIENT, scopes).await.unwrap();
    let token = format!("Bearer {}", token.token);
    assert_eq!(
        it.ask(Some(&token), &push("a")).await.unwrap().user(),
        Some("ann")
    );
}

#[tokio::test]
async fn credentials_may_come_in_a_form() {
    let it = service(true).await;
    let service = it.it.token_service().unwrap();
    let issue = |user, password| service.issue(TokenCredentials::Form { user, password }, CLIENT);
    let token = issue("ann", "secret").await.unwrap().token;
    assert!(
        it.ask(Some(&format!("Bearer {token}")), &push("a"))
            .await
            .is_ok()
    );
    let anonymous = issue("", "").await.unwrap().token;
    assert!(
        it.ask(Some(&format!("Bearer {anonymous}")), &pull("a"))
            .await
            .is_err()
    );
    assert!(issue("ann", "").await.is_err() && issue("", "secret").await.is_err());
    let login = TokenCredentials::Form {
        user: "ann",
        password: "HIDDEN",
    };
    assert_eq!(format!("{login:?}"), "TokenCredentials");
}
