//! Keeps pushes away from tags while they are removed from a bucket.
//!
//! ```text
//! removal:  fences the tags ──▶ waits for the pushes in flight ──▶ compares and removes ──▶ drops the fence
//! push:     registers as in flight ──▶ finds no fence ──▶ writes its tags
//! ```
//! A bucket cannot be trusted to compare a tag when it removes it. Some, such as `MinIO`, ignore the condition, and in S3 a tag
//! that is pushed again with the same image has the same version. A directory compares and removes in one step, and needs no fence.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_images::RegistryError;
use roadstead_metadata_client::GcObject;
use roadstead_oci::{Algorithm, Digest, Name, Tag};
use roadstead_storage_driver::StoreError;
use roadstead_util::scaled;
use tokio::time::{sleep, timeout};

use super::Tags;
use crate::backend::gc_guard::revision;
use crate::cache_invalidation::AnnouncedRemoval;

/// A bucket may carry out a removal for this long after it was sent: then its signature has expired.
const LATE_REMOVAL: Duration = Duration::from_secs(30);

/// How long a removal waits for the pushes in flight. Proxies wait for a minute.
const PUSHES_END_WITHIN: Duration = Duration::from_secs(30);

/// The pause between two looks at a fence: about one request to a bucket.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// The tags that a single registry is removing, each with the number of its fences. A cluster has them in its metadata service.
#[derive(Debug, Clone, Default)]
pub(super) struct FencedTags(Arc<Mutex<HashMap<GcObject, usize>>>);

impl FencedTags {
    fn add(&self, markers: &[GcObject]) {
        let mut fenced = self.0.lock();
        for marker in markers {
            *fenced.entry(marker.clone()).or_default() += 1;
        }
    }

    fn remove(&self, markers: &[GcObject]) {
        let mut fenced = self.0.lock();
        for marker in markers {
            if let Some(count) = fenced.remove(marker).filter(|count| *count > 1) {
                fenced.insert(marker.clone(), count - 1);
            }
        }
    }

    fn contains(&self, marker: &GcObject) -> bool {
        self.0.lock().contains_key(marker)
    }
}

/// No push writes the fenced tags until this is dropped, and the store can no longer carry out their removals.
#[must_use = "the fence ends when it is dropped"]
#[derive(Debug, Default)]
pub struct RemovalFence {
    /// `None` if no fence is needed.
    kept_in: Option<FenceRecord>,
    /// Removals that were sent, and that the store has neither carried out nor refused.
    unanswered: AtomicUsize,
}

#[derive(Debug)]
enum FenceRecord {
    Process(FencedTags, Vec<GcObject>),
    Cluster(Box<AnnouncedRemoval>),
}

impl RemovalFence {
    /// Sends removals of the fenced tags. If their outcome stays unknown, the fence lasts until they have expired.
    pub(super) async fn send<T>(
        &self,
        removal: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        self.unanswered.fetch_add(1, Ordering::Relaxed);
        let removed = removal.await;

        if !matches!(removed, Err(StoreError::Io { .. })) {
            self.unanswered.fetch_sub(1, Ordering::Relaxed);
        }
        removed
    }
}

impl Drop for RemovalFence {
    fn drop(&mut self) {
        let is_answered = *self.unanswered.get_mut() == 0;
        match self.kept_in.take() {
            None => {}
            Some(FenceRecord::Process(fenced, markers)) if is_answered => fenced.remove(&markers),
            Some(record) => {
                if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                    runtime.spawn(record.end(is_answered));
                }
            }
        }
    }
}

impl FenceRecord {
    async fn end(self, is_answered: bool) {
        if !is_answered {
            tracing::debug!(target: "recovery", "keeping the fence of an unanswered removal");
            sleep(scaled(LATE_REMOVAL)).await;
        }

        match self {
            Self::Process(fenced, markers) => fenced.remove(&markers),
            Self::Cluster(announced) => {
                let _or_ended_later = announced.end().await;
            }
        }
    }
}

impl Tags {
    /// Fences up to 1,000 tags for their removal. Afterwards all pushes that could have written them have ended, at all nodes.
    ///
    /// Call it before reading the tags for the last time, and without a lock for which pushes wait.
    pub async fn fence(&self, name: &Name, tags: &[Tag]) -> Result<RemovalFence, RegistryError> {
        let backend = &self.backend;
        if tags.is_empty() || !backend.store.kind().is_bucket() {
            return Ok(RemovalFence::default());
        }

        let markers = markers(name, tags);
        if let Some(announced) = Box::pin(backend.announce_removal(markers.clone())).await? {
            return Ok(RemovalFence {
                kept_in: Some(FenceRecord::Cluster(Box::new(announced))),
                unanswered: AtomicUsize::new(0),
            });
        }

        let fence = self.fence_in_process(name, tags);
        let markers: HashSet<&GcObject> = markers.iter().collect();
        let pushes_ended = backend.collection.in_flight().writes_ended(&markers);
        timeout(PUSHES_END_WITHIN, pushes_ended)
            .await
            .map_err(|_late| RegistryError::Busy("a push to the repository has not ended yet"))?;
        Ok(fence)
    }

    /// As [`fence`](Self::fence), in a single registry whose pushes the caller has already locked out.
    pub(crate) fn fence_in_process(&self, name: &Name, tags: &[Tag]) -> RemovalFence {
        if !self.backend.store.kind().is_bucket() {
            return RemovalFence::default();
        }

        let markers = markers(name, tags);
        self.fenced.add(&markers);
        RemovalFence {
            kept_in: Some(FenceRecord::Process(self.fenced.clone(), markers)),
            unanswered: AtomicUsize::new(0),
        }
    }

    /// Whether any of these tags is being removed. A push must be registered as in flight before it asks: a later fence then
    /// waits for it.
    pub(crate) fn is_fenced(&self, name: &Name, tags: &[Tag]) -> bool {
        let invalidation = self.backend.collection.invalidation();
        self.backend.store.kind().is_bucket()
            && markers(name, tags)
                .iter()
                .any(|marker| self.fenced.contains(marker) || invalidation.is_pending(marker))
    }

    /// Waits until none of these tags is fenced.
    pub(crate) async fn unfenced(&self, name: &Name, tags: &[Tag]) {
        let backend = &self.backend;
        while self.is_fenced(name, tags) {
            sleep(POLL_PAUSE).await;

            // Otherwise a node learns of the end of a removal only after its poll of two seconds.
            if !backend.lease.is_single_registry() {
                let invalidation = backend.collection.invalidation();
                let _or_asked_again = invalidation.refresh(&backend.lease, Duration::ZERO).await;
            }
        }
    }
}

/// For each tag, a manifest that no repository has: removals are announced by digest. Nodes of all releases must agree on it.
fn markers(name: &Name, tags: &[Tag]) -> Vec<GcObject> {
    let marker = |tag: &Tag| {
        let digest = Digest::of(Algorithm::Sha256, format!("tag {tag}").as_bytes());
        revision(name, &digest)
    };
    tags.iter().map(marker).collect()
}
