use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use roadstead_oci::Algorithm;
use tokio::time::{Instant, sleep};

use super::*;
use crate::{CacheOptions, TrustedWhile};

const LEASE: Duration = Duration::from_millis(900);

/// A cache, and a store with one tag.
struct Fixture {
    cache: Cache,
    name: Name,
    tag: Tag,
    stored: Mutex<Option<Digest>>,
    reads: AtomicUsize,
}

fn digest(text: &str) -> Digest {
    Digest::of(Algorithm::Sha256, text.as_bytes())
}

impl Fixture {
    async fn new(is_alone: bool, options: CacheOptions) -> Self {
        let start = Instant::now();
        let leases = Some(LeaseOptions {
            clock: Arc::new(move || start.elapsed()),
            tag_lease: LEASE,
            is_alone,
        });
        let options = CacheOptions { leases, ..options };
        Self {
            cache: Cache::build(options, None).await,
            name: "app".parse().unwrap(),
            tag: "v1".parse().unwrap(),
            stored: Mutex::new(Some(digest("old"))),
            reads: AtomicUsize::new(0),
        }
    }

    async fn alone() -> Self {
        Self::new(true, CacheOptions::default()).await
    }

    fn store(&self, image: Option<&str>) {
        *self.stored.lock() = image.map(digest);
    }

    async fn pull(&self) -> Option<Digest> {
        self.pull_slowly(Duration::ZERO).await
    }

    /// The store's answer takes this long to arrive.
    async fn pull_slowly(&self, delay: Duration) -> Option<Digest> {
        let read = || {
            self.reads.fetch_add(1, Ordering::SeqCst);
            let found = self.stored.lock().clone();
            async move {
                sleep(delay).await;
                Ok::<_, ()>(found)
            }
        };
        self.cache.tag(&self.name, &self.tag, read).await.unwrap()
    }

    fn reads(&self) -> usize {
        self.reads.load(Ordering::SeqCst)
    }
}

#[tokio::test(start_paused = true)]
async fn a_hot_tag_is_renewed_in_the_background() {
    let test = Fixture::alone().await;
    let delay = Duration::from_millis(20);
    test.pull_slowly(delay).await;
    for _ in 0..1000 {
        let asked = Instant::now();
        assert_eq!(test.pull_slowly(delay).await, Some(digest("old")));
        assert_eq!(asked.elapsed(), Duration::ZERO);
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(test.reads(), 16, "in ten seconds");
}

#[tokio::test(start_paused = true)]
async fn a_lease_counts_from_the_start_of_the_read() {
    let test = Fixture::alone().await;
    test.pull_slowly(LEASE).await;
    test.store(Some("new"));
    assert_eq!(test.pull().await, Some(digest("new")));
}

#[tokio::test(start_paused = true)]
async fn a_read_in_flight_during_a_drop_is_not_kept() {
    let test = Fixture::alone().await;
    let moving = async {
        sleep(Duration::from_millis(10)).await;
        test.store(Some("new"));
        let change = TagChange::Written;
        test.cache.drop_tag(&test.name, &test.tag, change);
    };
    tokio::join!(test.pull_slowly(Duration::from_millis(20)), moving);
    assert_eq!(test.pull().await, Some(digest("new")));
}

#[tokio::test(start_paused = true)]
async fn misses_and_failures_are_not_kept() {
    let test = Fixture::alone().await;
    test.store(None);
    assert_eq!(test.pull().await, None);
    let failed = test.cache.tag(&test.name, &test.tag, || ready(Err(())));
    assert_eq!(failed.await, Err(()));
    test.store(Some("new"));
    assert_eq!(test.pull().await, Some(digest("new")));
}

#[tokio::test(start_paused = true)]
async fn a_tag_is_read_each_time_while_a_manifest_of_its_repository_is_announced() {
    let test = Fixture::alone().await;
    test.pull().await;
    let manifest = CacheKey::manifest(&test.name, &digest("any"));
    let removal = test.cache.begin_removal(&manifest).await;
    test.pull().await;
    test.store(Some("new"));
    assert_eq!(test.pull().await, Some(digest("new")));
    test.store(None);
    removal.end().await;
    assert_eq!(test.pull().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_node_trusts_no_tag_from_before_a_gap() {
    let test = Fixture::new(false, CacheOptions::default()).await;
    test.pull().await;
    test.pull().await;
    assert_eq!(test.reads(), 2);
    test.store(Some("new"));
    test.cache.trust_tags_until(LEASE / 2);
    assert_eq!(test.pull().await, Some(digest("new")));
    test.pull().await;
    assert_eq!(test.reads(), 3);
    sleep(LEASE / 2).await;
    test.store(None);
    assert_eq!(test.pull().await, None);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_trusted_without_the_claim_or_in_a_read_only_registry() {
    let is_held = Arc::new(AtomicBool::new(true));
    let held = Arc::clone(&is_held);
    let claimed = CacheOptions {
        trusted_while: TrustedWhile::new(move || held.load(Ordering::SeqCst)),
        ..CacheOptions::default()
    };
    let read_only = CacheOptions {
        trusted_while: TrustedWhile::new(|| false),
        ..CacheOptions::default()
    };
    for options in [claimed, read_only] {
        let test = Fixture::new(true, options).await;
        let key = CacheKey::blob(&test.name, &digest("layer"));
        test.pull().await;
        test.cache
            .lease_link(test.cache.read_generation(), &key, Some(5));
        is_held.store(false, Ordering::SeqCst);
        test.store(None);
        assert_eq!(test.pull().await, None);
        assert_eq!(test.cache.leased_size(&key), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leased_link_ends_with_its_time_or_a_removal_and_proves_nothing() {
    let Fixture { cache, name, .. } = Fixture::alone().await;
    let key = CacheKey::blob(&name, &digest("layer"));
    cache.lease_link(cache.read_generation(), &key, None);
    assert!(cache.is_leased(&key));
    sleep(LINK_LEASE / 2).await;
    cache.lease_link(cache.read_generation(), &key, Some(5));
    cache.lease_link(cache.read_generation(), &key, None);
    assert_eq!(cache.leased_size(&key), Some(5));
    assert_eq!(cache.find(&key), None);
    sleep(LINK_LEASE / 2).await;
    assert_eq!(cache.leased_size(&key), None);
    let before = cache.read_generation();
    cache.lease_link(before, &key, Some(5));
    cache.begin_removal(&key).await.end().await;
    assert_eq!(cache.leased_size(&key), None);
    cache.lease_link(before, &key, Some(5));
    assert_eq!(cache.leased_size(&key), None);
}
