//! Nodes with caches over one store, each with its own clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use roadstead_cache::{Cache, CacheOptions, Descriptors};
use roadstead_config::Config;
use roadstead_http_server::body::Body;
use roadstead_images::RegistryError;
use roadstead_metadata_client::{
    ClusterCommand, Command, ConfigFingerprint, GcObject, LeaseHooks, LeaseRenewer, LocalMetadata,
    LogLocation, Metadata as _, NodeDescription, NodeId,
};
use roadstead_oci::{Algorithm, Digest, Name, Reference, Tag};
use roadstead_storage_driver::{Driver, MemoryDriver, MeteredDriver};
use roadstead_telemetry::metrics::Metrics;
use roadstead_util::system_clock;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::backend::Backend;
use crate::backend::gc_guard::GcGuard;
use crate::backend::open::{BackendParts, BackendRole};
use crate::content::Content;
use crate::manifests::push::ManifestPush;

const SOON: Duration = Duration::from_mins(1);

pub(crate) struct TestCluster {
    pub(crate) store: Arc<dyn Driver>,
    pub(crate) metadata: Arc<LocalMetadata>,
    calls: Arc<AtomicUsize>,
    cancelled: CancellationToken,
}

pub(crate) struct Node {
    pub(crate) registry: Arc<Content>,
    id: NodeId,
    /// Seconds on its clock.
    pub(crate) clock: Arc<AtomicU64>,
    _member: LeaseRenewer,
}

pub(crate) fn name() -> Name {
    "a/b".parse().unwrap()
}

pub(crate) fn digest(content: &str) -> Digest {
    Digest::of(Algorithm::Sha256, content.as_bytes())
}

impl TestCluster {
    pub(crate) fn new() -> Self {
        let calls = Arc::<AtomicUsize>::default();
        let counted = Arc::clone(&calls);
        let meter = Arc::new(move |_driver, _action, _took| {
            counted.fetch_add(1, Ordering::Relaxed);
        });
        Self {
            store: Arc::new(MeteredDriver::new(Arc::new(MemoryDriver::new()), meter)),
            metadata: Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap()),
            calls,
            cancelled: CancellationToken::new(),
        }
    }

    pub(crate) async fn join(&self, n: u8) -> Node {
        let metadata = || Arc::<LocalMetadata>::clone(&self.metadata);
        let mut config = Config::default();
        config.storage.delete_enabled = true;
        let cache = CacheOptions {
            descriptors: Some(Descriptors::default()),
            ..CacheOptions::default()
        };
        let cache = Cache::build(cache, None).await;
        let parts = BackendParts {
            store: Arc::clone(&self.store),
            metadata: metadata(),
            config,
            cache,
        };
        let backend = Backend::open(parts, BackendRole::SingleRegistry);
        let backend = backend.await.unwrap();
        let clock = Arc::new(AtomicU64::new(100));
        let seconds = Arc::clone(&clock);
        let hearing = LeaseHooks {
            secrets: None,
            changes: roadstead_metadata_client::ChangeHooks::default(),
            epochs: Some(Arc::new(backend.collection.clone())),
            has_ended: None,
        };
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
        let elapsed = Arc::new(move || Duration::from_secs(seconds.load(Ordering::Relaxed)));
        let id = NodeId([n; 16]);
        let member = LeaseRenewer::join(metadata(), id, joining, elapsed, hearing).await;
        let member = member.unwrap();
        Node {
            registry: Content::new(backend.with_lease(member.lease())),
            id,
            clock,
            _member: member,
        }
    }

    /// A node that follows the deletions of others.
    pub(crate) async fn start(&self, n: u8) -> Node {
        let node = self.join(n).await;
        self.follow(&node);
        node
    }

    fn follow(&self, node: &Node) {
        let metrics = Metrics::new("1", system_clock()()).collection();
        let (registry, cancelled) = (Arc::clone(&node.registry), self.cancelled.clone());
        roadstead_util::Supervisor::until(&cancelled).spawn("collections", async move {
            registry
                .backend
                .collection
                .follow(registry.backend.lease.clone(), metrics, &|_| {
                    Box::pin(async { Vec::new() })
                })
                .await;
        });
    }

    /// Ends the lease of a node, which does not know it.
    pub(crate) async fn expire(&self, node: &Node) {
        let epoch = self.metadata.cluster_view().await.unwrap().nodes[&node.id].epoch;
        let leave = Command::Cluster(ClusterCommand::Leave {
            node: node.id,
            epoch,
        });
        self.metadata.propose(leave).await.unwrap();
    }

    pub(crate) async fn pending_deletions(&self) -> usize {
        let state = self
            .metadata
            .invalidations(
                roadstead_metadata_client::InvalidationReader::Any,
                None,
                Duration::ZERO,
            )
            .await;
        state.unwrap().unwrap().pending.len()
    }

    /// The number of requests to the store during a call.
    pub(crate) async fn count_requests<T>(&self, call: impl Future<Output = T>) -> usize {
        let before = self.calls.load(Ordering::Relaxed);
        call.await;
        self.calls.load(Ordering::Relaxed) - before
    }
}

impl Node {
    pub(crate) async fn push(&self, content: &str) {
        let pieces = futures::stream::iter([Ok(Bytes::from(content.to_owned()))]);
        let body = Body::new(pieces, SOON, false);
        let pushed = self
            .registry
            .uploads
            .push_whole(&name(), &digest(content), body)
            .await;
        pushed.unwrap();
    }

    /// Pushes an empty index under a tag.
    pub(crate) async fn tag(&self, tag: &Tag) -> Digest {
        let index = Bytes::from_static(
            br#"{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[]}"#,
        );
        let push = ManifestPush {
            name: &name(),
            reference: &Reference::Tag(tag.clone()),
            tags: Vec::new(),
            content_type: None,
            bytes: index,
        };
        self.registry.manifests.push(push).await.unwrap().digest
    }

    /// An admitted request that has not written yet.
    pub(crate) async fn register_write(&self, objects: Vec<GcObject>) -> GcGuard {
        let mut guard = self.registry.backend.register_write(objects);
        assert_eq!(self.registry.backend.admit(&mut guard).await.unwrap(), []);
        guard
    }

    pub(crate) async fn has(&self, content: &str) -> bool {
        match self.registry.blobs.find(&name(), &digest(content)).await {
            Ok(_found) => true,
            Err(RegistryError::BlobUnknown { .. }) => false,
            Err(error) => panic!("{error}"),
        }
    }

    pub(crate) async fn remove(&self, content: &str) -> Result<(), RegistryError> {
        self.registry.blobs.delete(&name(), &digest(content)).await
    }
}

pub(crate) async fn until(name: &str, holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(SOON, waiting).await.expect(name);
}
