//! Logins with access tokens.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use roadstead_config::{AccessAction, AccessRule, AccessSettings};

use crate::{
    AccessToken, AccessTokenSecret, AccessTokenStore, AuthOptions, AuthRequest, AuthUnavailable,
    Authenticator, Denied, Granted, HtpasswdFile, RequiredAccess, TokenCredentials,
    TokensUnavailable, access_token_id,
};

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const URL: &str = "https://registry.example/auth/token";

/// Tokens of another node arrive with a refresh.
#[derive(Debug, Default)]
struct Tokens {
    known: Mutex<HashMap<[u8; 16], Arc<AccessToken>>>,
    elsewhere: Mutex<Vec<AccessToken>>,
    used: Mutex<Vec<String>>,
    is_away: bool,
}

impl AccessTokenStore for Tokens {
    fn get(&self, id: [u8; 16]) -> Result<Option<Arc<AccessToken>>, TokensUnavailable> {
        Ok(self.known.lock().unwrap().get(&id).cloned())
    }

    fn refresh(&self) -> BoxFuture<'_, Result<(), TokensUnavailable>> {
        let refresh = async {
            if self.is_away {
                return Err(TokensUnavailable);
            }
            let new = std::mem::take(&mut *self.elsewhere.lock().unwrap());
            let new = new.into_iter().map(|token| (token.id, Arc::new(token)));
            self.known.lock().unwrap().extend(new);
            Ok(())
        };
        refresh.boxed()
    }

    fn is_of_owner(&self, _token: &AccessToken, _accounts: &crate::UserAccounts) -> bool {
        true
    }

    fn record_use(&self, token: &AccessToken) {
        self.used.lock().unwrap().push(token.name.clone());
    }
}

struct Service {
    it: Authenticator,
    tokens: Arc<Tokens>,
    _directory: tempfile::TempDir,
}

fn rule(users: &[&str], repositories: &[&str], actions: &[AccessAction]) -> AccessRule {
    AccessRule {
        anonymous: users.is_empty(),
        users: users.iter().map(|user| (*user).to_owned()).collect(),
        repositories: repositories.iter().map(|name| (*name).to_owned()).collect(),
        actions: actions.to_vec(),
        ..AccessRule::default()
    }
}

/// Ann may push to `team/*`, and every client may pull `public/*`.
async fn service(tokens: Tokens) -> Service {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("htpasswd");
    std::fs::write(&file, HtpasswdFile::line("ann", "secret", 4).unwrap()).unwrap();
    let mut options = AuthOptions::htpasswd("Registry Realm", &file);
    options.guesses.delay = Duration::ZERO;
    let tokens = Arc::new(tokens);
    options.access_tokens = Some(Arc::<Tokens>::clone(&tokens));
    let push = [AccessAction::Pull, AccessAction::Push];
    options.access = Some(AccessSettings {
        rules: vec![
            rule(&["ann"], &["team/*"], &push),
            rule(&[], &["public/*"], &[AccessAction::Pull]),
        ],
        ..AccessSettings::default()
    });
    Service {
        it: Authenticator::build(options).await.unwrap(),
        tokens,
        _directory: directory,
    }
}

fn token(owner: Option<&str>, repositories: &[&str]) -> (String, AccessToken) {
    let secret = AccessTokenSecret::generate().unwrap();
    let hash = secret.hash();
    let token = AccessToken {
        id: access_token_id(&hash),
        name: "laptop".to_owned(),
        owner: owner.map(str::to_owned),
        groups: Vec::new(),
        hash,
        repositories: repositories.iter().map(|name| (*name).to_owned()).collect(),
        actions: vec![AccessAction::Pull, AccessAction::Push],
        expires: None,
        is_revoked: false,
    };
    (secret.expose().to_owned(), token)
}

fn push(name: &str) -> RequiredAccess {
    RequiredAccess::push(&name.parse().unwrap())
}

fn pull(name: &str) -> RequiredAccess {
    RequiredAccess::pull(&name.parse().unwrap())
}

impl Service {
    fn add(&self, token: AccessToken) {
        self.tokens.elsewhere.lock().unwrap().push(token);
    }

    async fn ask(&self, header: &str, wanted: &RequiredAccess) -> Result<Granted, Denied> {
        let request = AuthRequest {
            authorization: Some(header.as_bytes()),
            wanted,
            received_at: None,
            client: CLIENT,
            scheme: "https",
            host: Some("registry.example"),
            token_service: Some(URL),
        };
        self.it.authorize(request).await
    }

    /// Both ways to use the token: as the password, and for a token of the registry.
    async fn headers(&self, secret: &str) -> Vec<String> {
        let basic = format!("Basic {}", STANDARD.encode(format!("any:{secret}")));
        let service = self.it.token_service().unwrap();
        let login = TokenCredentials::Header(Some(basic.as_bytes()));
        let bearer = format!(
            "Bearer {}",
            service.issue(login, CLIENT).await.unwrap().token
        );
        vec![basic, bearer]
    }
}

#[tokio::test]
async fn a_user_s_token_allows_its_scope_within_the_user_s_rights() {
    let it = service(Tokens::default()).await;
    let (secret, token) = token(Some("ann"), &["team/app", "other/*"]);
    it.add(token);
    for header in it.headers(&secret).await {
        let granted = it.ask(&header, &push("team/app")).await.unwrap();
        assert_eq!(
            (granted.user(), granted.token()),
            (Some("ann"), Some("laptop"))
        );
        let shown = ["team/app", "team/b", "public/a", "other/a"];
        let shown = shown.map(|name| granted.shown().has(&name.parse().unwrap()));
        assert_eq!(shown, [true, false, true, false]);
        assert!(granted.shown().may_have("team/") && !granted.shown().may_have("other/"));
        assert!(!granted.may_everything());
        for refused in [push("team/b"), push("other/a"), push("public/a")] {
            let denied = it.ask(&header, &refused).await.unwrap_err();
            assert!(matches!(denied, Denied::Forbidden { .. }), "{refused:?}");
        }
        assert!(it.ask(&header, &pull("public/a")).await.is_ok());
    }
    assert!(
        it.tokens
            .used
            .lock()
            .unwrap()
            .iter()
            .all(|name| name == "laptop")
    );
    assert!(!it.tokens.used.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_robot_s_token_allows_exactly_its_scope() {
    let it = service(Tokens::default()).await;
    let (secret, token) = token(None, &["other/*"]);
    it.add(token);
    for header in it.headers(&secret).await {
        let granted = it.ask(&header, &push("other/a")).await.unwrap();
        assert_eq!(granted.user(), Some("robot:laptop"));
        assert!(it.ask(&header, &push("team/a")).await.is_err());
    }
}

#[tokio::test]
async fn ended_tokens_and_those_of_removed_users_are_refused() {
    let it = service(Tokens::default()).await;
    let (secret, valid) = token(Some("ann"), &["team/*"]);
    it.add(valid.clone());
    let headers = it.headers(&secret).await;
    let past = UNIX_EPOCH + Duration::from_secs(1);
    let changes = [
        AccessToken {
            is_revoked: true,
            ..valid.clone()
        },
        AccessToken {
            expires: Some(past),
            ..valid.clone()
        },
        AccessToken {
            owner: Some("eve".to_owned()),
            ..valid.clone()
        },
        AccessToken {
            hash: [0; 32],
            ..valid.clone()
        },
    ];
    for changed in changes {
        it.tokens
            .known
            .lock()
            .unwrap()
            .insert(valid.id, Arc::new(changed.clone()));
        for header in &headers {
            let denied = it.ask(header, &push("team/a")).await;
            assert!(
                matches!(denied, Err(Denied::Challenge { .. })),
                "{changed:?}"
            );
        }
    }
    it.tokens
        .known
        .lock()
        .unwrap()
        .insert(valid.id, Arc::new(valid));
    assert!(it.ask(&headers[0], &push("team/a")).await.is_ok());
}

#[tokio::test]
async fn unknown_tokens_are_limited_like_wrong_passwords() {
    let it = service(Tokens::default()).await;
    let (secret, _) = token(None, &["team/*"]);
    let header = format!("Basic {}", STANDARD.encode(format!("any:{secret}")));
    let mut throttled = false;
    for _guess in 0..50 {
        let denied = it.ask(&header, &push("team/a")).await.unwrap_err();
        throttled |= matches!(denied, Denied::Throttled { .. });
    }
    assert!(throttled);
}

#[tokio::test]
async fn without_the_metadata_service_only_known_tokens_are_accepted() {
    let it = service(Tokens {
        is_away: true,
        ..Tokens::default()
    })
    .await;
    let (secret, known) = token(None, &["team/*"]);
    it.tokens
        .known
        .lock()
        .unwrap()
        .insert(known.id, Arc::new(known));
    let (unknown, _) = token(None, &["team/*"]);
    let header = |secret: &str| format!("Basic {}", STANDARD.encode(format!("any:{secret}")));
    assert!(it.ask(&header(&secret), &push("team/a")).await.is_ok());
    for _attempt in 0..50 {
        let denied = it
            .ask(&header(&unknown), &push("team/a"))
            .await
            .unwrap_err();
        assert_eq!(denied, Denied::Unavailable(AuthUnavailable::NoAccessTokens));
    }
}
