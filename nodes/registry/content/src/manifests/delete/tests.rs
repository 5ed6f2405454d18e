//! Pushes during a deletion, at the moments that matter.

use std::sync::Arc;

use bytes::Bytes;
use roadstead_config::Config;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, Reference};
use roadstead_storage_driver::{
    CallStats, Driver, DriverCall, Intercepted, Interceptor, MemoryDriver, Operation,
};
use roadstead_util::system_clock;
use tokio::sync::Notify;

use super::*;
use crate::content::Content;
use crate::manifests::push::ManifestPush;

/// Stops once, after the tags were read.
#[derive(Debug)]
struct Stopping {
    armed: Mutex<bool>,
    reached: Notify,
    go_on: Notify,
}

impl Interceptor for Stopping {
    async fn after(&self, call: &DriverCall<'_>, _stats: &CallStats) {
        let is_there = call.operation == Operation::Scan && call.paths == [layout::tags(&name())];
        if is_there && std::mem::take(&mut *self.armed.lock()) {
            self.reached.notify_one();
            self.go_on.notified().await;
        }
    }
}

struct Fixture {
    registry: Arc<Content>,
    store: Arc<Intercepted<Stopping>>,
}

fn name() -> Name {
    "repository".parse().unwrap()
}

fn tag(text: &str) -> Tag {
    text.parse().unwrap()
}

/// A unique manifest with its digest.
fn manifest(which: &str) -> (Bytes, Digest) {
    let index = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[],"annotations":{{"which":"{which}"}}}}"#
    );
    let digest = Digest::of(Algorithm::Sha256, index.as_bytes());
    (index.into(), digest)
}

impl Fixture {
    async fn new() -> Self {
        let stopping = Stopping {
            armed: Mutex::new(false),
            reached: Notify::new(),
            go_on: Notify::new(),
        };
        let store = Arc::new(Intercepted::with(Arc::new(MemoryDriver::new()), stopping));
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let driver: Arc<dyn Driver> = Arc::<Intercepted<Stopping>>::clone(&store);
        let mut config = Config::default();
        config.storage.delete_enabled = true;
        let registry = Content::open(driver, metadata, config).await.unwrap();
        Self { registry, store }
    }

    async fn push(&self, to: &str, which: &str) {
        let push = ManifestPush {
            name: &name(),
            reference: &Reference::Tag(tag(to)),
            tags: Vec::new(),
            content_type: None,
            bytes: manifest(which).0,
        };
        self.registry.manifests.push(push).await.unwrap();
    }

    /// Deletes the manifest, and runs `meanwhile` when the deletion reaches the moment.
    async fn delete_with(&self, which: &str, meanwhile: impl Future<Output = ()>) {
        let stopping = self.store.interceptor();
        *stopping.armed.lock() = true;
        let registry = Arc::clone(&self.registry);
        let digest = manifest(which).1;
        let deletion = tokio::spawn(async move {
            registry
                .manifests
                .delete(&name(), &digest, &Origin::of(Cause::Deletion))
                .await
        });
        stopping.reached.notified().await;
        meanwhile.await;
        stopping.go_on.notify_one();
        deletion.await.unwrap().unwrap();
    }

    async fn leads_to(&self, from: &str) -> Option<Digest> {
        self.registry
            .backend
            .tagged(&name(), &tag(from))
            .await
            .unwrap()
    }

    async fn is_listed(&self, listed: &str) -> bool {
        let page = self.registry.tags.list(&name(), None, 100).await.unwrap();
        page.items.contains(&tag(listed))
    }
}

#[tokio::test]
async fn a_tag_that_moved_while_its_first_manifest_was_deleted_stays() {
    let fixture = Fixture::new().await;
    fixture.push("moves", "first").await;
    fixture
        .delete_with("first", fixture.push("moves", "second"))
        .await;
    assert_eq!(fixture.leads_to("moves").await, Some(manifest("second").1));
}

#[tokio::test]
async fn a_tag_pushed_during_a_deletion_does_not_outlive_its_manifest() {
    let fixture = Fixture::new().await;
    fixture.push("b", "same").await;
    fixture.push("c", "other").await;
    fixture.delete_with("same", fixture.push("a", "same")).await;
    assert!(!fixture.is_listed("a").await, "the manifest is gone");
    assert!(!fixture.is_listed("b").await);
    assert_eq!(fixture.leads_to("c").await, Some(manifest("other").1));
}
