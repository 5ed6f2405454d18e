//! A node that is paused during a push.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use roadstead_config::Config;
use roadstead_metadata_client::{
    BootClock, ConfigFingerprint, LEASE, LeaseHooks, LeaseRenewer, LocalMetadata, LogLocation,
    Metadata, NodeDescription, NodeId,
};
use roadstead_storage_driver::{
    Driver, DriverCall, Intercepted, Interceptor, MemoryDriver, MeteredDriver, Operation,
    StoreError,
};
use roadstead_util::system_clock;

use super::*;
use crate::Cause;
use crate::content::Content;

impl Manifests {
    pub(crate) async fn push(
        &self,
        push: ManifestPush<'_>,
    ) -> Result<PushedManifest, RegistryError> {
        self.push_from(push, &Origin::of(Cause::Push), PushRules::default())
            .await
    }
}

/// A node that, once it is paused, needs longer than a lease for each call to the store.
async fn node(sleeps: &Arc<AtomicBool>) -> Arc<Content> {
    let seconds = Arc::new(AtomicU64::new(100));
    let (clock, sleeping) = (Arc::clone(&seconds), Arc::clone(sleeps));
    let meter = Arc::new(move |_driver, _action, _took| {
        if sleeping.load(Ordering::Relaxed) {
            clock.fetch_add(LEASE.as_secs(), Ordering::Relaxed);
        }
    });
    let elapsed: BootClock = Arc::new(move || Duration::from_secs(seconds.load(Ordering::Relaxed)));
    let driver: Arc<dyn Driver> =
        Arc::new(MeteredDriver::new(Arc::new(MemoryDriver::new()), meter));
    let metadata: Arc<dyn Metadata> =
        Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let joining = NodeDescription {
        address: "a:1".to_owned(),
        version: "1".to_owned(),
        fingerprint: ConfigFingerprint {
            store: "memory".to_owned(),
            secret: None,
            authentication: "none".to_owned(),
            redis: None,
        },
    };
    let joined = LeaseRenewer::join(
        Arc::clone(&metadata),
        NodeId([1; 16]),
        joining,
        elapsed,
        LeaseHooks::default(),
    );
    let lease = joined.await.unwrap().lease();
    driver.begin_epoch(lease.epoch().unwrap()).await.unwrap();
    let registry = Content::open(driver, metadata, Config::default()).await;
    Content::new(registry.unwrap().backend.clone().with_lease(lease))
}

#[tokio::test]
async fn a_paused_node_moves_no_tag() {
    let sleeps = Arc::new(AtomicBool::new(false));
    let registry = node(&sleeps).await;
    let (name, tag): (Name, Tag) = ("team/app".parse().unwrap(), "v1".parse().unwrap());
    let reference = Reference::Tag(tag.clone());
    let push = |annotation: &str| {
        let bytes = format!(
            r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[],"annotations":{{"a":"{annotation}"}}}}"#
        );
        registry.manifests.push(ManifestPush {
            name: &name,
            reference: &reference,
            tags: Vec::new(),
            content_type: None,
            bytes: Bytes::from(bytes),
        })
    };
    let first = push("first").await.unwrap().digest;
    sleeps.store(true, Ordering::Relaxed);
    let refused = push("late").await.unwrap_err();
    assert!(matches!(refused, RegistryError::Metadata(_)), "{refused}");
    let current = registry
        .backend
        .read_link(&layout::tag_current(&name, &tag))
        .await;
    assert_eq!(current.unwrap(), Some(first));
}

/// Fails each write of a manifest's content, after all other writes had their turn.
#[derive(Debug)]
struct FailingContent;

impl Interceptor for FailingContent {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        if call.operation != Operation::Ensure {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        Err(StoreError::Vanished)
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_push_leaves_no_link_without_its_manifest() {
    let store = Intercepted::with(Arc::new(MemoryDriver::new()), FailingContent);
    let metadata = LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap();
    let registry = Content::open(Arc::new(store), Arc::new(metadata), Config::default())
        .await
        .unwrap();
    let name: Name = "team/app".parse().unwrap();
    let bytes = br#"{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[]}"#;
    let digest = Digest::of(Algorithm::Sha256, bytes);

    let push = ManifestPush {
        name: &name,
        reference: &Reference::Digest(digest.clone()),
        tags: Vec::new(),
        content_type: None,
        bytes: Bytes::from_static(bytes),
    };
    let error = registry.manifests.push(push).await.unwrap_err();

    assert!(matches!(error, RegistryError::Store(_)), "{error}");
    let link = registry.backend.linked_manifest(&name, &digest).await;
    assert_eq!(link.unwrap(), None);
}
