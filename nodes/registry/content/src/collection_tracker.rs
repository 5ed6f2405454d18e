//! This node's state of the garbage collection, and its requests in flight.
//!
//! The order of steps matters, and is the one that `tests/models` explores. A request registers its objects first, and
//! reads the state after that. An update publishes the state first, then clears the cache, and then reads the
//! registered objects. So a request either sees that its object is condemned, and asks the metadata service, or this
//! node vetoes the removal.

mod epochs;
mod object_list;
mod view;

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use roadstead_cache::Cache;
use roadstead_metadata_client::{
    CollectCommand, CollectOutcome, CollectionStamp, CollectionState, Command, EpochHook, GcObject,
    Lease, MAX_GC_OBJECTS, Metadata, Outcome, SINGLE_NODE_EPOCH, Unavailable,
};
use roadstead_storage_driver::Driver;
use roadstead_telemetry::metrics::CollectionMetrics;
use tokio::sync::watch;

use crate::cache_invalidation::{CacheInvalidation, cache_key};
use crate::in_flight::InFlightRequests;
pub use object_list::ObjectList;
pub use view::CollectionView;

/// How long one request to the metadata service waits for a change.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a failed request to the metadata service.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A node that joins has no lease during this time, so a hanging storage must not hold it for long.
const LIST_READ_WITHIN: Duration = Duration::from_mins(1);

/// For more objects than this, clearing the whole cache costs less.
const CLEARED_ONE_BY_ONE: usize = 1000;

/// Finds the condemned objects that pushes need between two of their requests.
type PushVetoes<'a> = &'a (dyn Fn(Arc<CollectionView>) -> BoxFuture<'a, Vec<GcObject>> + Sync);

#[derive(Clone, derive_more::Debug)]
#[debug("CollectionTracker({:?})", self.view().stamp)]
pub struct CollectionTracker(Arc<CollectionTrackerState>);

struct CollectionTrackerState {
    store: Arc<dyn Driver>,
    metadata: Arc<dyn Metadata>,
    cache: Cache,
    invalidation: CacheInvalidation,
    /// [`CollectionView::packed_version`] of the view: most requests read no more.
    version: AtomicU64,
    view: RwLock<Arc<CollectionView>>,
    in_flight: InFlightRequests,
    /// Held during an update.
    updating: tokio::sync::Mutex<()>,
    stamps: watch::Sender<CollectionStamp>,
    /// Part of the cluster's id, which tells its epochs from those of an earlier cluster over the same store.
    group: OnceLock<u32>,
}

impl CollectionTracker {
    /// Applies the state of collections, and the deletions of other nodes, at this node. Never returns.
    pub async fn follow(&self, lease: Lease, metrics: CollectionMetrics, pushes: PushVetoes<'_>) {
        let deletions = async {
            if !lease.is_single_registry() {
                self.invalidation().follow(lease.clone()).await;
            }
        };
        tokio::join!(
            self.follow_collections(lease.clone(), metrics, pushes),
            deletions
        );
    }

    /// For a single registry: loads the objects that an earlier process selected for removal. Call it before serving.
    pub async fn begin_alone(&self) -> Result<(), Unavailable> {
        self.begin(SINGLE_NODE_EPOCH).await
    }

    /// Whether this epoch's node may lead. The metadata service requires the last leader while its lease lasts. Otherwise
    /// any node may finish an open run, and the node with the oldest lease begins a new one.
    pub async fn may_lead(&self, epoch: u64) -> Result<bool, Unavailable> {
        if epoch == SINGLE_NODE_EPOCH {
            return Ok(true);
        }

        let view = self.view();
        let nodes = self
            .0
            .metadata
            .oldest_node_and(view.holder.unwrap_or(epoch))
            .await?;
        let is_live = |holder: &u64| nodes.values().any(|node| node.epoch == *holder);
        let leader = view.holder.filter(is_live);
        let is_running = !view.stamp.is_over;
        Ok(match leader {
            Some(leader) => leader == epoch,
            None => is_running || nodes.values().all(|node| node.epoch >= epoch),
        })
    }

    /// Whether the holder of this lease may lead. False if that is not known.
    pub async fn is_leader(&self, lease: &Lease) -> bool {
        match lease.epoch() {
            Some(epoch) => self.may_lead(epoch).await.unwrap_or(false),
            None => false,
        }
    }

    /// The address of the leading node, or else of the node that would lead next.
    pub async fn leader_address(&self) -> Option<String> {
        let nodes = self.0.metadata.cluster_view().await.ok()?.nodes;
        let holder = self.view().holder;
        let rank = |epoch: u64| (Some(epoch) != holder, epoch);
        let leader = nodes.values().min_by_key(|node| rank(node.epoch));
        leader.map(|node| node.address.clone())
    }

    /// An empty state. It is loaded when an epoch begins, before the first request.
    pub(crate) fn new(store: Arc<dyn Driver>, metadata: Arc<dyn Metadata>, cache: Cache) -> Self {
        let in_flight = InFlightRequests::default();
        let invalidation =
            CacheInvalidation::new(Arc::clone(&metadata), cache.clone(), in_flight.clone());
        Self(Arc::new(CollectionTrackerState {
            invalidation,
            store,
            metadata,
            cache,
            version: AtomicU64::new(0),
            view: RwLock::default(),
            in_flight,
            updating: tokio::sync::Mutex::default(),
            stamps: watch::Sender::default(),
            group: OnceLock::new(),
        }))
    }

    pub(crate) fn invalidation(&self) -> &CacheInvalidation {
        &self.0.invalidation
    }

    pub fn in_flight(&self) -> &InFlightRequests {
        &self.0.in_flight
    }

    pub fn view(&self) -> Arc<CollectionView> {
        let view = self.0.view.read();
        Arc::clone(&view)
    }

    /// The version of this node's view of the collection, and whether any object is condemned in it.
    pub fn version(&self) -> (u64, bool) {
        let packed = self.0.version.load(Ordering::SeqCst);
        (packed >> 1, packed & 1 == 1)
    }

    /// Reads the present state from the metadata service. Continues after the caller is dropped.
    pub async fn refresh(&self) -> Result<(), Unavailable> {
        let this = self.clone();
        let refreshing = tokio::spawn(async move {
            let known = Some(this.view().stamp);
            match this.0.metadata.collection(known, Duration::ZERO).await? {
                Some(collection) => this.update(&collection).await,
                None => Ok(()),
            }
        });
        refreshing.await.map_err(Unavailable::because)?
    }

    async fn update(&self, collection: &CollectionState) -> Result<(), Unavailable> {
        let _guard = self.0.updating.lock().await;
        let before = self.view();
        let stamp = collection.stamp();
        if stamp <= before.stamp {
            return Ok(());
        }

        // A list is read only once. After a failure, this node serves without it, and so must never confirm it.
        let has_same_list = before.has_list_of(collection);
        let listed = if has_same_list {
            before.listed.clone()
        } else {
            self.read_list(collection).await
        };
        let now = self.publish(CollectionView::new(collection, listed));

        let objects: HashSet<&GcObject> = before.named.union(&now.named).collect();
        if objects.len() > CLEARED_ONE_BY_ONE || !has_same_list {
            self.0.cache.clear();
        } else {
            for key in objects.into_iter().filter_map(cache_key) {
                // Also keeps concurrent reads from putting the entry back into the cache.
                self.0.cache.begin_removal(&key).await.end().await;
            }
        }
        self.0.stamps.send_replace(stamp);
        Ok(())
    }

    async fn read_list(&self, collection: &CollectionState) -> Option<Arc<ObjectList>> {
        let reading = ObjectList::load(&*self.0.store, &collection.list()?.file);
        let read = tokio::time::timeout(LIST_READ_WITHIN, Box::pin(reading)).await;
        match read.unwrap_or_else(|_elapsed| Err("the storage did not send it in time".to_owned()))
        {
            Ok(list) => Some(Arc::new(list)),
            Err(error) => {
                tracing::debug!(target: "recovery", "serving without the condemned list");
                tracing::warn!(%error, "garbage collection: could not read the list of unneeded objects; they stay until the next run");
                None
            }
        }
    }

    async fn confirm_list(&self, view: &CollectionView, epoch: u64) -> Result<(), Unavailable> {
        if let Some(list) = view.list.as_ref().filter(|_| !view.lacks_list()) {
            let digest = list.file.digest.clone();
            self.propose(CollectCommand::ConfirmList { epoch, digest })
                .await?;
        }
        Ok(())
    }

    /// The view of a state that the caller has just read. Unlike [`view`](Self::view), it lacks the objects that were rescued since
    /// the last version.
    pub async fn view_of(
        &self,
        collection: &CollectionState,
    ) -> Result<CollectionView, Unavailable> {
        if !self.view().has_list_of(collection) {
            self.refresh().await?;
        }
        let known = self.view();
        let listed = known
            .listed
            .clone()
            .filter(|_| known.has_list_of(collection));
        Ok(CollectionView::new(collection, listed))
    }

    fn publish(&self, view: CollectionView) -> Arc<CollectionView> {
        let view = Arc::new(view);
        let mut published = self.0.view.write();
        *published = Arc::clone(&view);
        self.0
            .version
            .store(view.packed_version(), Ordering::SeqCst);
        view
    }

    /// Waits until the collection has a later version, or its run is over. Returns whether that happened in time.
    pub(crate) async fn moved_past(&self, version: u64, timeout: Duration) -> bool {
        let mut stamps = self.0.stamps.subscribe();
        let is_past = |stamp: &CollectionStamp| stamp.version > version || stamp.is_over;
        let waited = tokio::time::timeout(timeout, stamps.wait_for(is_past)).await;
        waited.is_ok()
    }

    /// Takes objects off the list of those to remove, because a request needs them.
    pub async fn rescue(
        &self,
        version: u64,
        objects: &[GcObject],
    ) -> Result<CollectOutcome, Unavailable> {
        for objects in objects.chunks(MAX_GC_OBJECTS) {
            let objects = objects.to_vec();
            let rescue = CollectCommand::Rescue { version, objects };
            match self.propose(rescue).await? {
                CollectOutcome::Rescued => {}
                other => return Ok(other),
            }
        }
        Ok(CollectOutcome::Rescued)
    }

    pub async fn propose(&self, command: CollectCommand) -> Result<CollectOutcome, Unavailable> {
        match self.0.metadata.propose(Command::Collect(command)).await? {
            Outcome::Collect(outcome) => Ok(outcome),
            other => {
                let unexpected = format!("unexpected response to a collection command: {other:?}");
                Err(Unavailable::because(unexpected))
            }
        }
    }

    /// Keeps the state up to date and acknowledges condemned objects.
    async fn follow_collections(
        &self,
        lease: Lease,
        metrics: CollectionMetrics,
        pushes: PushVetoes<'_>,
    ) {
        let mut acknowledged = None;
        loop {
            let turn = async {
                let vetoes = self.acknowledge(&lease, &mut acknowledged, pushes).await?;
                metrics.vetoed(vetoes);
                let known = Some(self.view().stamp);
                let changed = self.0.metadata.collection(known, POLL_TIMEOUT).await?;
                if let Some(collection) = changed {
                    self.update(&collection).await?;
                }
                Ok::<_, Unavailable>(())
            };
            if let Err(error) = turn.await {
                tracing::debug!(%error, "could not read the state of the garbage collection");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Acknowledges the condemned objects, if the run waits for this node, and vetoes those that requests in flight
    /// reference. Returns the number of vetoes.
    async fn acknowledge(
        &self,
        lease: &Lease,
        acknowledged: &mut Option<(u64, u64)>,
        pushes: PushVetoes<'_>,
    ) -> Result<usize, Unavailable> {
        let view = self.view();
        let version = view.stamp.version;
        let Some(epoch) = lease.epoch().filter(|epoch| view.awaited.contains(epoch)) else {
            return Ok(0);
        };
        if *acknowledged == Some((epoch, version)) {
            return Ok(0);
        }
        // Waits for a running update, which clears the cache only after it has published the view.
        drop(self.0.updating.lock().await);
        let mut vetoes = self.0.in_flight.objects(|object| view.is_condemned(object));
        if !vetoes.is_empty() {
            tracing::debug!(target: "recovery", "vetoed a removal for a running request");
        }
        vetoes.extend(pushes(Arc::clone(&view)).await);
        let vetoed = vetoes.len();
        let last = vetoes.split_off(vetoes.len().saturating_sub(MAX_GC_OBJECTS));
        self.rescue(version, &vetoes).await?;
        self.confirm_list(&view, epoch).await?;
        self.propose(CollectCommand::Acknowledge {
            epoch,
            version,
            vetoes: last,
        })
        .await?;
        *acknowledged = Some((epoch, version));
        Ok(vetoed)
    }
}

#[async_trait]
impl EpochHook for CollectionTracker {
    /// A new epoch begins with the present state and with an empty cache.
    async fn begin(&self, epoch: u64) -> Result<(), Unavailable> {
        let this = self.clone();
        let beginning = tokio::spawn(async move {
            this.begin_in_store(epoch).await?;
            if let Some(collection) = this.0.metadata.collection(None, Duration::ZERO).await? {
                this.update(&collection).await?;
                this.0.cache.clear();
            }
            if epoch != SINGLE_NODE_EPOCH {
                this.confirm_list(&this.view(), epoch).await?;
                this.0.invalidation.begin(epoch).await?;
            }
            Ok(())
        });
        beginning.await.map_err(Unavailable::because)?
    }
}
