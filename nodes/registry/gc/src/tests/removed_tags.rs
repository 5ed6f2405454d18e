//! Images whose tags retention removed: they stay while the tags can be restored, and only they go afterwards.

use std::time::Duration;

use roadstead_machine::{GcObject, Timestamp};
use roadstead_oci::Digest;
use roadstead_repository::{
    CollectOptions, HoldPeriods, ListKind, ManifestKey, ManifestUse, PullTimes, RemovedTag,
    removed_tags, store_time,
};
use roadstead_storage_driver::{FileStore as _, MemoryDriver, layout};

use crate::tests::mark::{HOUR, TestStore, digest_of, name, refers, revision};
use crate::*;

/// The tag as retention notes it. Negative hours have passed.
async fn removed(
    store: &TestStore,
    digest: &Digest,
    until: i32,
    released: &[&Digest],
) -> RemovedTag {
    let now = Timestamp::from(store_time(&*store.driver).await.unwrap());
    let span = until.unsigned_abs() * HOUR;
    RemovedTag {
        repository: name("a"),
        tag: "t".parse().unwrap(),
        digest: digest.clone(),
        pushed: Timestamp(1),
        // Times are cut to milliseconds.
        removed: now.plus(Duration::from_millis(1)),
        until: if until < 0 {
            now.minus(span)
        } else {
            now.plus(span)
        },
        released: released.iter().map(|digest| (*digest).clone()).collect(),
    }
}

impl TestStore {
    /// Removes the tag as retention does.
    async fn remove_tag(&self, listed: RemovedTag) {
        let tag = layout::tag(&listed.repository, &listed.tag);
        ListKind::Retention
            .record(&*self.driver, &[listed])
            .await
            .unwrap();
        self.driver.remove(&tag).await.unwrap();
    }

    /// The manifests that a collection removes, with other untagged ones or without.
    async fn removable(&mut self, untagged: bool) -> Vec<GcObject> {
        let marked = self.mark_for(untagged, HOUR, 2 * HOUR).await;
        let objects = marked.unneeded.into_iter().map(|it| it.object);
        let is_manifest = |object: &GcObject| matches!(object, GcObject::Revision { .. });
        objects.filter(is_manifest).collect()
    }

    async fn collect_offline(&self, delete_untagged: bool) -> CollectSummary {
        let options = CollectOptions {
            dry_run: false,
            delete_untagged,
        };
        let mut print = |_event| {};
        let collected = collect(
            &*self.driver,
            options,
            &self.mirrors,
            HoldPeriods::default(),
            &[],
            None,
            &mut print,
        );
        collected.await.unwrap()
    }
}

#[tokio::test]
async fn an_image_stays_while_its_tag_can_be_restored() {
    for mut store in TestStore::each_driver() {
        let layer = store.blob("a", "layer").await;
        let child = store.image("a", None, &layer, "").await;
        let index = store.index("a", Some("t"), &child).await;
        let signature = store.image("a", None, &layer, &refers(&index)).await;
        let untagged = store.image("a", None, &layer, " ").await;
        let listed = removed(&store, &index, 1, &[&index, &child]).await;
        store.remove_tag(listed).await;
        assert_eq!(store.removable(false).await, []);
        assert_eq!(store.removable(true).await, [revision("a", &untagged)]);
        assert_eq!(store.collect_offline(true).await.manifests, 1);
        for digest in [&index, &child, &signature] {
            assert!(store.has(&layout::revision_link(&name("a"), digest)).await);
            assert!(store.has(&layout::blob_data(digest)).await);
        }
        assert!(store.has(&layout::blob_data(&layer)).await);
    }
}

/// Online, the top of a tree goes first.
#[tokio::test]
async fn afterwards_the_image_goes_with_all_that_belongs_to_it_and_nothing_else() {
    for mut store in TestStore::each_driver() {
        let layer = store.blob("a", "layer").await;
        let (child, shared) = (
            store.image("a", None, &layer, "").await,
            store.image("a", None, &layer, " ").await,
        );
        let index = store.two("a", Some("t"), [&child, &shared]).await;
        let signature = store.image("a", None, &layer, &refers(&index)).await;
        let pinned = store.index("a", None, &shared).await;
        let listed = removed(&store, &index, -1, &[&index, &child, &shared]).await;
        store.remove_tag(listed).await;
        for expected in [vec![&index], vec![&child, &signature], vec![]] {
            let mut expected: Vec<_> = expected.into_iter().map(|it| revision("a", it)).collect();
            expected.sort();
            let mut found = store.removable(false).await;
            found.sort();
            assert_eq!(found, expected);
            store.remove(&found).await;
        }
        for kept in [&pinned, &shared] {
            assert!(store.has(&layout::revision_link(&name("a"), kept)).await);
        }
    }
}

#[tokio::test]
async fn a_stopped_registry_collects_the_same() {
    for store in TestStore::each_driver() {
        let layer = store.blob("a", "layer").await;
        let (child, shared) = (
            store.image("a", None, &layer, "").await,
            store.image("a", None, &layer, " ").await,
        );
        let index = store.two("a", Some("t"), [&child, &shared]).await;
        store.image("a", None, &layer, &refers(&index)).await;
        store.index("a", None, &shared).await;
        let listed = removed(&store, &index, -1, &[&index, &child, &shared]).await;
        store.remove_tag(listed).await;
        assert_eq!(store.collect_offline(false).await.manifests, 3);
        assert_eq!(store.collect_offline(false).await.manifests, 0);
        assert!(store.has(&layout::revision_link(&name("a"), &shared)).await);
        assert!(store.has(&layout::blob_data(&layer)).await);
    }
}

#[tokio::test]
async fn an_image_that_was_pushed_again_is_not_released() {
    for mut store in TestStore::each_driver() {
        let layer = store.blob("a", "layer").await;
        let image = store.image("a", Some("t"), &layer, "").await;
        let mut listed = removed(&store, &image, -1, &[&image]).await;
        listed.removed = listed.removed.minus(HOUR);
        store.remove_tag(listed).await;
        assert_eq!(store.removable(false).await, []);
        let other = store.image("a", Some("u"), &layer, " ").await;
        let listed = removed(&store, &other, -1, &[&other]).await;
        ListKind::Retention
            .record(&*store.driver, &[listed])
            .await
            .unwrap();
        assert_eq!(store.removable(false).await, [], "another tag has it");
    }
}

#[tokio::test]
async fn a_damaged_list_ends_the_collection() {
    for mut store in TestStore::each_driver() {
        let layer = store.blob("a", "layer").await;
        store.image("a", None, &layer, "").await;
        let path = "/roadstead/retention/removed/x".parse().unwrap();
        store.put(path, "roadstead removed tags 2\n").await;
        let refused = store
            .try_mark(true, HOUR, HOUR)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("/roadstead/retention/removed/x"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn lists_have_a_frozen_format() {
    let store = MemoryDriver::new();
    let tag = |tag: &str, released: &[&str]| RemovedTag {
        repository: name("team/app"),
        tag: tag.parse().unwrap(),
        digest: digest_of("one"),
        pushed: Timestamp(1_700_000_000_000),
        removed: Timestamp(1_800_000_000_000),
        until: Timestamp(1_800_000_600_000),
        released: released.iter().map(|text| digest_of(text)).collect(),
    };
    let tags = vec![tag("v1", &["one", "two"]), tag("v1.0", &[])];
    ListKind::Retention.record(&store, &tags).await.unwrap();
    let lists = removed_tags(&store).await.unwrap();
    let [list] = lists.as_slice() else {
        panic!("one list: {lists:?}");
    };
    assert_eq!(list.tags, tags);
    let directory = "/roadstead/retention/removed".parse().unwrap();
    let files = store.list(&directory, None, 10).await.unwrap();
    let path = directory.join(&files[0].name).unwrap();
    let golden = include_str!("../../../repository/tests/golden/removed-tags-1.txt");
    assert_eq!(store.get(&path, 1 << 20).await.unwrap(), golden);
}

#[tokio::test]
async fn an_image_stays_while_one_of_its_platforms_is_in_use() {
    for mut store in TestStore::each_driver() {
        let layer = store.blob("a", "layer").await;
        let child = store.image("a", None, &layer, "").await;
        let index = store.index("a", Some("t"), &child).await;
        let listed = removed(&store, &index, -1, &[&index, &child]).await;
        let now = listed.removed;
        store.remove_tag(listed).await;
        let long_ago = now.minus(PullTimes::DEFAULT_PERIOD + HOUR);
        for (until, removable) in [(long_ago, 1), (now.plus(HOUR), 0)] {
            let used = ManifestUse {
                pinned_until: Some(until),
                ..ManifestUse::default()
            };
            let mut pulls = PullTimes::default();
            pulls.add([(ManifestKey::of(&name("a"), &child), used)]);
            pulls.save(&*store.driver, now).await.unwrap();
            for untagged in [false, true] {
                assert_eq!(store.removable(untagged).await.len(), removable);
            }
        }
    }
}
