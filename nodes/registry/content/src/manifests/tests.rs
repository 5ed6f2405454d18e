//! Counts the calls to the store with a cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use roadstead_cache::{Cache, CacheOptions, Descriptors};
use roadstead_config::Config;
use roadstead_images::{Missing, RegistryError};
use roadstead_journal::Cause;
use roadstead_metadata_client::{LocalMetadata, LogLocation};
use roadstead_oci::{Algorithm, Digest, Name, Reference};
use roadstead_storage_driver::{Driver, MemoryDriver, MeteredDriver, OpenFile, Put, layout};
use roadstead_util::system_clock;

use crate::backend::Backend;
use crate::backend::links::link_to;
use crate::backend::open::{BackendParts, BackendRole};
use crate::changes::Origin;
use crate::content::Content;
use crate::manifests::push::ManifestPush;

struct Fixture {
    registry: Arc<Content>,
    calls: Arc<AtomicUsize>,
    name: Name,
}

impl Fixture {
    async fn new(options: CacheOptions) -> Self {
        let calls = Arc::<AtomicUsize>::default();
        let counted = Arc::clone(&calls);
        let meter = Arc::new(move |_driver, _action, _took| {
            counted.fetch_add(1, Ordering::Relaxed);
        });
        let driver: Arc<dyn Driver> =
            Arc::new(MeteredDriver::new(Arc::new(MemoryDriver::new()), meter));
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let mut config = Config::default();
        config.storage.delete_enabled = true;
        let cache = Cache::build(options, None).await;
        let parts = BackendParts {
            store: driver,
            metadata,
            config,
            cache,
        };
        Self {
            registry: Content::new(
                Backend::open(parts, BackendRole::SingleRegistry)
                    .await
                    .unwrap(),
            ),
            calls,
            name: "team/app".parse().unwrap(),
        }
    }

    async fn with_descriptors() -> Self {
        let descriptors = Some(Descriptors::default());
        Self::new(CacheOptions {
            descriptors,
            ..CacheOptions::default()
        })
        .await
    }

    /// The result of a call, and its number of requests to the store.
    async fn asks<T>(&self, call: impl Future<Output = T>) -> (T, usize) {
        let before = self.calls.load(Ordering::Relaxed);
        let answer = call.await;
        (answer, self.calls.load(Ordering::Relaxed) - before)
    }

    /// Stores a blob like another registry.
    async fn store_blob(&self, content: &'static [u8]) -> Digest {
        let digest = Digest::of(Algorithm::Sha256, content);
        let data = Put {
            path: layout::blob_data(&digest),
            content: Bytes::from_static(content),
        };
        let link = link_to(layout::layer_link(&self.name, &digest), &digest);
        self.registry
            .backend
            .store
            .put(vec![data, link])
            .await
            .unwrap();
        digest
    }

    async fn push_index(&self) -> (Digest, Bytes) {
        let bytes = Bytes::from_static(
            br#"{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[]}"#,
        );
        let push = ManifestPush {
            name: &self.name,
            reference: &Reference::Tag("v1".parse().unwrap()),
            tags: Vec::new(),
            content_type: None,
            bytes: bytes.clone(),
        };
        let pushed = self.registry.manifests.push(push).await.unwrap();
        (pushed.digest, bytes)
    }

    /// The size that a HEAD request returns.
    async fn size_of(&self, name: &Name, digest: &Digest) -> Result<u64, RegistryError> {
        Ok(self.registry.blobs.find(name, digest).await?.size)
    }

    async fn read(&self, digest: &Digest) -> Result<OpenFile, RegistryError> {
        let found = self.registry.blobs.find(&self.name, digest).await?;
        self.registry.blobs.open(&self.name, found).await
    }

    async fn manifest(&self, reference: &str) -> Result<Bytes, RegistryError> {
        let reference = reference.parse().unwrap();
        let stored = self.registry.manifests.find(&self.name, &reference).await?;
        Ok(stored.content.clone())
    }
}

#[tokio::test]
async fn a_cached_blob_needs_no_request_to_the_store() {
    let fixture = Fixture::with_descriptors().await;
    let digest = fixture.store_blob(b"a layer").await;
    let size = || fixture.size_of(&fixture.name, &digest);
    let (first, asked) = fixture.asks(size()).await;
    assert_eq!((first.unwrap(), asked), (7, 2), "its link, and its data");
    let (again, asked) = fixture.asks(size()).await;
    assert_eq!((again.unwrap(), asked), (7, 0));
    let (opened, asked) = fixture.asks(fixture.read(&digest)).await;
    assert_eq!((opened.unwrap().size, asked), (7, 1), "its data");
    let elsewhere: Name = "team/other".parse().unwrap();
    let unknown = fixture.size_of(&elsewhere, &digest).await;
    assert!(matches!(unknown, Err(RegistryError::BlobUnknown { .. })));
}

#[tokio::test]
async fn a_removed_blob_is_gone_at_once_and_comes_back_when_pushed() {
    let fixture = Fixture::with_descriptors().await;
    let digest = fixture.store_blob(b"a layer").await;
    let size = || fixture.size_of(&fixture.name, &digest);
    assert_eq!(size().await.unwrap(), 7);
    fixture
        .registry
        .blobs
        .delete(&fixture.name, &digest)
        .await
        .unwrap();
    assert!(matches!(
        size().await,
        Err(RegistryError::BlobUnknown { .. })
    ));
    fixture.store_blob(b"a layer").await;
    assert_eq!(size().await.unwrap(), 7);
}

#[tokio::test]
async fn a_mounted_blob_is_cached() {
    let fixture = Fixture::with_descriptors().await;
    let digest = fixture.store_blob(b"a layer").await;
    fixture.size_of(&fixture.name, &digest).await.unwrap();
    let to: Name = "team/other".parse().unwrap();
    let mounted = fixture
        .registry
        .blobs
        .mount(&to, &digest, Some(&fixture.name))
        .await;
    assert!(mounted.unwrap());
    let (size, asked) = fixture.asks(fixture.size_of(&to, &digest)).await;
    assert_eq!((size.unwrap(), asked), (7, 0));
}

#[tokio::test]
async fn a_cached_manifest_needs_one_request_for_its_tag() {
    let fixture = Fixture::with_descriptors().await;
    let (digest, bytes) = fixture.push_index().await;
    let (by_tag, asked) = fixture.asks(fixture.manifest("v1")).await;
    assert_eq!((by_tag.unwrap(), asked), (bytes.clone(), 1));
    let by_digest = digest.to_string();
    let (by_digest, asked) = fixture.asks(fixture.manifest(&by_digest)).await;
    assert_eq!((by_digest.unwrap(), asked), (bytes, 0));
    fixture
        .registry
        .manifests
        .delete(&fixture.name, &digest, &Origin::of(Cause::Deletion))
        .await
        .unwrap();
    for reference in ["v1", &digest.to_string()] {
        let unknown = fixture.manifest(reference).await;
        assert!(matches!(
            unknown,
            Err(RegistryError::ManifestUnknown { .. })
        ));
    }
}

/// Without a trusted cache, the store is asked whether a manifest exists, but not for its bytes.
#[tokio::test]
async fn an_untrusted_cache_asks_the_store_for_existence() {
    let descriptors = Some(Descriptors::default());
    let untrusted = CacheOptions {
        descriptors,
        trusted_while: roadstead_cache::TrustedWhile::new(|| false),
        ..CacheOptions::default()
    };
    for options in [CacheOptions::default(), untrusted] {
        let fixture = Fixture::new(options).await;
        let (digest, bytes) = fixture.push_index().await;
        let text = digest.to_string();
        for (reference, expected) in [("v1", 2), (text.as_str(), 1)] {
            let (answer, asked) = fixture.asks(fixture.manifest(reference)).await;
            assert_eq!((answer.unwrap(), asked), (bytes.clone(), expected));
        }
        // Another process removes it.
        let link = layout::revision_link(&fixture.name, &digest);
        fixture.registry.backend.store.remove(&link).await.unwrap();
        assert!(fixture.manifest(&text).await.is_err());
        let blob = fixture.store_blob(b"a layer").await;
        for _again in 0..2 {
            let (size, asked) = fixture.asks(fixture.size_of(&fixture.name, &blob)).await;
            assert_eq!((size.unwrap(), asked), (7, 2));
        }
    }
}

/// Another program deleted the blob: the first request that reads it notices.
#[tokio::test]
async fn a_blob_deleted_from_the_store_leaves_the_cache() {
    let fixture = Fixture::with_descriptors().await;
    let digest = fixture.store_blob(b"a layer").await;
    let size = || fixture.size_of(&fixture.name, &digest);
    assert_eq!(size().await.unwrap(), 7);
    let data = layout::blob_data(&digest);
    fixture.registry.backend.store.remove(&data).await.unwrap();
    let read = fixture.read(&digest).await;
    assert!(matches!(read, Err(RegistryError::BlobUnknown { .. })));
    assert!(matches!(
        size().await,
        Err(RegistryError::BlobUnknown { .. })
    ));
}

#[tokio::test]
async fn bytes_with_a_wrong_digest_are_neither_served_nor_cached() {
    let fixture = Fixture::with_descriptors().await;
    let (digest, bytes) = fixture.push_index().await;
    let other = Fixture::with_descriptors().await;
    let torn = Put {
        path: layout::blob_data(&digest),
        content: bytes.slice(..bytes.len() / 2),
    };
    let link = link_to(layout::revision_link(&other.name, &digest), &digest);
    other
        .registry
        .backend
        .store
        .put(vec![torn, link])
        .await
        .unwrap();
    let text = digest.to_string();
    let denied = other.manifest(&text).await;
    assert!(
        matches!(
            denied,
            Err(RegistryError::ManifestUnknown {
                why: Missing::Damaged,
                ..
            })
        ),
        "{denied:?}"
    );
    other.push_index().await;
    assert_eq!(other.manifest(&text).await.unwrap(), bytes);
}
