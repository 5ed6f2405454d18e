//! One wrong byte, or one lost file, costs no sound content.

use std::path::{Path, PathBuf};

use roadstead_oci::Digest;
use roadstead_repository::{CollectOptions, HoldPeriods};
use roadstead_storage_driver::layout;

use crate::tests::mark::{TestStore, name, refers};
use crate::*;

/// An index with one platform and a signature of it. Returns the digests of index, platform and layer.
async fn signed_index(store: &TestStore) -> [Digest; 3] {
    let layer = store.blob("a", "layer").await;
    let image = store.image("a", None, &layer, "").await;
    let signature = store.blob("a", "signature").await;
    store.image("a", None, &signature, &refers(&image)).await;
    [store.index("a", Some("t"), &image).await, image, layer]
}

/// The text with another last character.
fn changed(text: &str) -> String {
    let mut text = text.to_owned();
    let other = if text.pop() == Some('0') { '1' } else { '0' };
    format!("{text}{other}")
}

/// Expects that no collection removes anything, and that each warns of this.
async fn keeps_all(store: &mut TestStore, warning: &str) {
    for delete_untagged in [false, true] {
        let options = CollectOptions {
            dry_run: true,
            delete_untagged,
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
        let CollectSummary {
            blobs,
            manifests,
            layer_links,
            ..
        } = collected.unwrap();
        assert_eq!((blobs, manifests, layer_links), (0, 0, 0), "{warning}");
    }
    // The second mark uses what the first one remembers.
    for _ in 0..2 {
        let marked = store.mark().await;
        assert_eq!(marked.unneeded, [], "{warning}");
        let said: Vec<String> = marked.damaged.iter().map(ToString::to_string).collect();
        assert!(said.concat().contains(warning), "{warning}: {said:?}");
    }
}

#[tokio::test]
async fn a_wrong_digit_in_a_manifest_keeps_the_layer() {
    for mut store in TestStore::each_driver() {
        let [_, image, layer] = signed_index(&store).await;
        let data = layout::blob_data(&image);
        let content = store.driver.get(&data, 1000).await.unwrap();
        let content = String::from_utf8_lossy(&content).replace(layer.hex(), &changed(layer.hex()));
        store.put(data, content).await;
        keeps_all(&mut store, "is damaged").await;
    }
}

#[tokio::test]
async fn a_lost_link_to_a_manifest_keeps_its_image() {
    for (lost, warning) in [
        (0, "the tag names manifest"),
        (1, "an index names manifest"),
    ] {
        for mut store in TestStore::each_driver() {
            let digests = signed_index(&store).await;
            let link = layout::revision_link(&name("a"), &digests[lost]);
            store.driver.remove(&link).await.unwrap();
            keeps_all(&mut store, warning).await;
        }
    }
}

#[tokio::test]
async fn a_tag_with_a_wrong_digest_keeps_what_it_may_mean_and_nothing_else() {
    for is_similar in [true, false] {
        for mut store in TestStore::each_driver() {
            let [index, ..] = signed_index(&store).await;
            let (a, tag) = (name("a"), "t".parse().unwrap());
            let wrong = if is_similar {
                let history = layout::tag_indexes(&a, &tag);
                store.driver.remove(&history).await.unwrap();
                changed(&index.to_string())
            } else {
                format!("sha256:{}", "0".repeat(64))
            };
            store.put(layout::tag_current(&a, &tag), wrong).await;
            keeps_all(&mut store, "the tag names manifest").await;
            store.blob("a", "orphan").await;
            assert_eq!(store.mark().await.unneeded.len(), 2);
        }
    }
}

#[tokio::test]
async fn missing_layers_are_named() {
    for is_link in [true, false] {
        for mut store in TestStore::each_driver() {
            let [.., layer] = signed_index(&store).await;
            let lost = if is_link {
                layout::layer(&name("a"), &layer)
            } else {
                layout::blob(&layer)
            };
            store.driver.remove(&lost).await.unwrap();
            keeps_all(&mut store, &format!("layer {layer} is missing")).await;
        }
    }
}

fn paths_below(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten();
    let paths = entries.map(|entry| entry.unwrap().path());
    let trees = paths.flat_map(|path| [paths_below(&path), vec![path]].concat());
    trees.collect()
}

#[tokio::test]
async fn no_wrong_byte_in_a_name_costs_a_blob() {
    let [_, store] = TestStore::each_driver();
    let layer = store.blob("a", "layer").await;
    let image = store.image("a", None, &layer, "").await;
    store.index("a", Some("t"), &image).await;
    let root = store.root.as_ref().unwrap().path();
    let paths = paths_below(&root.join("docker/registry/v2"));
    assert!(paths.len() > 30, "{paths:?}");
    for path in paths {
        let other = changed(path.to_str().unwrap());
        std::fs::rename(&path, &other).unwrap();
        let options = CollectOptions {
            dry_run: true,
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
        assert_eq!(collected.map_or(0, |it| it.blobs), 0, "{other}");
        std::fs::rename(&other, &path).unwrap();
    }
}
