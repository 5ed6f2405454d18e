//! Every node's part in garbage collection and eviction.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_admin::{AdminReply, CollectTiming, Output, PostedCommand, StopReason, is_posted};
use roadstead_config::GcSettings;
use roadstead_content::{Backend, CollectionTracker, CollectionView};
use roadstead_metadata_client::{
    CollectCommand, CollectOutcome, GcObject, Lease, MAX_GC_OBJECTS, Metadata,
};
use roadstead_mirror::{Evictor, Mirrors};
use roadstead_repository::CollectEvent;
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::CollectionMetrics;
use tokio::sync::{MutexGuard, Notify, oneshot};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::computing::beside_other_tasks;
use super::requests::{CollectRequest, RequestRecord, ResultSender};
use super::{open_pushes, unsaved_uses};

/// Collects garbage while the registry serves. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Collector {
    pub(super) backend: Arc<Backend>,
    /// Held during a dry run: each reads the whole store.
    pub(super) preview: Arc<tokio::sync::Mutex<()>>,
    pub(super) store: Arc<dyn Driver>,
    pub(super) metadata: Arc<dyn Metadata>,
    pub(super) state: CollectionTracker,
    pub(super) lease: Lease,
    pub evictor: Evictor,
    pub(super) settings: GcSettings,
    /// The settings that seem mistyped, and have switched collections off.
    pub(super) refusal: Option<String>,
    pub(super) metrics: CollectionMetrics,
    /// Cancels the present collection.
    pub(super) cancellation: Arc<Mutex<CancellationToken>>,
    pub(super) record: Arc<tokio::sync::Mutex<RequestRecord>>,
    /// Wakes the coordinator for a request.
    pub(super) requested: Arc<Notify>,
    /// A run with more objects puts them into a list.
    pub named_up_to: usize,
}

impl Collector {
    pub fn new(backend: &Backend, mirrors: &Mirrors, metrics: CollectionMetrics) -> Self {
        Self {
            backend: Arc::new(backend.clone()),
            preview: Arc::default(),
            store: Arc::clone(&backend.store),
            metadata: Arc::clone(&backend.metadata),
            state: backend.collection.clone(),
            lease: backend.lease.clone(),
            evictor: mirrors.evictor(),
            settings: backend.config.gc,
            refusal: backend.config.suspects.collection(),
            metrics,
            cancellation: Arc::default(),
            record: Arc::default(),
            requested: Arc::default(),
            named_up_to: MAX_GC_OBJECTS,
        }
    }

    /// Takes the lead, unless another node was faster. Returns the term.
    pub(super) async fn take_lead(&self) -> Result<u64, StopReason> {
        let epoch = self.lease.epoch().ok_or(StopReason::NotLeading)?;
        let collection = self.metadata.collection(None, Duration::ZERO).await?;
        if let Some(led) = collection.filter(|collection| collection.holder() == Some(epoch)) {
            return Ok(led.term());
        }

        match self.state.propose(CollectCommand::Begin { epoch }).await? {
            CollectOutcome::Began { term } => Ok(term),
            _busy_or_fenced => Err(StopReason::NotLeading),
        }
    }

    /// The requested collections. Only the leader changes their record, so it is read once in each term.
    pub(super) async fn requests(
        &self,
        term: u64,
    ) -> Result<MutexGuard<'_, RequestRecord>, StopReason> {
        let mut record = self.record.lock().await;
        if record.term < Some(term) {
            *record = RequestRecord::load(&*self.store, term).await?;
        }
        Ok(record)
    }

    /// Saves the requests. A running collection ignores the error: the storage may be full until that collection ends.
    pub(super) async fn save(&self, record: &mut RequestRecord) -> Result<(), StopReason> {
        let view = self.state.view();
        if !self.lease.is_held() || record.term < Some(view.stamp.term) {
            record.is_unsaved = true;
            return Err(StopReason::NotLeading);
        }
        Ok(record.save(&*self.store).await?)
    }

    /// Loads the requests that the former leader has left. Call it at a node that may lead.
    pub async fn resume(&self) -> Result<(), StopReason> {
        self.requests(self.state.view().stamp.term).await.map(drop)
    }

    /// Whether a command skips the push window: it has no timing option, and `gc.window` has its default.
    ///
    /// Scripts that were written for the CNCF registry wait for their command, and must not hang for the default window of a day.
    pub(super) fn skips_window(&self, timing: CollectTiming) -> bool {
        timing == CollectTiming::default() && self.settings.has_default_window()
    }

    /// Requests a collection, and waits for its end. A command that was read before rejoins its request.
    pub(super) async fn collect(
        &self,
        untagged: bool,
        timing: CollectTiming,
        posted: Option<PostedCommand>,
        output: &Output,
    ) -> Result<(), StopReason> {
        if let Some(refusal) = &self.refusal {
            return Err(StopReason::Other(refusal.clone()));
        }

        let (id, at) = match posted {
            Some(posted) => (Some(posted.id), posted.at),
            None => (None, self.metadata.now_for_ages().await?),
        };
        let term = self.take_lead().await?;
        let mut requests = self.requests(term).await?;

        if let Some(id) = id {
            // A new leader reads the mailbox again, and may find a command that already has its result.
            match requests.answered.get(&id) {
                Some(Some(error)) => return Err(StopReason::Other(error.clone())),
                Some(None) => return Ok(()),
                None => {}
            }

            // A command that has left the mailbox is not read again, so its result is no longer needed.
            for id in requests.answered.clone().into_keys() {
                if !is_posted(&*self.store, id).await? {
                    requests.answered.remove(&id);
                }
            }
        }

        let known = requests
            .open
            .iter()
            .position(|request| id.is_some() && request.id == id);
        if known.is_none() {
            requests.add(CollectRequest {
                id: if timing.no_wait { None } else { id },
                at,
                untagged,
                now: timing.now,
                skips_window: self.skips_window(timing),
                is_new: !timing.no_wait,
                ..CollectRequest::default()
            })?;
            let _logged = self.save(&mut requests).await;
        }
        self.requested.notify_one();

        // If the request could not be saved, a restart would lose it. The command then waits for the end despite `no_wait`.
        if timing.no_wait && !requests.is_unsaved {
            let _reader_gone = output.send(AdminReply::Collect(CollectEvent::Requested));
            return Ok(());
        }

        let (result, ended) = oneshot::channel();
        let position = known.unwrap_or(requests.open.len() - 1);
        requests.open[position].result = Some(result);
        requests.open[position].output = Some(output.downgrade());
        drop(requests);

        ended.await.unwrap_or(Err(StopReason::NotLeading))
    }

    /// Ends the present run and all requests, also the `posted` request that this node may not have read yet. Objects whose
    /// removal has begun are removed.
    pub async fn cancel(&self, posted: Option<Uuid>) -> Result<(), StopReason> {
        let term = self.take_lead().await?;
        let mut requests = self.requests(term).await?;
        self.cancellation.lock().cancel();

        let results = requests.end(Some(&StopReason::Cancelled), |_| true);
        let error = Some(StopReason::Cancelled.to_string());
        if let Some(id) = posted {
            requests.answered.insert(id, error);
        }
        let saved = self.save(&mut requests).await;

        for result in results {
            let _requester_gone = result.send(Err(StopReason::Cancelled));
        }
        saved
    }

    /// Saves the record, and only then reports success to the waiting commands.
    pub(super) async fn succeed(&self, record: &mut RequestRecord, results: Vec<ResultSender>) {
        let _logged = self.save(record).await;
        for result in results {
            let _requester_gone = result.send(Ok(()));
        }
    }

    /// Reports a failure to the commands that wait. Requests that have begun are tried again; new ones end.
    pub(super) async fn fail(&self, reason: &StopReason) {
        let mut requests = self.record.lock().await;
        let results = requests.answer(Some(reason), |request| request.result.is_some());
        requests.open.retain(|request| !request.is_new);
        if !results.is_empty() {
            let _logged = self.save(&mut requests).await;
        }

        for result in results {
            let _requester_gone = result.send(Err(StopReason::Other(reason.to_string())));
        }
    }

    /// The condemned objects that only this node knows to be needed.
    async fn vetoes(&self, view: Arc<CollectionView>) -> Vec<GcObject> {
        let mut vetoes = unsaved_uses::vetoes(&self.evictor.content, &view).await;
        vetoes.extend(open_pushes::vetoes(&self.backend, view).await);
        vetoes
    }

    /// Follows the collections and the deletions of all nodes, and protects the objects of requests in flight, until
    /// cancelled. Saves when mirrored images were last used.
    pub async fn follow(self, cancelled: CancellationToken) {
        let lease = self.lease.clone();
        let metrics = self.metrics.clone();
        let vetoes = |view| beside_other_tasks(self.vetoes(view).boxed()).boxed();
        let collections =
            cancelled.run_until_cancelled(Box::pin(self.state.follow(lease, metrics, &vetoes)));
        tokio::join!(collections, self.evictor.keep_reporting(&cancelled));
    }
}
