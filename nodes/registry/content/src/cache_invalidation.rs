//! Keeps this node's cache correct while other nodes of the cluster delete content.
//!
//! ```text
//! deleting node:  Invalidate ──▶ waits for all nodes ──▶ removes the link ──▶ Settle ──▶ responds
//! every node:         └──▶ clears the link from its cache until Settle, ends its writes to it ──▶ Acknowledge
//! ```
//! A deletion waits for each node until the node has acknowledged it, or its lease has expired. A node trusts its cache
//! only while it holds its lease, and begins each lease with an empty one.

mod announced_removal;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_cache::{Cache, CacheKey, CacheRemoval, TagChange};
use roadstead_metadata_client::{
    Command, GcObject, InvalidationCommand, InvalidationId, InvalidationOutcome,
    InvalidationReader, InvalidationUpdate, Lease, Metadata, Outcome, TagUpdate, Unavailable,
    follow_tags,
};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::in_flight::InFlightRequests;
use crate::interruptions::Interruptions;
pub(crate) use announced_removal::AnnouncedRemoval;
use announced_removal::LATE_REMOVAL;

/// How long one request to the metadata service waits for a change.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a failed request to the metadata service.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Announces this node's deletions, and applies those of other nodes to its cache. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CacheInvalidation(Arc<InvalidationState>);

struct InvalidationState {
    metadata: Arc<dyn Metadata>,
    cache: Cache,
    in_flight: InFlightRequests,
    progress: Mutex<Progress>,
    /// The last state that has been applied to the cache.
    applied: watch::Sender<Arc<InvalidationUpdate>>,
    /// When this node last heard of a deletion, or of its end.
    last_deletion: parking_lot::Mutex<Option<Instant>>,
    interruptions: Interruptions,
}

#[derive(Default)]
struct Progress {
    /// Counts this node's leases: a state that was requested under an earlier lease is ignored.
    lease_count: u64,
    /// Keeps pending objects out of the cache.
    pending: HashMap<InvalidationId, Vec<(GcObject, CacheRemoval)>>,
}

impl CacheInvalidation {
    pub(crate) fn new(
        metadata: Arc<dyn Metadata>,
        cache: Cache,
        in_flight: InFlightRequests,
    ) -> Self {
        Self(Arc::new(InvalidationState {
            metadata,
            cache,
            in_flight,
            progress: Mutex::default(),
            applied: watch::Sender::default(),
            last_deletion: parking_lot::Mutex::default(),
            interruptions: Interruptions::default(),
        }))
    }

    pub(crate) fn interruptions(&self) -> &Interruptions {
        &self.0.interruptions
    }

    /// Whether the store may still carry out a removal whose announcement has ended. That happens if the deleting node was
    /// paused, and the announcement ended with its lease.
    pub(crate) fn may_have_late_removal(&self) -> bool {
        let last_deletion = *self.0.last_deletion.lock();
        last_deletion.is_some_and(|heard| heard.elapsed() < LATE_REMOVAL)
    }

    /// Whether the removal of the object is announced, and not yet settled as far as this node knows.
    pub(crate) fn is_pending(&self, object: &GcObject) -> bool {
        let state = self.applied();
        state
            .pending
            .values()
            .any(|pending| pending.contains(object))
    }

    fn applied(&self) -> Arc<InvalidationUpdate> {
        Arc::clone(&self.0.applied.borrow())
    }

    /// Prepares a new lease, before this node uses it: the cache is empty, and pending deletions are known.
    pub(crate) async fn begin(&self, epoch: u64) -> Result<(), Unavailable> {
        let cache = &self.0.cache;
        let mut progress = self.0.progress.lock().await;
        progress.lease_count += 1;
        cache.clear();
        end_removals(std::mem::take(&mut progress.pending)).await;
        let announced = self.propose(InvalidationCommand::Announce {
            epoch,
            // Deletions wait for this node also if it has no cache: it may be writing.
            must_acknowledge: true,
            redis_generation: None,
        });
        if announced.await? != InvalidationOutcome::Announced {
            return Err(Unavailable::because("the lease has expired already"));
        }
        let state = self
            .0
            .metadata
            .invalidations(InvalidationReader::Node(epoch), None, Duration::ZERO)
            .await?;
        let state = state.unwrap_or_default();

        // The state does not say how long ago the last deletion has ended.
        if state.last_invalidated > 0 {
            *self.0.last_deletion.lock() = Some(Instant::now());
        }

        for (id, objects) in &state.pending {
            progress.pending.insert(*id, self.uncache(objects).await);
        }
        self.0.applied.send_replace(Arc::new(state));
        Ok(())
    }

    /// Removes objects from the cache, and keeps them out of it until the returned removals end.
    async fn uncache(&self, objects: &[GcObject]) -> Vec<(GcObject, CacheRemoval)> {
        let removals = objects.iter().filter_map(|object| {
            let key = cache_key(object)?;
            Some(async move { (object.clone(), self.0.cache.begin_removal(&key).await) })
        });
        join_all(removals).await
    }

    /// Waits for a change, and applies it to the cache.
    pub(crate) async fn refresh(&self, lease: &Lease, wait: Duration) -> Result<(), Unavailable> {
        let lease_count = self.0.progress.lock().await.lease_count;
        let known = Some(self.applied().version);

        // After the count: an answer for an earlier lease would not show that the present one has to acknowledge.
        let reader = lease
            .epoch()
            .map_or(InvalidationReader::Any, InvalidationReader::Node);
        if let Some(state) = self.0.metadata.invalidations(reader, known, wait).await? {
            self.apply(lease_count, state).await;
        }
        Ok(())
    }

    async fn apply(&self, lease_count: u64, state: InvalidationUpdate) {
        let mut progress = self.0.progress.lock().await;
        let before = self.applied();
        if progress.lease_count != lease_count || state.version <= before.version {
            return;
        }

        if state.last_invalidated != before.last_invalidated || !before.pending.is_empty() {
            *self.0.last_deletion.lock() = Some(Instant::now());
        }

        match &state.settled {
            None => self.0.cache.clear(),
            Some(settled) => {
                let pending = progress.pending.values().flatten();
                let pending: HashSet<&GcObject> = pending.map(|(object, _)| object).collect();
                // Objects that became pending and settled since the last state.
                let missed = settled.iter().filter(|object| !pending.contains(object));
                let missed: Vec<GcObject> = missed.cloned().collect();
                let removals = self.uncache(&missed).await;
                end_removals([([0; 16], removals)].into()).await;
            }
        }
        for (id, objects) in &state.pending {
            if !progress.pending.contains_key(id) {
                let removals = self.uncache(objects).await;
                progress.pending.insert(*id, removals);
            }
        }
        let is_settled = |id: &InvalidationId, _: &mut _| !state.pending.contains_key(id);
        end_removals(progress.pending.extract_if(is_settled).collect()).await;
        self.0.applied.send_replace(Arc::new(state));
    }

    /// Applies and acknowledges the deletions of other nodes and their changes of tags, for ever.
    pub(crate) async fn follow(&self, lease: Lease) {
        let tags = self.follow_tags(lease.clone());
        let interruptions = self.0.interruptions.watch(&lease);
        tokio::join!(self.follow_deletions(lease.clone()), tags, interruptions);
    }

    async fn follow_tags(&self, lease: Lease) {
        let cache = &self.0.cache;
        let apply = |update: TagUpdate| {
            if update.has_missed {
                cache.drop_all_tags();
            }
            for it in update.changed.iter().rev() {
                let change = if it.is_removed {
                    TagChange::Removed
                } else {
                    TagChange::Written
                };
                cache.drop_tag(&it.name, &it.tag, change);
            }
            cache.trust_tags_until(update.trusted_until);
        };
        if cache.has_leases() {
            follow_tags(&*self.0.metadata, &lease, apply).await;
        }
    }

    async fn follow_deletions(&self, lease: Lease) {
        loop {
            let turn = async {
                if let Some(epoch) = lease.epoch() {
                    self.acknowledge(epoch).await?;
                }
                self.refresh(&lease, POLL_TIMEOUT).await
            };
            if let Err(error) = turn.await {
                tracing::debug!(%error, "could not read the deletions of other nodes");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Acknowledges pending deletions, if any waits for this node. First waits for the requests in flight that write to
    /// the objects: another node may have served their clients in between, and the clients may have deleted what they
    /// pushed there.
    async fn acknowledge(&self, epoch: u64) -> Result<(), Unavailable> {
        let state = self.applied();
        if state.awaits(epoch) {
            let pending = state.pending.values().flatten().collect();
            let writes_ended = timeout(POLL_TIMEOUT, self.0.in_flight.writes_ended(&pending)).await;
            if writes_ended.is_err() {
                return Ok(());
            }
            let version = state.version;
            self.propose(InvalidationCommand::Acknowledge { epoch, version })
                .await?;
        }
        Ok(())
    }

    async fn settle(&self, id: InvalidationId) -> Result<bool, Unavailable> {
        let settled = self.propose(InvalidationCommand::Settle { id }).await?;
        Ok(settled == InvalidationOutcome::Settled { was_pending: true })
    }

    /// Waits until all nodes have acknowledged a version.
    async fn applied_by_all(&self, version: u64, within: Duration) -> Result<(), Unavailable> {
        let mut applied = self.0.applied.subscribe();
        let by_all = applied.wait_for(|state| state.is_acknowledged(version));
        match timeout(within, by_all).await {
            Ok(Ok(_)) => Ok(()),
            _late => Err(Unavailable::because(
                "not all nodes have acknowledged the deletion yet",
            )),
        }
    }

    async fn propose(
        &self,
        command: InvalidationCommand,
    ) -> Result<InvalidationOutcome, Unavailable> {
        let command = Command::Invalidation(command);
        match self.0.metadata.propose(command).await? {
            Outcome::Invalidation(outcome) => Ok(outcome),
            other => {
                let unexpected =
                    format!("unexpected response to an invalidation command: {other:?}");
                Err(Unavailable::because(unexpected))
            }
        }
    }
}

/// Lets these objects into the cache again.
async fn end_removals(removals: HashMap<InvalidationId, Vec<(GcObject, CacheRemoval)>>) {
    let removals = removals.into_values().flatten();
    join_all(removals.map(|(_, removal)| removal.end())).await;
}

/// The cache entry of a link. Blob data has none: the cache knows content by repository.
pub(crate) fn cache_key(object: &GcObject) -> Option<CacheKey> {
    match object {
        GcObject::Revision { repository, digest } => Some(CacheKey::manifest(repository, digest)),
        GcObject::Layer { repository, digest } => Some(CacheKey::blob(repository, digest)),
        GcObject::Data { .. } => None,
    }
}

#[cfg(test)]
pub(crate) mod tests;
