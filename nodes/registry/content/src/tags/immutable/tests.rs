//! Pushes of immutable tags, by one process and by several.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::join_all;
use roadstead_config::{Config, ImmutableRule};
use roadstead_journal::Cause;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::Reference;
use roadstead_storage_driver::{Driver, FileStore as _, MemoryDriver, Put, layout};
use roadstead_util::system_clock;

use super::*;
use crate::backend::links::link_to;
use crate::changes::Origin;
use crate::content::Content;
use crate::manifests::push::{ManifestPush, PushedManifest};

async fn registry(store: &Arc<MemoryDriver>) -> Arc<Content> {
    let mut config = Config::default();
    config.storage.delete_enabled = true;
    config.immutable.push(ImmutableRule {
        repositories: vec!["team/**".to_owned()],
        tags: vec!["v*".to_owned()],
        except: Vec::new(),
        deletable: true,
    });
    config.immutable.push(ImmutableRule {
        repositories: vec!["team/**".to_owned()],
        tags: vec!["release".to_owned()],
        except: Vec::new(),
        deletable: false,
    });
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let store: Arc<dyn Driver> = Arc::<MemoryDriver>::clone(store);
    Box::pin(Content::open(store, metadata, config))
        .await
        .unwrap()
}

fn name() -> Name {
    "team/app".parse().unwrap()
}

fn image(which: &str) -> Bytes {
    let text = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[],"annotations":{{"which":"{which}"}}}}"#
    );
    text.into()
}

async fn push(
    registry: &Arc<Content>,
    tag: &str,
    more: &[&str],
    which: &str,
) -> Result<PushedManifest, RegistryError> {
    let push = ManifestPush {
        name: &name(),
        reference: &Reference::Tag(tag.parse().unwrap()),
        tags: more.iter().map(|tag| tag.parse().unwrap()).collect(),
        content_type: None,
        bytes: image(which),
    };
    registry.manifests.push(push).await
}

async fn tagged(registry: &Arc<Content>, tag: &str) -> Option<Digest> {
    let tag = tag.parse().unwrap();
    registry.backend.tagged(&name(), &tag).await.unwrap()
}

#[tokio::test]
async fn an_immutable_tag_keeps_its_image() {
    let registry = registry(&Arc::default()).await;
    let first = push(&registry, "v1", &[], "a").await.unwrap().digest;
    push(&registry, "v1", &[], "a").await.unwrap();
    let refused = push(&registry, "v1", &["latest"], "b").await.unwrap_err();
    assert!(
        matches!(&refused, RegistryError::TagImmutable { current, .. } if *current == first),
        "{refused}"
    );
    assert_eq!(tagged(&registry, "v1").await, Some(first));
    assert_eq!(tagged(&registry, "latest").await, None, "no tag moves");
    for which in ["a", "b"] {
        let moved = push(&registry, "latest", &[], which).await.unwrap().digest;
        assert_eq!(tagged(&registry, "latest").await, Some(moved));
    }
}

#[tokio::test]
async fn a_deleted_immutable_tag_may_get_another_image() {
    let registry = registry(&Arc::default()).await;
    push(&registry, "v1", &[], "a").await.unwrap();
    let tag = "v1".parse().unwrap();
    registry
        .tags
        .delete(&name(), &tag, None, &Origin::of(Cause::Deletion))
        .await
        .unwrap();
    let second = push(&registry, "v1", &[], "b").await.unwrap().digest;
    assert_eq!(tagged(&registry, "v1").await, Some(second));
}

#[tokio::test]
async fn a_restoration_that_comes_second_does_not_call_the_tag_immutable() {
    let registry = registry(&Arc::default()).await;
    let former = push(&registry, "latest", &[], "a").await.unwrap().digest;
    let present = push(&registry, "latest", &[], "b").await.unwrap().digest;

    let tag = "latest".parse().unwrap();
    let origin = Origin::of(Cause::Import);
    let refused = registry
        .manifests
        .tag_again(&name(), &former, &tag, &origin)
        .await
        .unwrap_err();
    assert_eq!(
        refused.to_string(),
        format!("tag latest of team/app has got another image meanwhile ({present}), and keeps it")
    );
    assert_eq!(tagged(&registry, "latest").await, Some(present));
}

/// As if the tag was pushed after the deletion was admitted.
#[tokio::test]
async fn an_admitted_deletion_stops_at_an_undeletable_tag() {
    let registry = registry(&Arc::default()).await;
    let digest = push(&registry, "release", &[], "a").await.unwrap().digest;
    let removed = registry
        .manifests
        .remove(&name(), &digest, &Origin::of(Cause::Eviction), None)
        .await;
    assert!(
        matches!(removed, Err(RegistryError::TagUndeletable { .. })),
        "{removed:?}"
    );
    assert_eq!(tagged(&registry, "release").await, Some(digest));
}

#[tokio::test]
async fn the_deletion_of_a_repository_stops_at_a_new_tag() {
    let store = Arc::<MemoryDriver>::default();
    let registry = registry(&store).await;
    let digest = push(&registry, "v1", &[], "a").await.unwrap().digest;
    // Called after the removal of the only tag.
    let is_stopping = || {
        let new = link_to(
            layout::tag_current(&name(), &"v2".parse().unwrap()),
            &digest,
        );
        store.put(vec![new]).now_or_never().unwrap().is_err()
    };
    let (name, origin) = (name(), Origin::of(Cause::WebDeletion));
    let deletion = registry
        .manifests
        .delete_repository(&name, &origin, &is_stopping);
    assert!(deletion.await.is_err());
    assert_eq!(tagged(&registry, "v2").await, Some(digest));
}

#[tokio::test]
async fn a_torn_link_counts_as_absent() {
    let store = Arc::<MemoryDriver>::default();
    let registry = registry(&store).await;
    let torn = Put {
        path: layout::tag_current(&name(), &"v1".parse().unwrap()),
        content: Bytes::new(),
    };
    store.put(vec![torn]).await.unwrap();
    let pushed = push(&registry, "v1", &[], "a").await.unwrap().digest;
    assert_eq!(tagged(&registry, "v1").await, Some(pushed));
}

/// Two processes share no lock: the store decides.
#[tokio::test(flavor = "multi_thread")]
async fn one_of_several_concurrent_pushes_succeeds() {
    let store = Arc::default();
    let nodes = [registry(&store).await, registry(&store).await];
    for round in 0..50 {
        let tag = format!("v{round}");
        let pushes = (0..6).map(|n| {
            let (node, tag) = (&nodes[n % 2], &tag);
            async move { push(node, tag, &[], &n.to_string()).await }
        });
        let pushed = join_all(pushes).await;
        let accepted: Vec<Digest> = pushed.into_iter().flatten().map(|it| it.digest).collect();
        let [accepted] = accepted.as_slice() else {
            panic!("{tag} was given to several images: {accepted:?}");
        };
        assert_eq!(tagged(&nodes[0], &tag).await.as_ref(), Some(accepted));
    }
}
