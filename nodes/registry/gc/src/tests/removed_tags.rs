//! Images whose tags retention removed: they stay while the tags can be restored, and only they go afterwards.

use std::time::Duration;

use roadstead_journal::Journal;
use roadstead_machine::{GcObject, Timestamp};
use roadstead_oci::Digest;
use roadstead_repository::{
    CollectOptions, HoldPeriods, ImageNote, ManifestKey, ManifestUse, NoteKind, PullTimes,
    store_time,
};
use roadstead_storage_driver::layout;

use crate::tests::mark::{HOUR, TestStore, name, refers, revision};
use crate::*;

/// The tag as retention notes it. Negative hours have passed.
async fn removed(
    store: &TestStore,
    digest: &Digest,
    until: i32,
    released: &[&Digest],
) -> ImageNote {
    let now = Timestamp::from(store_time(&*store.driver).await.unwrap());
    let span = until.unsigned_abs() * HOUR;
    // Times are cut to milliseconds.
    let at = now.plus(Duration::from_millis(1));
    ImageNote {
        tag: "t".parse().ok(),
        pushed: Timestamp(1),
        until: if until < 0 {
            now.minus(span)
        } else {
            now.plus(span)
        },
        parts: released.iter().map(|digest| (*digest).clone()).collect(),
        ..ImageNote::new(NoteKind::Removal, &name("a"), digest, at)
    }
}

impl TestStore {
    /// Removes the tag as retention does.
    async fn remove_tag(&self, note: ImageNote) {
        let tag = layout::tag(&note.repository, &note.listed_tag());
        Journal::save_notes(&*self.driver, &[note]).await.unwrap();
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
        let note = removed(&store, &index, 1, &[&index, &child]).await;
        store.remove_tag(note).await;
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
        let note = removed(&store, &index, -1, &[&index, &child, &shared]).await;
        store.remove_tag(note).await;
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
        let note = removed(&store, &index, -1, &[&index, &child, &shared]).await;
        store.remove_tag(note).await;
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
        let mut note = removed(&store, &image, -1, &[&image]).await;
        note.at = note.at.minus(HOUR);
        note.since = note.at;
        store.remove_tag(note).await;
        assert_eq!(store.removable(false).await, []);
        let other = store.image("a", Some("u"), &layer, " ").await;
        let note = removed(&store, &other, -1, &[&other]).await;
        Journal::save_notes(&*store.driver, &[note]).await.unwrap();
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
async fn an_undo_list_that_is_not_migrated_keeps_its_image() {
    for mut store in TestStore::each_driver() {
        let layer = store.blob("a", "layer").await;
        let image = store.image("a", None, &layer, "").await;
        assert_eq!(store.removable(true).await, [revision("a", &image)]);

        let note = removed(&store, &image, 1, &[]).await;
        let (Timestamp(at), Timestamp(until)) = (note.at, note.until);
        let list = format!("roadstead removed tags 1\na t {image} 1 {at} {until} {image}\n");
        let path = "/roadstead/retention/removed/x".parse().unwrap();
        store.put(path, list).await;
        assert_eq!(store.removable(true).await, []);
    }
}

#[tokio::test]
async fn an_image_stays_while_one_of_its_platforms_is_in_use() {
    for mut store in TestStore::each_driver() {
        let layer = store.blob("a", "layer").await;
        let child = store.image("a", None, &layer, "").await;
        let index = store.index("a", Some("t"), &child).await;
        let note = removed(&store, &index, -1, &[&index, &child]).await;
        let now = note.at;
        store.remove_tag(note).await;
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
