use std::sync::Arc;

use roadstead_config::Config;
use roadstead_metadata_client::{EMPTY_SESSION_LIFETIME, LocalMetadata, LogLocation};
use roadstead_oci::Algorithm;
use roadstead_storage_driver::{
    Driver, DriverCall, Intercepted, Interceptor, MemoryDriver, Operation, StoreError,
};
use roadstead_util::system_clock;
use tokio::sync::Mutex;

use super::*;
use crate::content::Content;

const BYTES: Bytes = Bytes::from_static(b"a small layer");

async fn opened() -> (Arc<Content>, UploadSession, Digest) {
    opened_on(Arc::new(MemoryDriver::new())).await
}

async fn opened_on(store: Arc<dyn Driver>) -> (Arc<Content>, UploadSession, Digest) {
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let registry = Content::open(store, metadata, Config::default());
    let registry = registry.await.unwrap();
    let upload = registry
        .uploads
        .open(&"app".parse().unwrap(), Algorithm::Sha256)
        .await;
    (
        registry,
        upload.unwrap(),
        Digest::of(Algorithm::Sha256, &BYTES),
    )
}

fn chunk() -> Chunk {
    let body = Body::new(futures::stream::iter([Ok(BYTES)]), ARRIVES_WITHIN, true);
    Chunk::of(body)
}

async fn served(registry: &Arc<Content>, digest: &Digest) -> Option<Bytes> {
    registry
        .blobs
        .find(&"app".parse().unwrap(), digest)
        .await
        .ok()?;
    registry
        .backend
        .store
        .get(&layout::blob_data(digest), 100)
        .await
        .ok()
}

#[tokio::test]
async fn existing_bytes_are_linked_and_torn_ones_replaced() {
    for content in [BYTES, BYTES.slice(..3), Bytes::new()] {
        let (registry, upload, digest) = opened().await;
        let path = layout::blob_data(&digest);
        registry
            .backend
            .store
            .put(vec![Put { path, content }])
            .await
            .unwrap();
        registry
            .uploads
            .complete(upload, &digest, chunk())
            .await
            .unwrap();
        assert_eq!(served(&registry, &digest).await, Some(BYTES));
    }
}

#[tokio::test]
async fn a_repeated_request_finishes_an_upload_that_was_sealed_before_a_crash() {
    let (registry, upload, digest) = opened().await;
    let blob = SmallBlob {
        origin: &upload.origin,
        digest: &digest,
        bytes: BYTES,
    };
    registry.uploads.store_small(&blob).await.unwrap();
    registry
        .backend
        .metadata
        .propose(blob.seal())
        .await
        .unwrap();
    assert_eq!(served(&registry, &digest).await, None);
    registry
        .uploads
        .complete(upload, &digest, Chunk::empty())
        .await
        .unwrap();
    assert_eq!(served(&registry, &digest).await, Some(BYTES));
}

#[tokio::test]
async fn an_upload_that_is_cancelled_or_continued_meanwhile_publishes_nothing() {
    for is_cancelled in [true, false] {
        let (registry, upload, digest) = opened().await;
        let uploads = &registry.uploads;
        if is_cancelled {
            uploads.cancel(upload.clone()).await.unwrap();
        } else {
            uploads.append(upload.clone(), chunk()).await.unwrap();
        }
        match uploads.complete(upload, &digest, chunk()).await {
            Err(RegistryError::UploadUnknown(_)) if is_cancelled => {}
            Err(RegistryError::RangeInvalid { offset: 13 }) if !is_cancelled => {}
            other => panic!("{other:?}"),
        }
        assert_eq!(served(&registry, &digest).await, None);
    }
}

#[tokio::test]
async fn an_expired_upload_stores_no_bytes() {
    let (registry, mut upload, digest) = opened().await;
    upload.origin.opened = upload.origin.opened.minus(EMPTY_SESSION_LIFETIME);
    let refused = registry.uploads.complete(upload, &digest, chunk()).await;
    assert!(
        matches!(refused, Err(RegistryError::UploadUnknown(_))),
        "{refused:?}"
    );
    let stored = registry
        .backend
        .store
        .stat(&layout::blob_data(&digest))
        .await;
    assert!(matches!(stored, Err(StoreError::NotFound(_))), "{stored:?}");
}

#[tokio::test]
async fn a_repeated_request_brings_the_bytes_of_an_upload_that_was_sealed_before_its_write() {
    // A client that waits for `100 Continue` is not sending.
    for (is_sending, is_torn) in [(true, false), (false, false), (true, true), (false, true)] {
        let (registry, upload, digest) = opened().await;
        if is_torn {
            let (path, content) = (layout::blob_data(&digest), BYTES.slice(..3));
            let store = &registry.backend.store;
            store.put(vec![Put { path, content }]).await.unwrap();
        }
        let blob = SmallBlob {
            origin: &upload.origin,
            digest: &digest,
            bytes: BYTES,
        };
        let (uploads, metadata) = (&registry.uploads, &registry.backend.metadata);
        metadata.propose(blob.seal()).await.unwrap();
        let chunk = |bytes| Chunk {
            range: None,
            observer: None,
            body: Body::new(
                futures::stream::iter([Ok(bytes)]),
                ARRIVES_WITHIN,
                is_sending,
            ),
        };
        for wrong in [Bytes::new(), BYTES.slice(1..)] {
            let refused = uploads.complete(upload.clone(), &digest, chunk(wrong));
            assert!(refused.await.is_err());
            assert_eq!(served(&registry, &digest).await, None);
        }
        uploads
            .complete(upload, &digest, chunk(BYTES))
            .await
            .unwrap();
        assert_eq!(served(&registry, &digest).await, Some(BYTES));
        registry.backend.quiesce().await;
        assert_eq!(metadata.open_sessions().await.unwrap(), 0);
    }
}

#[tokio::test]
async fn a_staged_request_publishes_its_bytes_if_a_seal_without_bytes_overtakes_it() {
    let (registry, upload, digest) = opened().await;
    let blob = SmallBlob {
        origin: &upload.origin,
        digest: &digest,
        bytes: BYTES,
    };
    let (seal, metadata) = (blob.seal(), Arc::clone(&registry.backend.metadata));
    let overtaken = futures::stream::once(async move {
        metadata.propose(seal).await.unwrap();
        Ok(BYTES)
    });
    let body = Body::new(overtaken, Duration::from_mins(1), false);
    let chunk = Chunk::of(body);
    let uploads = &registry.uploads;
    uploads.complete(upload, &digest, chunk).await.unwrap();
    assert_eq!(served(&registry, &digest).await, Some(BYTES));
}

/// Delays the write of a small blob while it is locked, and fails it while it is true.
#[derive(Debug)]
struct FailingWrite(Arc<Mutex<bool>>);

impl Interceptor for FailingWrite {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        if call.operation == Operation::PutNew && *self.0.lock().await {
            return Err(StoreError::Vanished);
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_seal_that_is_logged_during_a_failing_write_acknowledges_nothing() {
    let fails = Arc::new(Mutex::new(true));
    let store = Intercepted::with(
        Arc::new(MemoryDriver::new()),
        FailingWrite(Arc::clone(&fails)),
    );
    let (registry, upload, digest) = opened_on(Arc::new(store)).await;
    let (uploads, metadata) = (&registry.uploads, &registry.backend.metadata);
    let delayed = fails.lock().await;
    let other_proposals = async {
        while metadata.open_sessions().await.unwrap() == 0 {
            let other = Command::Renounce {
                staging_keys: Vec::new(),
            };
            metadata.propose(other).await.unwrap();
        }
        drop(delayed);
    };
    let other_proposals = tokio::time::timeout(Duration::from_secs(20), other_proposals);
    let (pushed, sealed) = tokio::join!(
        uploads.complete(upload.clone(), &digest, chunk()),
        other_proposals
    );
    sealed.expect("another proposal takes the seal along");
    assert!(matches!(pushed, Err(RegistryError::Store(_))), "{pushed:?}");
    assert_eq!(served(&registry, &digest).await, None);
    *fails.lock().await = false;
    uploads.complete(upload, &digest, chunk()).await.unwrap();
    assert_eq!(served(&registry, &digest).await, Some(BYTES));
}
