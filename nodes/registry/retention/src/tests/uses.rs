//! Retention together with collections, over random repositories.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use roadstead_config::Config;
use roadstead_content::{Cause, Content, ManifestPush, Origin, PushRules};
use roadstead_gc::collect;
use roadstead_http_server::body::Body;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, Digest, Reference};
use roadstead_repository::{CollectOptions, HoldPeriods, MirrorScope};
use roadstead_storage_driver::{MemoryDriver, layout};
use roadstead_util::system_clock;
use serde_json::{Value, json};

use super::{carried_out, name, settings, tagged};

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// An index of platforms, each with a layer that other images may share.
#[derive(Debug, Clone)]
struct RandomImage {
    layers: BTreeSet<u8>,
    is_marked: bool,
    is_pulled_by_digest: bool,
}

fn descriptor(media_type: &str, bytes: &[u8]) -> (Value, Digest) {
    let digest = Digest::of(Algorithm::Sha256, bytes);
    let descriptor =
        json!({"mediaType": media_type, "size": bytes.len(), "digest": digest.to_string()});
    (descriptor, digest)
}

async fn push_manifest(
    registry: &Arc<Content>,
    manifest: Value,
    tag: Option<&str>,
) -> (Value, Digest) {
    let bytes = Bytes::from(manifest.to_string());
    let described = descriptor(manifest["mediaType"].as_str().unwrap(), &bytes);
    let push = ManifestPush {
        name: &name(),
        reference: &Reference::Digest(described.1.clone()),
        tags: tag.iter().map(|tag| tag.parse().unwrap()).collect(),
        content_type: None,
        bytes,
    };
    registry
        .manifests
        .push_from(push, &Origin::of(Cause::Push), PushRules::default())
        .await
        .unwrap();
    described
}

/// Returns all digests of the image: a layer, its manifest, further platforms, the index and its signature.
async fn push_image(registry: &Arc<Content>, tag: &str, image: &RandomImage) -> Vec<Digest> {
    let (mut all, mut platforms) = (Vec::new(), Vec::new());
    for layer in &image.layers {
        let bytes = Bytes::from(vec![*layer]);
        let (config, blob) = descriptor("a/b", &bytes);
        let body = Body::new(
            futures::stream::iter([Ok(bytes)]),
            Duration::from_mins(1),
            false,
        );
        registry
            .uploads
            .push_whole(&name(), &blob, body)
            .await
            .unwrap();
        let manifest =
            json!({"schemaVersion": 2, "mediaType": IMAGE, "config": config, "layers": []});
        let (platform, digest) = push_manifest(registry, manifest, None).await;
        platforms.push(platform);
        all.extend([blob, digest]);
    }
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": platforms});
    let (subject, index) = push_manifest(registry, index, Some(tag)).await;
    let signature =
        json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [], "subject": subject});
    all.extend([index, push_manifest(registry, signature, None).await.1]);
    all
}

async fn check(images: Vec<RandomImage>, has_undo: bool, delete_untagged: bool) {
    let mut retention = settings(1);
    retention.undo *= u32::from(has_undo);
    let config = Config {
        retention: Some(retention),
        ..Config::default()
    };
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let registry = Content::open(Arc::new(MemoryDriver::new()), metadata, config);
    let registry = registry.await.unwrap();
    let (store, mut pushed) = (&*registry.backend.store, Vec::new());
    for (n, image) in images.iter().enumerate() {
        let tag = format!("v{n}");
        let digests = push_image(&registry, &tag, image).await;
        let platform = &digests[1];
        if image.is_marked {
            carried_out(&registry, &format!("mark team/app@{platform}"))
                .await
                .unwrap();
        }
        if image.is_pulled_by_digest {
            let asked = Reference::Digest(platform.clone());
            registry.pulls.record(None, &name(), &asked, platform);
        }
        pushed.push((tag, image, digests));
    }
    let before = tagged(&registry).await;
    carried_out(&registry, "run").await.unwrap();
    let options = CollectOptions {
        dry_run: false,
        delete_untagged,
    };
    collect(
        store,
        options,
        &MirrorScope::None,
        HoldPeriods::default(),
        &[],
        None,
        &mut |_line| {},
    )
    .await
    .unwrap();
    let kept = tagged(&registry).await;
    for (tag, image, digests) in pushed {
        assert!(
            kept.contains_key(&tag) || !image.is_marked,
            "{tag} is marked"
        );
        if has_undo || image.is_pulled_by_digest || kept.contains_key(&tag) {
            let paths: Vec<_> = digests.iter().map(layout::blob_data).collect();
            let exist = store.which_exist(&paths).await.unwrap();
            assert!(!exist.contains(&false), "{tag} lost content: {exist:?}");
        }
    }
    if has_undo && kept != before {
        carried_out(&registry, "restore team/app").await.unwrap();
        assert_eq!(tagged(&registry).await, before);
    }
}

fn any_image() -> impl Strategy<Value = RandomImage> {
    let layers = prop::collection::btree_set(0..8_u8, 1..3);
    let seldom = prop::bool::weighted(0.15);
    (layers, seldom, seldom).prop_map(|(layers, is_marked, is_pulled_by_digest)| RandomImage {
        layers,
        is_marked,
        is_pulled_by_digest,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn kept_used_and_restored_images_are_whole_after_a_collection(
        images in prop::collection::vec(any_image(), 1..7),
        has_undo: bool,
        delete_untagged: bool,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(check(images, has_undo, delete_untagged));
    }
}
