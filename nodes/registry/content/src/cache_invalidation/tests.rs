//! Deletions in a cluster whose nodes cache content.

pub(crate) mod test_cluster;

use std::sync::atomic::Ordering;

use roadstead_images::RegistryError;
use roadstead_journal::Cause;
use roadstead_oci::{Reference, Tag};
use roadstead_storage_driver::{StoreError, layout};

use super::*;
use crate::backend::gc_guard::{blob_objects, layer, manifest_objects};
use crate::backend::links::link_to;
use crate::changes::Origin;
use test_cluster::{TestCluster, digest, name, until};

#[tokio::test]
async fn a_cached_pull_needs_no_request_to_the_store() {
    let cluster = TestCluster::new();
    let (one, other) = (cluster.start(1).await, cluster.start(2).await);
    one.push("blob").await;
    let manifest = one.tag(&"v1".parse().unwrap()).await;
    let (name, reference) = (name(), Reference::Digest(manifest.clone()));
    for node in [&one, &other] {
        // The first node has to learn that the second one announces its deletions.
        until("the content is cached", async || {
            let pull = async {
                let pulled = node.registry.manifests.find(&name, &reference).await;
                assert!(pulled.is_ok() && node.has("blob").await);
            };
            cluster.count_requests(pull).await == 0
        })
        .await;
    }
    let removed = one
        .registry
        .manifests
        .delete(&name, &manifest, &Origin::of(Cause::Deletion))
        .await;
    removed.unwrap();
    for node in [&one, &other] {
        let pulled = node.registry.manifests.find(&name, &reference).await;
        assert!(matches!(pulled, Err(RegistryError::ManifestUnknown { .. })));
    }
}

#[tokio::test]
async fn deleted_content_is_gone_at_every_node_at_once() {
    let cluster = TestCluster::new();
    let nodes = [
        cluster.start(1).await,
        cluster.start(2).await,
        cluster.start(3).await,
    ];
    for round in 0..200 {
        let content = format!("blob {}", round % 3);
        nodes[round % 3].push(&content).await;
        let pulls = nodes.each_ref().map(|node| {
            let (registry, digest) = (Arc::clone(&node.registry), digest(&content));
            tokio::spawn(async move {
                // Fills the cache until the blob is gone.
                while registry.blobs.find(&name(), &digest).await.is_ok() {
                    tokio::task::yield_now().await;
                }
            })
        });
        nodes[(round / 3) % 3].remove(&content).await.unwrap();
        for node in &nodes {
            assert!(!node.has(&content).await, "round {round}");
        }
        for pull in pulls {
            pull.await.unwrap();
        }
    }
    assert_eq!(cluster.pending_deletions().await, 0);
}

#[tokio::test]
async fn a_deletion_waits_for_a_paused_node_until_its_lease_expires() {
    let cluster = TestCluster::new();
    let (one, paused) = (cluster.start(1).await, cluster.join(2).await);
    one.push("blob").await;
    assert!(paused.has("blob").await);
    assert_eq!(
        cluster.count_requests(paused.has("blob")).await,
        0,
        "from the cache"
    );
    let registry = Arc::clone(&one.registry);
    let removing =
        tokio::spawn(async move { registry.blobs.delete(&name(), &digest("blob")).await });
    until("the deletion is announced", async || {
        cluster.pending_deletions().await == 1
    })
    .await;
    // The paused node has not acknowledged, so that nothing has been removed.
    assert!(!removing.is_finished());
    assert!(one.has("blob").await && paused.has("blob").await);
    paused.clock.fetch_add(8, Ordering::Relaxed);
    cluster.expire(&paused).await;
    removing.await.unwrap().unwrap();
    assert!(!paused.has("blob").await);
}

/// Another node may have served the client of such a write in between, and the client may delete what it pushed there.
#[tokio::test]
async fn a_deletion_waits_for_earlier_writes() {
    let cluster = TestCluster::new();
    let (one, other) = (cluster.start(1).await, cluster.join(2).await);
    one.push("blob").await;
    let guard = other
        .register_write(blob_objects(&name(), &digest("blob")))
        .await;
    let _pull = other
        .registry
        .backend
        .register_lookup(blob_objects(&name(), &digest("blob")));
    let registry = Arc::clone(&one.registry);
    let removing =
        tokio::spawn(async move { registry.blobs.delete(&name(), &digest("blob")).await });
    until("the deletion is announced", async || {
        cluster.pending_deletions().await == 1
    })
    .await;
    let (invalidation, epoch) = (
        other.registry.backend.collection.invalidation(),
        guard.epoch().unwrap(),
    );
    let acknowledges = async || {
        invalidation
            .refresh(&other.registry.backend.lease, Duration::ZERO)
            .await
            .unwrap();
        invalidation.acknowledge(epoch).await.unwrap();
        let state = cluster
            .metadata
            .invalidations(InvalidationReader::Any, None, Duration::ZERO)
            .await;
        !state.unwrap().unwrap().awaits(epoch)
    };
    assert!(!acknowledges().await && one.has("blob").await);
    let (registry, linked) = (&other.registry, digest("blob"));
    registry
        .backend
        .link_blob(&name(), &linked, &guard)
        .await
        .unwrap();
    drop(guard);
    assert!(acknowledges().await);
    removing.await.unwrap().unwrap();
    assert!(!one.has("blob").await && !other.has("blob").await);
}

/// The clock of the node stands still, as for a process that was paused between its last lease check and the write.
#[tokio::test]
async fn a_late_write_under_an_expired_lease_restores_no_deleted_blob() {
    let cluster = TestCluster::new();
    let (one, paused) = (cluster.start(1).await, cluster.join(2).await);
    one.push("blob").await;
    let guard = paused
        .register_write(blob_objects(&name(), &digest("blob")))
        .await;
    cluster.expire(&paused).await;
    one.remove("blob").await.unwrap();
    let (registry, linked) = (&paused.registry, digest("blob"));
    let late = registry.backend.link_blob(&name(), &linked, &guard).await;
    assert!(matches!(
        late,
        Err(RegistryError::Store(StoreError::Fenced))
    ));
    assert!(!one.has("blob").await);
}

#[tokio::test]
async fn a_late_write_under_an_expired_lease_restores_no_deleted_tag() {
    let cluster = TestCluster::new();
    let (one, paused) = (cluster.start(1).await, cluster.join(2).await);
    let tag: Tag = "v1".parse().unwrap();
    let manifest = one.tag(&tag).await;
    let guard = paused
        .register_write(manifest_objects(&name(), &manifest))
        .await;
    cluster.expire(&paused).await;
    one.registry
        .tags
        .delete(&name(), &tag, None, &Origin::of(Cause::Deletion))
        .await
        .unwrap();
    let link = link_to(layout::tag_current(&name(), &tag), &manifest);
    let late = paused
        .registry
        .backend
        .write_links(&guard, vec![link.into()])
        .await;
    assert!(matches!(
        late,
        Err(RegistryError::Store(StoreError::Fenced))
    ));
    let left = one.registry.backend.tagged(&name(), &tag).await.unwrap();
    assert_eq!(left, None);
}

/// The late removal could delete content that was pushed again.
#[tokio::test]
async fn a_late_removal_under_an_expired_lease_is_refused() {
    let cluster = TestCluster::new();
    let one = cluster.start(1).await;
    one.push("blob").await;
    let directory = layout::layer(&name(), &digest("blob"));
    let object = layer(&name(), &digest("blob"));
    let (invalidation, lease) = (
        one.registry.backend.collection.invalidation(),
        &one.registry.backend.lease,
    );
    let mut removal = invalidation
        .announce_removal(lease, vec![object])
        .await
        .unwrap();
    removal.start().unwrap();
    cluster.expire(&one).await;
    let late = one
        .registry
        .backend
        .remove_linked(&directory, Some(&removal));
    assert!(matches!(
        late.await,
        Err(RegistryError::Store(StoreError::Fenced))
    ));
    let stat = cluster.store.stat(&layout::link_in(&directory)).await;
    assert!(stat.is_ok());
}

#[tokio::test]
async fn a_node_that_lost_its_lease_after_the_announcement_does_not_start_the_removal() {
    let cluster = TestCluster::new();
    let one = cluster.start(1).await;
    one.push("blob").await;
    let object = layer(&name(), &digest("blob"));
    let (invalidation, lease) = (
        one.registry.backend.collection.invalidation(),
        &one.registry.backend.lease,
    );
    let mut removal = invalidation
        .announce_removal(lease, vec![object])
        .await
        .unwrap();
    one.clock.fetch_add(8, Ordering::Relaxed);
    assert!(removal.start().is_err());
    drop(removal);
    until("it is settled", async || {
        cluster.pending_deletions().await == 0
    })
    .await;
    assert!(
        cluster
            .store
            .stat(&layout::layer_link(&name(), &digest("blob")))
            .await
            .is_ok()
    );
}

/// Without a lease, a node does not protect content from the garbage collection.
#[tokio::test]
async fn without_a_lease_a_node_serves_pulls_but_confirms_and_caches_nothing() {
    let cluster = TestCluster::new();
    let (one, other) = (cluster.start(1).await, cluster.start(2).await);
    one.push("blob").await;
    one.push("known").await;
    until("the blob is cached", async || {
        other.has("known").await && cluster.count_requests(other.has("known")).await == 0
    })
    .await;
    other.clock.fetch_add(8, Ordering::Relaxed);
    let (registry, name, digest) = (&other.registry, name(), digest("blob"));
    let asked = registry.blobs.confirm(&name, &digest).await;
    assert!(matches!(asked, Err(RegistryError::Metadata(_))));
    let mut guard = registry
        .backend
        .register_lookup(blob_objects(&name, &digest));
    assert_eq!(registry.backend.admit(&mut guard).await.unwrap(), []);
    // The node regains its lease before the store responds.
    other.clock.fetch_sub(8, Ordering::Relaxed);
    let read = registry.blobs.look_up(&name, &digest, &guard).await;
    assert!(read.is_ok() && registry.backend.is_valid(&guard).unwrap());
    assert!(
        cluster.count_requests(other.has("blob")).await > 0,
        "not cached"
    );
    assert!(registry.blobs.confirm(&name, &digest).await.is_ok());
}

#[tokio::test]
async fn a_removal_whose_lease_expired_is_announced_again() {
    let cluster = TestCluster::new();
    let (one, other) = (cluster.start(1).await, cluster.start(2).await);
    one.push("blob").await;
    let lease = one.registry.backend.lease.clone();
    let object = layer(&name(), &digest("blob"));
    let invalidation = one.registry.backend.collection.invalidation();
    let mut removal = invalidation
        .announce_removal(&lease, vec![object])
        .await
        .unwrap();
    removal.start().unwrap();
    until("the other node has cleared its cache", async || {
        let requests = cluster.count_requests(other.has("blob")).await;
        requests > 0 && cluster.count_requests(other.has("blob")).await > 0
    })
    .await;
    cluster.expire(&one).await;
    until("the other node has cached the blob again", async || {
        other.has("blob").await && cluster.count_requests(other.has("blob")).await == 0
    })
    .await;
    // The deleting node was paused until here.
    let link = layout::layer_link(&name(), &digest("blob"));
    cluster.store.remove(&link).await.unwrap();
    assert!(other.has("blob").await);
    assert!(
        removal.end().await.is_err(),
        "the deletion is not acknowledged"
    );
    assert!(other.has("blob").await);
    let again = cluster.start(1).await;
    assert!(matches!(
        again.remove("blob").await,
        Err(RegistryError::BlobUnknown { .. })
    ));
    assert!(!other.has("blob").await);
}
