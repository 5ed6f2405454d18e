use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use roadstead_config::{AccessAction, AccessRule, AccessSettings};
use roadstead_util::Clock;

use super::*;
use crate::{AuthOptions, Authenticator, HtpasswdFile, RequiredAccess, TokenCredentials, TokenKey};

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn set_password(file: &Path, password: &str) {
    fs::write(file, HtpasswdFile::line("ann", password, 4).unwrap()).unwrap();
}

/// A node with the shared key; anonymous requests may pull.
async fn node(file: &Path, clock: Clock) -> Authenticator {
    let mut options = AuthOptions::htpasswd("Registry Realm", file);
    options.guesses.delay = Duration::ZERO;
    options.token_keys = Some(TokenKey::from([7; 32]).into());
    let rule = |anonymous, actions: &[AccessAction]| AccessRule {
        anonymous,
        users: (!anonymous).then(|| "*".to_owned()).into_iter().collect(),
        actions: actions.to_vec(),
        ..AccessRule::default()
    };
    options.access = Some(AccessSettings {
        rules: vec![
            rule(true, &[AccessAction::Pull]),
            rule(false, &[AccessAction::Pull, AccessAction::Delete]),
        ],
        ..AccessSettings::default()
    });
    Authenticator::build_at(options, clock).await.unwrap()
}

#[tokio::test]
async fn every_node_accepts_a_session_until_it_expires_or_the_password_changes() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("htpasswd");
    set_password(&file, "secret");
    let seconds = Arc::new(AtomicU64::new(1_790_000_000));
    let clock: Clock = {
        let seconds = Arc::clone(&seconds);
        Arc::new(move || {
            SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.load(Ordering::Relaxed))
        })
    };
    let first = node(&file, Arc::clone(&clock)).await;
    let second = node(&file, clock).await;
    let (here, there) = (first.sessions().unwrap(), second.sessions().unwrap());
    let wrong = here.open("ann", "guess", CLIENT).await;
    assert!(matches!(wrong, Err(Denied::Challenge { .. })));
    let session = here.open("ann", "secret", CLIENT).await.unwrap().token;

    let granted = there.resume(&session, CLIENT).await.unwrap();
    assert_eq!(granted.user(), Some("ann"));
    let delete = RequiredAccess::delete(&"a".parse().unwrap());
    assert!(granted.may(&delete) && !granted.administers());
    let anonymous = first.anonymous().unwrap();
    assert!(!anonymous.may(&delete));

    seconds.fetch_add(SESSION_LIFETIME.as_secs() - 1, Ordering::Relaxed);
    assert!(there.resume(&session, CLIENT).await.is_some());
    seconds.fetch_add(1, Ordering::Relaxed);
    assert!(there.resume(&session, CLIENT).await.is_none(), "expired");

    let session = here.open("ann", "secret", CLIENT).await.unwrap().token;
    set_password(&file, "another");
    assert!(
        there.resume(&session, CLIENT).await.is_none(),
        "other password"
    );
}

/// A stolen token of a client must not open the page for longer than five minutes.
#[tokio::test]
async fn tokens_of_clients_are_no_sessions() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("htpasswd");
    set_password(&file, "secret");
    let node = node(&file, roadstead_util::system_clock()).await;
    let login = TokenCredentials::Form {
        user: "ann",
        password: "secret",
    };
    let service = node.token_service().unwrap();
    let token = service.issue(login, CLIENT).await.unwrap().token;
    let sessions = node.sessions().unwrap();
    assert!(sessions.resume(&token, CLIENT).await.is_none());
    assert!(sessions.resume("", CLIENT).await.is_none());
}
