//! Purging and clean-up, with a clock that the tests move.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_config::Config;
use roadstead_http_server::body::Body;
use roadstead_metadata_client::{
    ConfigFingerprint, LeaseHooks, LeaseRenewer, LocalMetadata, LogLocation, NodeDescription,
    NodeId, boot_clock,
};
use roadstead_oci::Algorithm;
use roadstead_storage_driver::{FileStore as _, MemoryDriver, Put, UploadStore as _};
use roadstead_util::{Clock, system_clock};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::content::Content;
use crate::uploads::Chunk;
use crate::uploads::session::UploadSession;

struct Fixture {
    registry: Arc<Content>,
    store: MemoryDriver,
    time: Arc<AtomicU64>,
}

impl Fixture {
    async fn new() -> Self {
        let time = Arc::new(AtomicU64::new(1_790_000_000_000));
        let told = Arc::clone(&time);
        let clock: Clock = Arc::new(move || Timestamp(told.load(Ordering::Relaxed)).into());
        let store = MemoryDriver::new();
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, clock).unwrap());
        let registry = Content::open(Arc::new(store.clone()), metadata, Config::default());
        Self {
            registry: registry.await.unwrap(),
            store,
            time,
        }
    }

    fn pass(&self, time: Duration) {
        self.time
            .fetch_add(u64::try_from(time.as_millis()).unwrap(), Ordering::Relaxed);
    }

    async fn append(&self, upload: UploadSession) -> Result<UploadSession, RegistryError> {
        let pieces = futures::stream::iter([Ok("bytes".into())]);
        let body = Body::new(pieces, Duration::from_secs(1), false);
        self.registry.uploads.append(upload, Chunk::of(body)).await
    }

    async fn staged(&self) -> usize {
        let future = SystemTime::from(Timestamp(u64::MAX / 4));
        self.store.staged(future, None, 100).await.unwrap().len()
    }
}

#[tokio::test]
async fn repositories_with_unserved_names_are_found_by_their_first_directory() {
    let fixture = Fixture::new().await;
    for (repository, found) in [
        ("served", None),
        ("also/served", None),
        ("_not/a/repository", None),
        ("MyCompany.com/app", Some("MyCompany.com")),
        ("Foo/bar", Some("Foo")),
    ] {
        let link = format!("/docker/registry/v2/repositories/{repository}/_layers/link");
        let link = Put {
            path: link.parse().unwrap(),
            content: "x".into(),
        };
        fixture.store.put(vec![link]).await.unwrap();
        assert_eq!(
            fixture
                .registry
                .maintenance
                .unserved_directory()
                .await
                .as_deref(),
            found
        );
    }
}

#[tokio::test]
async fn a_dry_run_purges_no_upload() {
    let fixture = Fixture::new().await;
    let uploads = &fixture.registry.uploads;
    let upload = uploads.open(&name(), Algorithm::Sha256).await.unwrap();
    fixture.append(upload).await.unwrap();
    fixture.pass(Duration::from_hours(1));
    let mut purging = UploadPurging {
        age: Duration::from_mins(1),
        dry_run: true,
        ..UploadPurging::default()
    };
    let maintenance = &fixture.registry.maintenance;
    maintenance.purge(purging).await.unwrap();
    assert_eq!(fixture.staged().await, 1);
    purging.dry_run = false;
    maintenance.purge(purging).await.unwrap();
    assert_eq!(fixture.staged().await, 0);
}

#[tokio::test]
async fn the_oldest_node_leads_the_purge() {
    let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
    let node = async |n: u8| {
        let joining = NodeDescription {
            address: format!("{n}:5000"),
            version: "1".to_owned(),
            fingerprint: ConfigFingerprint {
                store: "s".to_owned(),
                secret: None,
                authentication: "none".to_owned(),
                redis: None,
            },
        };
        let service = Arc::<LocalMetadata>::clone(&metadata);
        let member = LeaseRenewer::join(
            service,
            NodeId([n; 16]),
            joining,
            boot_clock(),
            LeaseHooks::default(),
        );
        let member = member.await.unwrap();
        let service = Arc::<LocalMetadata>::clone(&metadata);
        let store = Arc::new(MemoryDriver::new());
        let registry = Content::open(store, service, Config::default());
        let backend = registry.await.unwrap().backend.clone();
        // A real node loads this state when it joins.
        backend.collection.refresh().await.unwrap();
        (Content::new(backend.with_lease(member.lease())), member)
    };
    let leads = async |node: &Content| node.backend.collection.is_leader(&node.backend.lease).await;
    let (first, first_member) = node(1).await;
    let (second, _second_member) = node(2).await;
    assert!(leads(&first).await);
    assert!(!leads(&second).await);
    let ended = CancellationToken::new();
    ended.cancel();
    first_member.keep(ended).await;
    assert!(!leads(&first).await, "the node has left the cluster");
    assert!(leads(&second).await);
    assert!(leads(&Fixture::new().await.registry).await, "alone");
}

fn name() -> Name {
    "purged".parse().unwrap()
}

#[tokio::test]
async fn abandoned_uploads_are_purged_with_their_bytes() {
    let fixture = Fixture::new().await;
    let old = fixture
        .registry
        .uploads
        .open(&name(), Algorithm::Sha256)
        .await
        .unwrap();
    let old = fixture.append(old).await.unwrap();
    fixture.pass(Duration::from_hours(100));
    let young = fixture
        .registry
        .uploads
        .open(&name(), Algorithm::Sha256)
        .await
        .unwrap();
    let young = fixture.append(young).await.unwrap();
    assert_eq!(fixture.staged().await, 2);
    fixture.pass(Duration::from_hours(100));
    assert_eq!(
        fixture
            .registry
            .maintenance
            .purge_uploads(Duration::from_hours(168))
            .await
            .unwrap(),
        1
    );
    assert_eq!(fixture.staged().await, 1);
    assert!(matches!(
        fixture.append(old).await,
        Err(RegistryError::UploadUnknown(_))
    ));
    assert_eq!(fixture.append(young).await.unwrap().state.offset, 10);
}

#[tokio::test]
async fn an_upload_without_bytes_expires_after_an_hour() {
    let fixture = Fixture::new().await;
    let (one, other) = (
        fixture
            .registry
            .uploads
            .open(&name(), Algorithm::Sha256)
            .await
            .unwrap(),
        fixture
            .registry
            .uploads
            .open(&name(), Algorithm::Sha256)
            .await
            .unwrap(),
    );
    fixture.pass(Duration::from_mins(58));
    let one = fixture.append(one).await.unwrap();
    fixture.pass(Duration::from_mins(3));
    assert!(matches!(
        fixture.append(other).await,
        Err(RegistryError::UploadUnknown(_))
    ));
    assert_eq!(
        fixture.append(one).await.unwrap().state.offset,
        10,
        "an upload with progress continues"
    );
    assert_eq!(fixture.staged().await, 2, "a refused chunk leaves no bytes");
}

/// A PATCH may take longer than a session without a record lives.
#[tokio::test(start_paused = true)]
async fn a_first_chunk_that_takes_hours_is_taken() {
    let fixture = Fixture::new().await;
    let upload = fixture
        .registry
        .uploads
        .open(&name(), Algorithm::Sha256)
        .await
        .unwrap();
    let time = Arc::clone(&fixture.time);
    let pieces = futures::stream::unfold(0, move |n| {
        let time = Arc::clone(&time);
        async move {
            tokio::time::sleep(Duration::from_mins(1)).await;
            time.fetch_add(60_000, Ordering::Relaxed);
            (n < 200).then_some((Ok("bytes".into()), n + 1))
        }
    });
    let body = Body::new(pieces, Duration::from_mins(2), false);
    let upload = fixture
        .registry
        .uploads
        .append(upload, Chunk::of(body))
        .await
        .unwrap();
    assert_eq!(upload.state.offset, 1000);
    assert_eq!(fixture.append(upload).await.unwrap().state.offset, 1005);
}

#[tokio::test]
async fn a_clock_that_was_ahead_does_not_stop_later_pushes() {
    let fixture = Fixture::new().await;
    fixture.pass(Duration::from_hours(24));
    let ahead = fixture
        .registry
        .uploads
        .open(&name(), Algorithm::Sha256)
        .await
        .unwrap();
    fixture.append(ahead).await.unwrap();
    fixture.time.fetch_sub(24 * 3_600_000, Ordering::Relaxed);
    let after = fixture
        .registry
        .uploads
        .open(&name(), Algorithm::Sha256)
        .await
        .unwrap();
    assert_eq!(fixture.append(after).await.unwrap().state.offset, 5);
}

#[tokio::test]
async fn a_start_removes_staged_bytes_without_a_session() {
    let fixture = Fixture::new().await;
    let held = fixture
        .registry
        .uploads
        .open(&name(), Algorithm::Sha256)
        .await
        .unwrap();
    fixture.append(held).await.unwrap();
    let mut orphan = fixture.store.stage("orphan").await.unwrap();
    orphan.write(vec!["bytes".into()]).await.unwrap();
    orphan.finish().await.unwrap();
    fixture.time.store(u64::MAX / 4, Ordering::Relaxed);
    let reclaimed = fixture.registry.maintenance.reclaim_all().await.unwrap();
    assert_eq!(
        reclaimed,
        Reclaimed {
            temporary_files: 0,
            staged_segments: 1
        }
    );
    assert_eq!(fixture.staged().await, 1);
}
