//! Collections that operators request, preview and cancel.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_config::{Config, GcSettings};
use roadstead_content::Content;
use roadstead_http_server::body::Body;
use roadstead_metadata_client::{
    EpochHook as _, LocalMetadata, LogLocation, Metadata as _, SINGLE_NODE_EPOCH,
};
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_storage_driver::{Driver, FilesystemDriver, MemoryDriver, Put, layout};
use roadstead_telemetry::metrics::{CollectionMetrics, Metrics};
use roadstead_util::system_clock;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::super::report::CollectObservers;
use super::super::request_queue::{DONE, FAILED, GcCommand, GcRequest};
use super::super::store_requests::{StoreRequest, StoreRequestError, cancel_collection};

const SOON: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A registry with an unreferenced blob that collects on request.
struct TestRegistry {
    store: Arc<dyn Driver>,
    registry: Arc<Content>,
    metadata: Arc<LocalMetadata>,
    requests: mpsc::Sender<GcRequest>,
    cancelled: CancellationToken,
    tasks: JoinSet<()>,
}

fn metrics() -> CollectionMetrics {
    Metrics::new("1", system_clock()()).collection()
}

fn name() -> Name {
    "a/b".parse().unwrap()
}

fn digest(content: &str) -> Digest {
    Digest::of(Algorithm::Sha256, content.as_bytes())
}

impl TestRegistry {
    async fn new(push_window: Duration) -> Self {
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
        let service = Arc::<LocalMetadata>::clone(&metadata);
        let registry = Content::open(Arc::clone(&store), service, Config::default());
        let registry = registry.await.unwrap();
        registry.backend.collection.begin_alone().await.unwrap();
        let (requests, receiver) = mpsc::channel(1);
        let mut this = Self {
            store,
            registry,
            metadata,
            requests,
            cancelled: CancellationToken::new(),
            tasks: JoinSet::new(),
        };
        this.push("lost").await;
        // Makes it a repository to which a manifest was pushed.
        let revision = layout::revision(&name(), &digest("none"));
        let entry = Put {
            path: revision.join("note").unwrap(),
            content: "".into(),
        };
        this.store.put(vec![entry]).await.unwrap();
        this.collect_on_request(push_window, receiver);
        this
    }

    async fn push(&self, content: &'static str) {
        let pieces = futures::stream::iter([Ok(Bytes::from(content))]);
        let body = Body::new(pieces, SOON, false);
        let uploads = &self.registry.uploads;
        let pushed = uploads.push_whole(&name(), &digest(content), body).await;
        pushed.unwrap();
    }

    fn collect_on_request(&mut self, push_window: Duration, requests: mpsc::Receiver<GcRequest>) {
        let settings = GcSettings {
            interval: None,
            grace: Duration::ZERO,
            window: push_window,
            untagged: false,
            ..GcSettings::default()
        };
        let observers = CollectObservers {
            metrics: metrics(),
            notifier: None,
        };
        let (registry, sender) = (Arc::clone(&self.registry), self.requests.clone());
        let cancelled = self.cancelled.clone();
        self.tasks.spawn(async move {
            let collector = super::collector(&registry).await;
            tokio::join!(
                collector.run(settings, requests, observers, cancelled.clone()),
                collector.follow(metrics(), cancelled.clone()),
                collector.read_store_requests(POLL_INTERVAL, sender, cancelled.clone()),
            );
        });
    }

    async fn request(&self, command: GcCommand) -> mpsc::UnboundedReceiver<String> {
        let (output, lines) = mpsc::unbounded_channel();
        let request = GcRequest {
            command,
            untagged: false,
            output,
        };
        self.requests.send(request).await.unwrap();
        lines
    }

    /// Waits until objects are condemned, or none is.
    async fn wait_for_run(&self, is_running: bool) {
        let waiting = async {
            loop {
                let collection = self.metadata.collection(None, Duration::ZERO).await;
                if collection.unwrap().unwrap().run().is_some() == is_running {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(SOON, waiting).await.expect("a run");
    }

    async fn has_lost_blob(&self) -> bool {
        let data = layout::blob_data(&digest("lost"));
        self.store.stat(&data).await.is_ok()
    }

    async fn end(mut self) {
        self.cancelled.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap();
        }
    }
}

async fn read_all(mut output: mpsc::UnboundedReceiver<String>) -> Vec<String> {
    let mut lines = Vec::new();
    let reading = async {
        while let Some(line) = output.recv().await {
            lines.push(line);
        }
    };
    let read = tokio::time::timeout(SOON, reading).await;
    read.expect("the output ends");
    lines
}

async fn next_lines(request: &mut StoreRequest) -> Vec<String> {
    let lines = tokio::time::timeout(SOON, request.next_lines()).await;
    lines.expect("the response continues").unwrap()
}

async fn has_no_requests(store: &dyn Driver) -> bool {
    let requests = "/roadstead/collect".parse().unwrap();
    let files = store.list(&requests, None, 10).await;
    files.map_or(true, |files| files.is_empty())
}

fn contains(lines: &[String], text: &str) -> bool {
    lines.iter().any(|line| line.contains(text))
}

#[tokio::test]
async fn a_waiting_collection_can_be_previewed_and_cancelled() {
    let registry = TestRegistry::new(Duration::from_hours(1)).await;
    let collection = registry.request(GcCommand::Collect).await;
    registry.wait_for_run(true).await;
    let preview = read_all(registry.request(GcCommand::Preview).await).await;
    let eligible = format!(
        "blob eligible for deletion: {} (no manifest references it)",
        digest("lost")
    );
    assert!(contains(&preview, &eligible), "{preview:?}");
    assert_eq!(preview.last().unwrap(), DONE);
    let cancelled = read_all(registry.request(GcCommand::Cancel).await).await;
    assert_eq!(cancelled, [DONE]);
    let collection = read_all(collection).await;
    let last = format!("{FAILED}the collection was cancelled");
    assert_eq!(collection.last(), Some(&last), "{collection:?}");
    registry.wait_for_run(false).await;
    assert!(registry.has_lost_blob().await);
    registry.end().await;
}

#[tokio::test]
async fn a_request_through_the_store_gets_its_response_there() {
    let registry = TestRegistry::new(Duration::ZERO).await;
    let request = async |dry_run| {
        let request = StoreRequest::send(Arc::clone(&registry.store), dry_run, false).await;
        let (mut request, mut lines) = (request.unwrap(), Vec::new());
        while lines.last().is_none_or(|line| line != DONE) {
            lines.append(&mut next_lines(&mut request).await);
        }
        request.remove_response().await.unwrap();
        lines
    };
    let preview = request(true).await;
    let eligible = format!("blob eligible for deletion: {}", digest("lost"));
    assert!(contains(&preview, &eligible), "{preview:?}");
    assert!(registry.has_lost_blob().await);
    let collected = request(false).await;
    assert!(
        contains(&collected, "2 removed, 4 bytes freed"),
        "{collected:?}"
    );
    assert!(!registry.has_lost_blob().await);
    assert!(has_no_requests(&*registry.store).await);
    registry.end().await;
}

#[tokio::test]
async fn a_requested_collection_can_be_cancelled_through_the_store() {
    let registry = TestRegistry::new(Duration::from_hours(1)).await;
    let request = StoreRequest::send(Arc::clone(&registry.store), false, false).await;
    let mut request = request.unwrap();
    registry.wait_for_run(true).await;
    let other = StoreRequest::send(Arc::clone(&registry.store), false, true).await;
    assert!(matches!(other, Err(StoreRequestError::Conflict)));
    cancel_collection(&*registry.store).await.unwrap();
    let mut last = String::new();
    while !last.starts_with(FAILED) {
        last = next_lines(&mut request).await.pop().unwrap_or_default();
    }
    assert_eq!(last, format!("{FAILED}the collection was cancelled"));
    registry.wait_for_run(false).await;
    assert!(registry.has_lost_blob().await);
    registry.end().await;
}

#[tokio::test(start_paused = true)]
async fn requests_without_a_response_are_removed() {
    let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    let request = StoreRequest::send(Arc::clone(&store), false, false).await;
    let response = request.unwrap().next_lines().await;
    assert!(
        matches!(response, Err(StoreRequestError::NoResponse)),
        "{response:?}"
    );
    let cancelled = cancel_collection(&*store).await;
    assert!(
        matches!(cancelled, Err(StoreRequestError::NoResponse)),
        "{cancelled:?}"
    );
    assert!(has_no_requests(&*store).await);
}

/// A new cluster counts its leases from one again.
#[tokio::test]
async fn epochs_of_an_earlier_cluster_over_the_same_store_are_ended() {
    let root = tempfile::tempdir().unwrap();
    let store: Arc<dyn Driver> = Arc::new(FilesystemDriver::open(root.path()).unwrap());
    let join = async |group: u8| {
        let metadata = Arc::new(LocalMetadata::open(LogLocation::Memory, system_clock()).unwrap());
        let registry = Content::open(Arc::clone(&store), metadata, Config::default());
        let registry = registry.await.unwrap();
        registry.backend.collection.set_cluster_id([group; 16]);
        let begun = registry.backend.collection.begin(1).await;
        assert!(begun.is_err(), "there is no such lease");
        registry
    };
    let (_old, new) = (join(1).await, join(2).await);
    assert_eq!(store.epochs().await.unwrap().len(), 3);
    new.backend.collection.end_epochs().await.unwrap();
    assert_eq!(store.epochs().await.unwrap(), [SINGLE_NODE_EPOCH]);
}
