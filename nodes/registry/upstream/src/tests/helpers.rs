//! Credential helpers.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use super::*;

/// A helper with this script, in a directory of its own where it also writes.
fn helper(directory: &TempDir, script: &str) -> PathBuf {
    let path = directory.path().join("docker-credential-mock");
    let text = format!("#!/bin/sh\ncd '{}'\n{script}\n", directory.path().display());
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// Answers with the number of its calls as the password, and writes down the servers that it is asked for.
const COUNTING: &str = r#"[ "$1" = get ] || exit 1
cat >> asked; echo >> asked
echo "{\"ServerURL\":\"x\",\"Username\":\"AWS\",\"Secret\":\"$(wc -l < asked)\"}""#;

fn asked(directory: &TempDir) -> Vec<String> {
    let text = std::fs::read_to_string(directory.path().join("asked")).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

fn exec(command: &Path, lifetime: Option<Duration>) -> MirrorCredentials {
    MirrorCredentials::Exec {
        command: command.to_owned(),
        lifetime,
    }
}

/// Amazon's registry: accepts one password, says 403 for expired ones, and 401 without.
fn amazon(valid: fn() -> &'static str) -> MockServer {
    MockServer::start(move |request| match authorization(request) {
        "" => Response::new(401).header("www-authenticate", "Basic realm=\"mock\""),
        header if header == valid() => manifest(),
        _ => Response::new(403).body("Your authorization token has expired."),
    })
}

#[tokio::test]
async fn a_helper_without_a_lifetime_is_asked_once_until_its_password_is_refused() {
    use std::sync::atomic::{AtomicBool, Ordering};
    static HAS_EXPIRED: AtomicBool = AtomicBool::new(false);
    // AWS:1 and AWS:2.
    let server = amazon(|| {
        if HAS_EXPIRED.load(Ordering::Relaxed) {
            "Basic QVdTOjI="
        } else {
            "Basic QVdTOjE="
        }
    });
    let directory = TempDir::new().unwrap();
    let command = helper(&directory, COUNTING);
    let registry = registry_with(&server, exec(&command, None));
    let other = "other".parse().unwrap();
    let resolve_other = || registry.resolve(PullIdentity::Configured, &other, tag());
    for _ in 0..3 {
        resolve(&registry).await.unwrap();
        resolve_other().await.unwrap();
    }
    let host = server.url().replace("http://", "");
    assert_eq!(asked(&directory), [host.as_str()]);
    HAS_EXPIRED.store(true, Ordering::Relaxed);
    tokio::time::pause();
    tokio::time::advance(Duration::from_hours(12)).await;
    tokio::time::resume();
    resolve(&registry).await.unwrap();
    resolve_other().await.unwrap();
    assert_eq!(asked(&directory).len(), 2);
}

#[tokio::test]
async fn the_lifetime_of_a_helpers_response_is_respected() {
    let server = MockServer::start(|request| match authorization(request) {
        "" => Response::new(401).header("www-authenticate", "Basic realm=\"mock\""),
        _ => manifest(),
    });
    let directory = TempDir::new().unwrap();
    let command = helper(&directory, COUNTING);
    let registry = registry_with(&server, exec(&command, Some(Duration::from_hours(1))));
    resolve(&registry).await.unwrap();
    resolve(&registry).await.unwrap();
    assert_eq!(asked(&directory).len(), 1);
    tokio::time::pause();
    tokio::time::advance(Duration::from_mins(61)).await;
    tokio::time::resume();
    resolve(&registry).await.unwrap();
    assert_eq!(asked(&directory).len(), 2);

    let registry = registry_with(&server, exec(&command, Some(Duration::ZERO)));
    for _ in 0..3 {
        resolve(&registry).await.unwrap();
    }
    assert_eq!(asked(&directory).len(), 5);
}

#[tokio::test]
async fn a_helper_may_give_an_identity_token_or_nothing() {
    let server = MockServer::start(|request| match authorization(request) {
        "Bearer full" => manifest(),
        _ if request.text().ends_with("refresh_token=abc") => token("full", 60),
        _ if request.target.starts_with("/token") => token("anonymous", 60),
        "Bearer anonymous" => Response::new(404),
        _ => challenge(request),
    });
    let directory = TempDir::new().unwrap();
    let script = r#"echo '{"Username":"<token>","Secret":"abc"}'"#;
    let command = helper(&directory, script);
    resolve(&registry_with(&server, exec(&command, None)))
        .await
        .unwrap();

    let script = "echo credentials not found in native keychain; exit 1";
    let command = helper(&directory, script);
    let resolved = resolve(&registry_with(&server, exec(&command, None))).await;
    assert_eq!(resolved, Err(PullError::NotFound));
}

#[tokio::test]
async fn a_failing_helper_is_named() {
    let server = MockServer::start(|request| match request.target.as_str() {
        path if path.starts_with("/token") => Response::new(403),
        _ => challenge(request),
    });
    let directory = TempDir::new().unwrap();
    for (script, expected) in [
        ("echo no keychain; exit 3", "exit status: 3: no keychain"),
        (
            "echo hunter2",
            "not a JSON document with Username and Secret",
        ),
    ] {
        let command = helper(&directory, script);
        let resolved = resolve(&registry_with(&server, exec(&command, None))).await;
        let Err(PullError::LoginRefused(reason)) = resolved else {
            panic!("{resolved:?}");
        };
        assert!(reason.contains(expected), "{reason}");
        assert!(reason.contains("docker-credential-mock"), "{reason}");
        assert!(!reason.contains("hunter2"), "{reason}");
    }
    let missing = exec(Path::new("/nowhere/helper"), None);
    let resolved = resolve(&registry_with(&server, missing)).await;
    assert!(
        matches!(resolved, Err(PullError::LoginRefused(_))),
        "{resolved:?}"
    );
}
