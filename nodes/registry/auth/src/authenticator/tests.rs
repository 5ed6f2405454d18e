//! The answers of each kind of authentication.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use roadstead_config::{AccessAction, AccessRule, AccessSettings, AuthSettings};

use super::*;
use crate::RequiredAccess;

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

impl AuthOptions {
    /// The users of this file, without rules and with the default limits.
    pub(crate) fn htpasswd(realm: &str, path: &Path) -> Self {
        Self::from(AuthSettings::Htpasswd {
            realm: realm.to_owned(),
            path: path.to_owned(),
        })
    }
}

async fn ask(
    it: &Authenticator,
    header: Option<&str>,
    wanted: &RequiredAccess,
) -> Result<Granted, Denied> {
    it.authorize(AuthRequest {
        authorization: header.map(str::as_bytes),
        wanted,
        received_at: None,
        client: CLIENT,
        scheme: "https",
        host: Some("registry.example"),
        token_service: Some("https://registry.example/auth/token"),
    })
    .await
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn push(name: &str) -> RequiredAccess {
    RequiredAccess::push(&name.parse().unwrap())
}

fn pull(name: &str) -> RequiredAccess {
    RequiredAccess::pull(&name.parse().unwrap())
}

/// The users ann and bob with the password `secret`.
async fn htpasswd(rules: Option<AccessSettings>) -> (tempfile::TempDir, Authenticator) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("htpasswd");
    let mut options = AuthOptions::htpasswd("Registry Realm", &path);
    options.guesses.delay = Duration::ZERO;
    options.access = rules;
    let line = |user| crate::HtpasswdFile::line(user, "secret", 4).unwrap();
    fs::write(&path, [line("ann"), line("bob")].join("\n")).unwrap();
    let it = Authenticator::build(options).await;
    (directory, it.unwrap())
}

fn reason(denied: Result<Granted, Denied>) -> ChallengeReason {
    match denied {
        Err(Denied::Challenge { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn without_authentication_everything_is_allowed() {
    let it = Authenticator::build(AuthSettings::None.into())
        .await
        .unwrap();
    let granted = ask(&it, None, &push("a")).await.unwrap();
    assert_eq!(granted.user(), None);
    assert!(granted.may(&RequiredAccess::catalog()) && granted.shown().has(&"a".parse().unwrap()));
    assert!(it.is_open());
}

#[tokio::test]
async fn silly_accepts_any_header() {
    let silly = AuthSettings::Silly {
        realm: "r".to_owned(),
        service: "s".to_owned(),
    };
    let it = Authenticator::build(silly.into()).await.unwrap();
    let denied = ask(&it, None, &push("a")).await.unwrap_err();
    let expected = Denied::Challenge {
        www_authenticate:
            r#"Bearer realm="r",service="s",scope="repository:a:pull repository:a:push""#.to_owned(),
        wanted: push("a"),
        reason: ChallengeReason::Missing,
    };
    assert_eq!(denied, expected);
    assert!(ask(&it, Some("x"), &push("a")).await.is_ok());
    assert!(!it.is_open());
}

#[tokio::test]
async fn without_rules_users_may_do_everything() {
    let (_directory, it) = htpasswd(None).await;
    let ann = basic("ann", "secret");
    for wanted in [
        RequiredAccess::nothing(),
        push("a"),
        RequiredAccess::catalog(),
    ] {
        let granted = ask(&it, Some(&ann), &wanted).await.unwrap();
        assert_eq!(granted.user(), Some("ann"));
        let denied = ask(&it, None, &wanted).await.unwrap_err();
        let expected = Denied::Challenge {
            www_authenticate: r#"Basic realm="Registry Realm""#.to_owned(),
            wanted: wanted.clone(),
            reason: ChallengeReason::Missing,
        };
        assert_eq!(denied, expected);
    }
    let wrong = [
        (basic("ann", "Secret"), ChallengeReason::WrongCredentials),
        (basic("eve", "secret"), ChallengeReason::WrongCredentials),
        (basic("", ""), ChallengeReason::Missing),
        ("Bearer x".to_owned(), ChallengeReason::Missing),
        ("Basic !".to_owned(), ChallengeReason::Malformed),
        (
            format!("Basic {}", "A".repeat(20_000)),
            ChallengeReason::Missing,
        ),
    ];
    for (header, expected) in wrong {
        let denied = ask(&it, Some(&header), &RequiredAccess::nothing()).await;
        assert_eq!(reason(denied), expected, "{expected}");
    }
}

fn open_to_pull() -> AccessSettings {
    let anyone = AccessRule {
        repositories: vec!["public/**".to_owned()],
        anonymous: true,
        actions: vec![AccessAction::Pull],
        ..AccessRule::default()
    };
    let ann = AccessRule {
        users: vec!["ann".to_owned()],
        actions: vec![AccessAction::Pull, AccessAction::Push],
        ..AccessRule::default()
    };
    AccessSettings {
        rules: vec![anyone, ann],
        ..AccessSettings::default()
    }
}

#[tokio::test]
async fn rules_allow_anonymous_pulls_and_pushes_by_users() {
    let (_directory, it) = htpasswd(Some(open_to_pull())).await;
    let (ann, bob) = (basic("ann", "secret"), basic("bob", "secret"));
    let granted = ask(&it, None, &pull("public/a")).await.unwrap();
    assert_eq!(granted.user(), None);
    assert!(!granted.may(&pull("private/a")));
    assert!(granted.shown().has(&"public/a".parse().unwrap()));
    assert!(!granted.shown().has(&"private/a".parse().unwrap()));
    // skopeo sends empty credentials when no user is logged in.
    assert!(
        ask(&it, Some(&basic("", "")), &pull("public/a"))
            .await
            .is_ok()
    );
    for wanted in [
        push("public/a"),
        pull("private/a"),
        RequiredAccess::nothing(),
    ] {
        assert_eq!(
            reason(ask(&it, None, &wanted).await),
            ChallengeReason::Missing
        );
    }
    assert!(ask(&it, Some(&ann), &push("private/a")).await.is_ok());
    assert!(
        ask(&it, Some(&bob), &RequiredAccess::nothing())
            .await
            .is_ok()
    );
    assert!(ask(&it, Some(&bob), &pull("public/a")).await.is_ok());
    let forbidden = Denied::Forbidden {
        user: "bob".to_owned(),
        token: None,
        wanted: push("public/a"),
    };
    assert_eq!(
        ask(&it, Some(&bob), &push("public/a")).await.unwrap_err(),
        forbidden
    );
    // Wrong credentials are refused, also where none are needed.
    let wrong = basic("ann", "Secret");
    assert_eq!(
        reason(ask(&it, Some(&wrong), &pull("public/a")).await),
        ChallengeReason::WrongCredentials
    );
    let mount = push("public/a").and(pull("private/a"));
    assert!(matches!(
        ask(&it, Some(&bob), &mount).await,
        Err(Denied::Forbidden { .. })
    ));
}

#[test]
fn debug_output_has_no_credentials() {
    let request = AuthRequest {
        authorization: Some(b"Basic HIDDEN"),
        wanted: &RequiredAccess::nothing(),
        received_at: None,
        client: CLIENT,
        scheme: "https",
        host: None,
        token_service: None,
    };
    let plain = format!("{request:?}");
    // A byte slice would print as numbers.
    assert!(
        !plain.contains("HIDDEN") && !plain.contains("66, 97"),
        "{plain}"
    );
    assert!(plain.contains("127.0.0.1"));
}

#[tokio::test]
async fn too_many_wrong_passwords_are_refused() {
    let (_directory, it) = htpasswd(None).await;
    let mut throttled = None;
    for guess in 0..200 {
        let header = basic("ann", &guess.to_string());
        if let Err(Denied::Throttled { retry_after }) =
            ask(&it, Some(&header), &RequiredAccess::nothing()).await
        {
            throttled = Some(retry_after);
            break;
        }
    }
    assert!(throttled.is_some_and(|time| time <= Duration::from_secs(30)));
}

#[tokio::test]
async fn invalid_settings_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("htpasswd");
    fs::write(&path, "ann:{SHA}HIDDEN\n").unwrap();
    let message = |options| async {
        let built = Authenticator::build(options).await;
        built.unwrap_err().to_string()
    };
    let sha = message(AuthOptions::htpasswd("r", &path)).await;
    assert!(
        sha.contains("line 1: the password of ann is hashed with SHA-1"),
        "{sha}"
    );
    assert!(!sha.contains("HIDDEN"));
    let realm = message(AuthOptions::htpasswd("a\nb", &path)).await;
    assert!(realm.contains("control characters"), "{realm}");
    let mut options = AuthOptions::htpasswd("r", &path);
    options.access = Some(AccessSettings {
        rules: vec![AccessRule::default()],
        ..AccessSettings::default()
    });
    let rules = message(options).await;
    assert!(rules.starts_with("rule 1 applies to no user"), "{rules}");
}

#[tokio::test]
async fn a_missing_file_is_created() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("auth/htpasswd");
    let options = AuthOptions::htpasswd("r", &path);
    let it = Authenticator::build(options).await.unwrap();
    assert!(
        fs::read_to_string(&path)
            .unwrap()
            .starts_with("docker:$2y$10$")
    );
    assert!(ask(&it, None, &RequiredAccess::nothing()).await.is_err());
}
