//! Offline collections of a store that a registry has filled.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_config::Config;
use roadstead_content::{Cause, Content, ManifestPush, Origin, PushRules};
use roadstead_http_server::body::Body;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, Digest, Name, Reference};
use roadstead_repository::{CollectOptions, HoldPeriods, MirrorScope};
use roadstead_storage_driver::{FileStore as _, MemoryDriver, Put, layout};
use roadstead_util::system_clock;

use crate::{CollectSummary, collect};

struct TestStore {
    store: MemoryDriver,
    registry: Arc<Content>,
    output: Vec<String>,
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn tag(text: &str) -> Reference {
    Reference::Tag(text.parse().unwrap())
}

fn descriptor(media_type: &str, digest: &Digest) -> String {
    format!(r#"{{"mediaType":"{media_type}","digest":"{digest}","size":1}}"#)
}

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";

impl TestStore {
    async fn new() -> Self {
        let store = MemoryDriver::new();
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let driver = Arc::new(store.clone());
        let registry = Content::open(driver, metadata, Config::default());
        Self {
            store,
            registry: registry.await.unwrap(),
            output: Vec::new(),
        }
    }

    async fn blob(&self, to: &str, content: &str) -> Digest {
        let digest = Digest::of(Algorithm::Sha256, content.as_bytes());
        let pieces = futures::stream::iter([Ok(Bytes::from(content.to_owned()))]);
        let body = Body::new(pieces, Duration::from_secs(1), false);
        let name = name(to);
        let pushed = self.registry.uploads.push_whole(&name, &digest, body).await;
        pushed.unwrap();
        digest
    }

    async fn manifest(&self, to: &str, reference: Option<&str>, json: String) -> Digest {
        let digest = Digest::of(Algorithm::Sha256, json.as_bytes());
        let push = ManifestPush {
            name: &name(to),
            reference: &reference.map_or_else(|| Reference::Digest(digest.clone()), tag),
            tags: Vec::new(),
            content_type: None,
            bytes: json.into(),
        };
        self.registry
            .manifests
            .push_from(push, &Origin::of(Cause::Push), PushRules::default())
            .await
            .unwrap();
        digest
    }

    /// An image of these layers, which the repository has already.
    async fn image(
        &self,
        to: &str,
        tagged: Option<&str>,
        layers: &[&Digest],
        more: &str,
    ) -> Digest {
        let config = descriptor("a/config", &self.blob(to, "{}").await);
        let layers: Vec<String> = layers
            .iter()
            .map(|layer| descriptor("a/layer", layer))
            .collect();
        let layers = layers.join(",");
        let json = format!(r#"{{"schemaVersion":2,"config":{config},"layers":[{layers}]{more}}}"#);
        self.manifest(to, tagged, json).await
    }

    async fn collect(&mut self, options: CollectOptions) -> CollectSummary {
        let output = &mut self.output;
        let mut print = |it: roadstead_repository::CollectEvent| output.push(it.to_string());
        let mirrors = &MirrorScope::None;
        let collected = collect(
            &self.store,
            options,
            mirrors,
            HoldPeriods::default(),
            &[],
            None,
            &mut print,
        );
        collected.await.unwrap()
    }

    async fn has(&self, digest: &Digest) -> bool {
        self.store.stat(&layout::blob_data(digest)).await.is_ok()
    }

    async fn serves(&self, from: &str, reference: Reference) -> bool {
        self.registry
            .manifests
            .find(&name(from), &reference)
            .await
            .is_ok()
    }
}

const ALL_MANIFESTS: CollectOptions = CollectOptions {
    dry_run: false,
    delete_untagged: false,
};
const TAGGED_ALONE: CollectOptions = CollectOptions {
    dry_run: false,
    delete_untagged: true,
};

#[tokio::test]
async fn unreferenced_content_goes() {
    let mut store = TestStore::new().await;
    let (kept, shared) = (
        store.blob("a", "kept").await,
        store.blob("a", "shared").await,
    );
    store.blob("b/c", "shared").await;
    let (orphan, elsewhere) = (
        store.blob("a", "orphan").await,
        store.blob("b/c", "kept").await,
    );
    let one = store.image("a", Some("one"), &[&kept, &shared], "").await;
    let two = store.image("b/c", None, &[&shared], "").await;
    let dry = CollectOptions {
        dry_run: true,
        ..ALL_MANIFESTS
    };
    let would = store.collect(dry).await;
    assert!(store.has(&orphan).await, "a dry run removes nothing");
    let collected = store.collect(ALL_MANIFESTS).await;
    assert_eq!(would, collected);
    assert_eq!(
        (collected.marked, collected.blobs, collected.manifests),
        (5, 1, 0)
    );
    assert!(!store.has(&orphan).await);
    for digest in [&kept, &shared, &one, &two] {
        assert!(store.has(digest).await);
    }
    assert!(
        store
            .output
            .contains(&format!("blob eligible for deletion: {orphan}"))
    );
    let link = format!("b/c: layer link eligible for deletion: {elsewhere}");
    assert!(
        store.output.contains(&link),
        "a link without a reference in its repository"
    );
    let again = store.collect(ALL_MANIFESTS).await;
    assert_eq!((again.blobs, again.layer_links), (0, 0));
}

#[tokio::test]
async fn untagged_manifests_go_unless_a_remaining_manifest_references_them() {
    let mut store = TestStore::new().await;
    let layers = [
        store.blob("a", "1").await,
        store.blob("a", "2").await,
        store.blob("a", "3").await,
    ];
    let child = store.image("a", None, &[&layers[0]], "").await;
    let inner = format!(
        r#"{{"schemaVersion":2,"manifests":[{}]}}"#,
        descriptor(IMAGE, &child)
    );
    let inner = store.manifest("a", None, inner).await;
    let index = "application/vnd.oci.image.index.v1+json";
    let outer = format!(
        r#"{{"schemaVersion":2,"manifests":[{}]}}"#,
        descriptor(index, &inner)
    );
    let outer = store.manifest("a", Some("multi"), outer).await;
    let refers = |to| format!(r#","subject":{}"#, descriptor(IMAGE, to));
    let signature = store.image("a", None, &[&layers[1]], &refers(&child)).await;
    let untagged = store.image("a", None, &[&layers[2]], "").await;
    let refers_to_untagged = store.image("a", None, &[], &refers(&untagged)).await;
    let collected = store.collect(TAGGED_ALONE).await;
    assert_eq!(collected.manifests, 2);
    for kept in [&child, &inner, &outer, &signature, &layers[0], &layers[1]] {
        assert!(store.has(kept).await, "{kept}");
    }
    for gone in [&untagged, &refers_to_untagged, &layers[2]] {
        assert!(!store.has(gone).await, "{gone}");
    }
    assert!(store.serves("a", tag("multi")).await);
    assert!(!store.serves("a", Reference::Digest(untagged)).await);
}

#[tokio::test]
async fn the_target_of_a_link_with_another_name_stays() {
    let mut store = TestStore::new().await;
    let content = store.blob("a", "content").await;
    let named = Digest::of(Algorithm::Sha512, b"content");
    let link = Put {
        path: layout::layer_link(&name("a"), &named),
        content: content.to_string().into(),
    };
    store.store.put(vec![link]).await.unwrap();
    let layer = descriptor("a/layer", &named);
    let config = descriptor("a/config", &store.blob("a", "{}").await);
    let json = format!(r#"{{"schemaVersion":2,"config":{config},"layers":[{layer}]}}"#);
    store.manifest("a", Some("x"), json).await;
    store.collect(ALL_MANIFESTS).await;
    assert!(store.has(&content).await);
}

/// Members that no specification defines, and that JSON parsers read differently.
#[tokio::test]
async fn manifests_with_unusual_members_keep_their_layers() {
    let deep = format!("{}1{}", r#"{"digest":["#.repeat(5_000), "]}".repeat(5_000));
    let odd = [
        r#""x":{"digest":""}"#,
        r#""x":{"digest":null},"x":{"digest":7}"#,
        r#""x":[{"digest":"sha384:00"},{"Digest":"none"}]"#,
        r#""MediaType":"text/plain""#,
        r#""SchemaVersion":3"#,
        r#""x":"\ud800","\u0078":{"\udfff":1}"#,
        r#""x":1e999,"y":-123456789012345678901234567890"#,
        r#""x":{"subject":{"digest":{}}}"#,
        &format!(r#""x":{deep}"#),
    ];
    let mut store = TestStore::new().await;
    let mut kept = Vec::new();
    for (at, odd) in odd.iter().enumerate() {
        let layer = store.blob("a", &at.to_string()).await;
        let tag = format!("t{at}");
        let image = store
            .image("a", Some(&tag), &[&layer], &format!(",{odd}"))
            .await;
        kept.extend([layer, image]);
    }
    let orphan = store.blob("a", "orphan").await;
    let collected = store.collect(TAGGED_ALONE).await;
    assert_eq!((collected.blobs, collected.layer_links), (1, 1));
    assert!(!store.has(&orphan).await);
    for digest in kept {
        assert!(store.has(&digest).await, "{digest}");
    }
}
