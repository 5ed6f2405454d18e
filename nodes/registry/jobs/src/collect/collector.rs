//! Every node's part in garbage collection and eviction.

use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_config::GcSettings;
use roadstead_content::{Backend, CollectionTracker};
use roadstead_events::Notifier;
use roadstead_metadata_client::{Lease, Metadata};
use roadstead_mirror::{Evictor, Mirrors};
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::CollectionMetrics;
use tokio_util::sync::CancellationToken;

/// Collects garbage while the registry serves. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Collector {
    pub(super) store: Arc<dyn Driver>,
    pub(super) metadata: Arc<dyn Metadata>,
    pub(super) state: CollectionTracker,
    pub(super) lease: Lease,
    pub(crate) evictor: Evictor,
    pub(super) settings: GcSettings,
    /// The doubtful settings that have switched collections off.
    pub(crate) refusal: Option<String>,
    pub(super) metrics: CollectionMetrics,
    /// Sends an event for each removed manifest and link.
    pub(super) notifier: Option<Notifier>,
    /// Cancels the present collection.
    pub(super) cancellation: Arc<Mutex<CancellationToken>>,
}

impl Collector {
    pub(crate) fn new(
        backend: &Backend,
        mirrors: &Mirrors,
        metrics: CollectionMetrics,
        notifier: Option<Notifier>,
    ) -> Self {
        Self {
            store: Arc::clone(&backend.store),
            metadata: Arc::clone(&backend.metadata),
            state: backend.collection.clone(),
            lease: backend.lease.clone(),
            evictor: mirrors.evictor(),
            settings: backend.config.gc,
            refusal: backend.config.doubts.collection(),
            metrics,
            notifier,
            cancellation: Arc::default(),
        }
    }

    /// Ends the present collection. Objects whose removal has begun are removed.
    pub(crate) fn cancel(&self) {
        self.cancellation.lock().cancel();
    }

    /// Follows the collections and the deletions of all nodes, and protects the objects of requests in flight, until
    /// cancelled. Saves when mirrored images were last used.
    pub(crate) async fn follow(self, cancelled: CancellationToken) {
        let (lease, metrics) = (self.lease.clone(), self.metrics.clone());
        let collections = self.state.follow(lease, metrics, cancelled.clone());
        tokio::join!(collections, self.evictor.keep_reporting(&cancelled));
    }
}
