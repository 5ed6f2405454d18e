//! Collections of a store that has mirrors beside pushed images.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use roadstead_machine::GcObject;
use roadstead_repository::{CollectOptions, DigestId, FetchRecord, HoldPeriods, MirrorScope};
use roadstead_storage_driver::layout;

use crate::tests::mark::{HOUR, TestStore, data, digest_of, layer, name};
use crate::*;

const HUB: &str = "hub/library/nginx";

fn with_mirror(mut store: TestStore) -> TestStore {
    store.mirrors = MirrorScope::Below(vec![name("hub")]);
    store
}

/// Records all present content of the mirror as fetched.
async fn record_fetched(store: &mut TestStore) {
    let read = store
        .inventory
        .read_holdings(&*store.driver, &store.mirrors);
    for mut holdings in read.await.unwrap() {
        let content = &holdings.content;
        let manifests = content.manifests.iter().map(|it| &it.link);
        let all = manifests.chain(&content.layers).map(|it| it.name).collect();
        let records = holdings.adopt(&all, &store.inventory);
        let written = FetchRecord::write(&*store.driver, &holdings.content.name, &records);
        written.await.unwrap();
    }
}

#[tokio::test]
async fn a_damaged_manifest_that_no_mirror_fetched_keeps_its_layers() {
    for store in TestStore::each_driver() {
        let mut store = with_mirror(store);
        let cached = store.blob(HUB, "cached").await;
        store.image(HUB, Some("cached"), &cached, "").await;
        record_fetched(&mut store).await;
        let pushed = store.blob(HUB, "pushed").await;
        let image = store.image(HUB, Some("pushed"), &pushed, "").await;
        store.put(layout::blob_data(&image), "").await;
        let marked = store.mark().await;
        assert_eq!((marked.unneeded, marked.damaged.len()), (Vec::new(), 1));
        let read = store
            .inventory
            .read_holdings(&*store.driver, &store.mirrors);
        let (cached, unmanaged) = read.await.unwrap().remove(0).split();
        assert_eq!((cached.manifests.len(), cached.layers.len()), (1, 0));
        assert_eq!((unmanaged.images, unmanaged.links.len()), (1, 3));
    }
}

#[tokio::test]
async fn missing_content_of_a_mirror_ends_no_collection() {
    for store in TestStore::each_driver() {
        let mut store = with_mirror(store);
        let orphan = store.blob("a", "orphan").await;
        let cached = store.blob(HUB, "cached").await;
        let untagged = store.image(HUB, None, &cached, "").await;
        // An index whose other platforms were never pulled, and content that another registry has expired.
        store.index(HUB, Some("latest"), &digest_of("arm64")).await;
        let expired = digest_of("expired");
        let link = layout::revision_link(&name(HUB), &expired);
        store.put(link, expired.to_string()).await;
        let layers = store.image(HUB, Some("old"), &expired, "").await;
        store
            .put(layout::layer_link(&name(HUB), &expired), "")
            .await;
        record_fetched(&mut store).await;
        let marked = store.mark().await;
        assert_eq!(marked.damaged, []);
        let objects: Vec<GcObject> = marked.unneeded.into_iter().map(|it| it.object).collect();
        assert_eq!(objects, [layer("a", &orphan), data(&orphan)]);
        let options = CollectOptions {
            dry_run: false,
            delete_untagged: true,
        };
        let collected = collect(
            &*store.driver,
            options,
            &store.mirrors,
            HoldPeriods::default(),
            &[],
            None,
            &mut |_| {},
        )
        .await;
        let collected = collected.unwrap();
        assert_eq!((collected.manifests, collected.blobs), (0, 1));
        for digest in [&untagged, &cached, &layers] {
            assert!(store.has(&layout::blob_data(digest)).await, "{digest}");
        }
    }
}

#[tokio::test]
async fn data_stays_for_links_and_for_references_of_pushed_images() {
    for store in TestStore::each_driver() {
        let mut store = with_mirror(store);
        let [evicted, linked, pushed] = ["evicted", "linked", "pushed"].map(digest_of);
        for content in ["evicted", "linked", "pushed"] {
            store.blob(HUB, content).await;
        }
        store.blob("hub/other", "linked").await;
        store.image("a", Some("t"), &pushed, "").await;
        // The manifest of the mirror stays, and can fetch its layers again.
        for digest in [&evicted, &linked, &pushed] {
            store.image(HUB, Some("t"), digest, "").await;
            let link = layout::layer_link(&name(HUB), digest);
            store.driver.remove(&link).await.unwrap();
        }
        record_fetched(&mut store).await;
        let asked = BTreeSet::from([&evicted, &linked, &pushed].map(data));
        let policy = MarkPolicy {
            untagged: false,
            grace: Duration::ZERO,
            now: SystemTime::UNIX_EPOCH,
            only: Some(&asked),
            limit: 1000,
            mirrors: &store.mirrors,
            periods: HoldPeriods::default(),
            unsaved_uses: &[],
            journal: None,
            may_be_empty: false,
        };
        let marked = mark(
            &*store.driver,
            &mut store.inventory,
            &policy,
            MarkExtent::All,
        )
        .await
        .unwrap();
        let objects: Vec<GcObject> = marked.unneeded.into_iter().map(|it| it.object).collect();
        assert_eq!(objects, [data(&evicted)]);
    }
}

#[tokio::test]
async fn the_content_of_mirrors_is_read_with_its_sizes() {
    for store in TestStore::each_driver() {
        let mut store = with_mirror(store);
        store.blob("a", "pushed").await;
        let content = store.blob(HUB, "content").await;
        let image = store.image(HUB, Some("t"), &content, "").await;
        let index = store.index(HUB, None, &image).await;
        record_fetched(&mut store).await;
        let (driver, mirrors) = (&*store.driver, &store.mirrors);
        let held = store
            .inventory
            .read_holdings(driver, mirrors)
            .await
            .unwrap();
        let cached = held.into_iter().map(|it| it.split().0).collect();
        let read = store.inventory.with_sizes(driver, cached).await.unwrap();
        let [repository] = read.repositories.as_slice() else {
            panic!("one mirrored repository: {read:?}");
        };
        assert_eq!(repository.name, name(HUB));
        let digests = |ids: &[DigestId]| -> Vec<_> {
            ids.iter().map(|id| store.inventory.digest(*id)).collect()
        };
        let manifests = repository.manifests.iter();
        let children: BTreeSet<_> = manifests
            .map(|it| (store.inventory.digest(it.link.name), digests(&it.children)))
            .collect();
        let expected = [(image.clone(), vec![content.clone()]), (index, vec![image])];
        assert_eq!(children, BTreeSet::from(expected));
        let [layer] = repository.layers.as_slice() else {
            panic!("one layer: {repository:?}");
        };
        assert_eq!(store.inventory.digest(layer.content), content);
        assert!(layer.written.is_some());
        assert_eq!(
            (read.sizes.get(&layer.content), read.sizes.len(), read.blobs),
            (Some(&7), 3, 4)
        );
        // Content of other repositories is still known to the next mark.
        assert_eq!(store.mark_with(HOUR, Duration::ZERO).await.unneeded, []);
    }
}
