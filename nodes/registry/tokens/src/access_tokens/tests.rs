//! Access tokens in the memory of a node.

use std::time::SystemTime;

use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_storage_driver::MemoryDriver;

use super::*;

fn metadata() -> Arc<dyn Metadata> {
    let clock = roadstead_util::system_clock();
    Arc::new(LocalMetadata::open(LogLocation::Memory, clock).unwrap())
}

fn cache(metadata: &Arc<dyn Metadata>) -> AccessTokenCache {
    let store = Arc::new(MemoryDriver::new());
    AccessTokenCache::new(
        Arc::clone(metadata),
        store,
        true,
        roadstead_util::system_clock(),
    )
}

fn robot(name: &str) -> NewAccessToken {
    NewAccessToken {
        name: name.to_owned(),
        repositories: vec!["team/**".to_owned()],
        actions: vec!["pull".to_owned(), "later-action".to_owned()],
        ..NewAccessToken::default()
    }
}

fn users() -> (AccountSource, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    (AccountSource::watch(file.path().to_owned()).unwrap(), file)
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let look = async {
        while !holds() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_mins(1), look).await.expect(what);
}

#[tokio::test]
async fn a_new_token_is_known_after_a_refresh_and_its_revocation_follows() {
    let metadata = metadata();
    let (admin, cache) = (
        AccessTokenAdmin::new(Arc::clone(&metadata), None),
        cache(&metadata),
    );
    let mut new = robot("ci");
    new.actions.truncate(1);
    let created = admin.create(new).await.unwrap();
    let id = created.id.0;
    assert_eq!(cache.get(id), Ok(None));
    cache.refresh().await.unwrap();
    let token = cache.get(id).unwrap().unwrap();
    assert_eq!(
        (token.hash, token.is_revoked),
        (created.secret.hash(), false)
    );
    let ended = CancellationToken::new();
    let (users, _file) = users();
    let following = tokio::spawn(
        cache
            .clone()
            .follow(users, oneshot::channel().0, ended.clone()),
    );
    let now = SystemTime::from(metadata.now().await.unwrap());
    admin.revoke("ci", None, "ann", now).await.unwrap();
    until("the revocation is known", || {
        cache.get(id).unwrap().is_some_and(|token| token.is_revoked)
    })
    .await;
    ended.cancel();
    following.await.unwrap();
}

#[tokio::test]
async fn the_day_of_the_last_use_is_recorded() {
    let metadata = metadata();
    let (admin, cache) = (
        AccessTokenAdmin::new(Arc::clone(&metadata), None),
        cache(&metadata),
    );
    let mut new = robot("ci");
    new.actions.truncate(1);
    let created = admin.create(new).await.unwrap();
    cache.refresh().await.unwrap();
    let token = cache.get(created.id.0).unwrap().unwrap();
    for _use in 0..3 {
        cache.record_use(&token);
    }
    cache.0.uses.report(&*metadata).await;
    let tokens = admin.list().await.unwrap();
    let record = tokens.get(created.id).unwrap();
    assert!(record.last_used.is_some());
}

#[tokio::test]
async fn without_the_metadata_service_tokens_are_trusted_for_a_limited_time() {
    let metadata = metadata();
    let (admin, cache) = (
        AccessTokenAdmin::new(Arc::clone(&metadata), None),
        cache(&metadata),
    );
    let mut new = robot("ci");
    new.actions.truncate(1);
    let id = admin.create(new).await.unwrap().id.0;
    cache.refresh().await.unwrap();
    tokio::time::pause();
    tokio::time::advance(TRUSTED_FOR.saturating_sub(Duration::from_mins(1))).await;
    assert!(cache.get(id).unwrap().is_some());
    tokio::time::advance(Duration::from_mins(2)).await;
    assert_eq!(cache.get(id), Err(TokensUnavailable));
    cache.refresh().await.unwrap();
    assert!(cache.get(id).unwrap().is_some());
}

#[tokio::test]
async fn without_the_log_the_storage_counts_and_saved_hashes_complete_it() {
    let (store, clock) = (Arc::new(MemoryDriver::new()), roadstead_util::system_clock);
    let node = || {
        AccessTokenCache::new(
            metadata(),
            Arc::<MemoryDriver>::clone(&store),
            true,
            clock(),
        )
    };
    let new = |name: &str| NewAccessToken {
        actions: vec!["pull".to_owned()],
        ..robot(name)
    };
    let (admin, cold, (users, _file)) = (node().admin(), node(), users());
    let saved = admin.create(new("saved")).await.unwrap();
    let later = admin.create(new("later")).await.unwrap();
    cold.begin_without_log(&[saved.secret.hash()]);
    cold.keep_once(&users).await.unwrap();
    let known = |created: &CreatedAccessToken| cold.get(created.id.0).unwrap().unwrap();
    assert_eq!(known(&saved).hash, saved.secret.hash());
    assert_ne!(known(&later).hash, later.secret.hash());

    admin.revoke("saved", None, "ann", clock()()).await.unwrap();
    cold.keep_once(&users).await.unwrap();
    assert!(known(&saved).is_revoked && !known(&later).is_revoked);
    tokio::time::pause();
    tokio::time::advance(TRUSTED_FOR + Duration::from_mins(1)).await;
    assert_eq!(cold.get(later.id.0), Err(TokensUnavailable));
}

#[tokio::test]
async fn invalid_tokens_are_not_created() {
    let admin = AccessTokenAdmin::new(metadata(), None);
    let unlimited = NewAccessToken {
        actions: Vec::new(),
        ..robot("ci")
    };
    let elsewhere = NewAccessToken {
        repositories: vec!["Team/*".to_owned()],
        actions: vec!["pull".to_owned()],
        ..robot("ci")
    };
    for (new, expected) in [
        (robot(""), "the name \"\" is invalid"),
        (robot("a$b"), "the name \"a$b\" is invalid"),
        (robot("ci"), "the action \"later-action\" is unknown"),
        (unlimited, "needs repositories and actions"),
        (elsewhere, "no repository name matches \"Team/*\""),
    ] {
        let error = admin.create(new).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(admin.list().await.unwrap().iter().count(), 0);
}

#[tokio::test]
async fn a_name_that_several_owners_use_needs_an_owner_or_an_id() {
    let metadata = metadata();
    let admin = AccessTokenAdmin::new(Arc::clone(&metadata), None);
    let of = |owner: &str| NewAccessToken {
        name: "laptop".to_owned(),
        owner: Some(owner.to_owned()),
        ..NewAccessToken::default()
    };
    let (ann, bob) = (
        admin.create(of("ann")).await.unwrap(),
        admin.create(of("bob")).await.unwrap(),
    );
    assert!(matches!(
        admin.create(of("ann")).await,
        Err(AccessTokenError::NameTaken)
    ));
    let now = SystemTime::from(metadata.now().await.unwrap());
    let ambiguous = admin.revoke("laptop", None, "x", now).await;
    assert!(matches!(ambiguous, Err(AccessTokenError::Ambiguous { .. })));
    assert_eq!(
        admin
            .revoke(
                "laptop",
                Some(TokenOwner {
                    name: "ann",
                    oidc: None,
                    administered: None,
                }),
                "x",
                now
            )
            .await
            .unwrap()
            .id,
        ann.id
    );
    assert_eq!(
        admin
            .revoke(&bob.id.to_string(), None, "x", now)
            .await
            .unwrap()
            .id,
        bob.id
    );
    let gone = admin.revoke("laptop", None, "x", now).await;
    assert!(matches!(gone, Err(AccessTokenError::Unknown(_))));
}

#[tokio::test]
async fn a_revocation_outlasts_the_record_of_its_token() {
    let (metadata, store) = (metadata(), Arc::new(MemoryDriver::new()));
    let node = |log: &Arc<dyn Metadata>, days: u64| {
        let ahead = Duration::from_hours(24 * days);
        let clock: Clock = Arc::new(move || roadstead_util::system_clock()() + ahead);
        AccessTokenCache::new(
            Arc::clone(log),
            Arc::<MemoryDriver>::clone(&store),
            true,
            clock,
        )
    };
    let (admin, now) = (node(&metadata, 0).admin(), roadstead_util::system_clock()());
    let new = |name: &str, expires| NewAccessToken {
        actions: vec!["pull".to_owned()],
        expires,
        ..robot(name)
    };
    let id = admin.create(new("lasting", None)).await.unwrap().id;
    let brief = new("brief", Some(now + Duration::from_hours(1)));
    admin.create(brief).await.unwrap();
    let record = admin.list().await.unwrap().get(id).unwrap().clone();
    admin.revoke("lasting", None, "ann", now).await.unwrap();

    let (users, _file) = users();
    node(&metadata, 31).keep_once(&users).await.unwrap();
    let directory = "/roadstead/tokens".parse().unwrap();
    let paths = <dyn Driver>::list_paths(&*store, &directory).await.unwrap();
    let mut names: Vec<_> = paths.iter().map(|it| it.name().to_owned()).collect();
    names.retain(|name| name != "marks");
    assert_eq!(names, [format!("{id}.revoked")]);

    let older = self::metadata();
    let creation = admin::creation(id, record.token, Vec::new());
    AccessTokenLog::propose(&older, creation).await.unwrap();
    let later = node(&older, 32);
    later.refresh().await.unwrap();
    assert!(later.get(id.0).unwrap().unwrap().is_revoked);
}
