//! Tokens between sites.

use roadstead_auth::{AccessTokenStore as _, AccountSource};
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_storage_driver::MemoryDriver;
use roadstead_util::system_clock;
use tempfile::NamedTempFile;

use super::*;
use crate::NewAccessToken;

const FROZEN: &str = include_str!("../../../tests/golden/site-tokens-1.json");
const ANN: &str = "ann:$2y$05$abcdefghijklmnopqrstuuMWrLxKXMfVS1ZSTF2gu1e7zKTr5Xl2e\n";

struct TestSite {
    cache: AccessTokenCache,
    users: AccountSource,
    file: NamedTempFile,
}

impl TestSite {
    fn new(users: &str) -> Self {
        let log = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let cache = AccessTokenCache::new(log, Arc::new(MemoryDriver::new()), true, system_clock());
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), users).unwrap();
        let users = AccountSource::watch(file.path().to_owned()).unwrap();
        cache.0.users.set(users.clone()).unwrap();
        Self { cache, users, file }
    }

    async fn create(&self, name: &str, owner: Option<&str>) -> AccessTokenId {
        let new = NewAccessToken {
            name: name.to_owned(),
            owner: owner.map(str::to_owned),
            repositories: vec!["team/**".to_owned()],
            actions: vec!["pull".to_owned()],
            ..NewAccessToken::default()
        };
        self.cache.admin().create(new).await.unwrap().id
    }

    async fn revoke(&self, id: AccessTokenId) {
        let (admin, now) = (self.cache.admin(), system_clock()());
        admin.revoke_ids(&[id], "ann", now).await.unwrap();
    }

    /// What a running registry does after each change.
    async fn settle(&self) {
        self.cache.refresh_now().await.unwrap();
        self.cache.keep_once(&self.users).await.unwrap();
    }

    async fn document(&self) -> Vec<u8> {
        self.settle().await;
        let document = self.cache.for_site(None, Duration::ZERO).await;
        document.unwrap().unwrap()
    }

    async fn take(&self, document: &[u8]) -> TakenTokens {
        self.cache.take_from_site("us", document).await.unwrap()
    }

    fn accepts(&self, id: AccessTokenId) -> bool {
        let token = self.cache.get(id.0).unwrap();
        token.is_some_and(|token| !token.is_revoked)
    }
}

#[tokio::test]
async fn a_revocation_at_either_site_wins_over_every_older_document() {
    let (us, eu, third) = (TestSite::new(""), TestSite::new(""), TestSite::new(""));
    let id = us.create("ci", None).await;
    let older = us.document().await;
    eu.take(&older).await;
    assert!(eu.accepts(id));
    eu.revoke(id).await;
    let newer = eu.document().await;
    for site in [&us, &eu, &third] {
        site.take(&newer).await;
        site.take(&older).await;
        assert!(!site.accepts(id));
    }
}

#[tokio::test]
async fn a_revocation_without_its_token_is_kept_and_passed_on() {
    let (us, eu) = (TestSite::new(""), TestSite::new(""));
    let id = us.create("ci", None).await;
    let valid = us.document().await;
    let revoked = format!(r#"{{"format":1,"tokens":{{}},"revoked":{{"{id}":"ann"}}}}"#);
    eu.take(revoked.as_bytes()).await;
    eu.take(&valid).await;
    assert!(!eu.accepts(id));
    us.take(&eu.document().await).await;
    assert!(!us.accepts(id));
}

#[tokio::test]
async fn tokens_of_one_name_both_work_and_the_exchange_comes_to_rest() {
    let (us, eu) = (TestSite::new(""), TestSite::new(""));
    let ids = [us.create("ci", None).await, eu.create("ci", None).await];
    eu.take(&us.document().await).await;
    us.take(&eu.document().await).await;
    let document = us.document().await;
    eu.settle().await;
    assert!(ids.iter().all(|id| us.accepts(*id) && eu.accepts(*id)));

    let before = eu.cache.read(Duration::ZERO).await.unwrap().version();
    eu.take(&document).await;
    let after = eu.cache.read(Duration::ZERO).await.unwrap().version();
    assert_eq!(before, after);
    let known = Digest::of(Algorithm::CANONICAL, &document);
    let unchanged = us.cache.for_site(Some(&known), Duration::ZERO).await;
    assert_eq!(unchanged.unwrap(), None);
}

#[tokio::test]
async fn a_token_waits_for_its_owner() {
    let (us, eu) = (TestSite::new(ANN), TestSite::new(""));
    let id = us.create("laptop", Some("ann")).await;
    let document = us.document().await;
    let taken = eu.take(&document).await;
    assert_eq!(Vec::from_iter(taken.unknown_owners), ["ann"]);
    assert!(!eu.accepts(id));
    std::fs::write(eu.file.path(), ANN).unwrap();
    assert_eq!(eu.take(&document).await, TakenTokens::default());
    eu.settle().await;
    assert!(eu.accepts(id));
}

#[tokio::test]
async fn the_document_has_no_hash_that_signs_and_replaces_no_token() {
    let us = TestSite::new("");
    let id = us.create("ci", None).await;
    let document = String::from_utf8(us.document().await).unwrap();
    let eu = TestSite::new("");
    eu.take(document.as_bytes()).await;
    let [own, copied] = [&us, &eu].map(|site| site.cache.get(id.0).unwrap().unwrap());
    assert_ne!(own.hash, copied.hash);
    eu.take(document.replace("team/**", "**").as_bytes()).await;
    let kept = eu.cache.get(id.0).unwrap().unwrap();
    assert_eq!(kept.repositories, ["team/**"]);
}

#[tokio::test]
async fn the_format_is_frozen_and_of_another_only_revocations_count() {
    let (token, revoked) = (AccessTokenId([1; 16]), AccessTokenId([2; 16]));
    for (document, unreadable) in [
        (FROZEN.to_owned(), 0),
        (FROZEN.replace(r#""format":1"#, r#""format":2"#), 1),
        (FROZEN.replace("owner", "x"), 1),
        (FROZEN.replace("laptop", "storage receipt"), 1),
        (FROZEN.replace("shop/", &"x".repeat(5000)), 1),
    ] {
        let eu = TestSite::new("");
        assert_eq!(eu.take(document.as_bytes()).await.unreadable, unreadable);
        assert_eq!(eu.accepts(token), unreadable == 0);
        assert!(eu.cache.known().list.revocation(revoked).is_some());
    }
    let eu = TestSite::new("");
    let taken = eu.cache.take_from_site("us", b"<html>").await;
    assert!(matches!(taken, Err(AccessTokenError::NoTokenList)));
}
