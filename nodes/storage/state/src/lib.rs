//! The state of the storage, as one process sees it: its kind, whether this process holds it, and which writes work.
//!
//! Requests, probes, the relay, Status and the scheduler all read it here, so none has its own idea of "read-only" or "failing".

mod refusals;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_metadata_client::Lease;
use roadstead_storage_driver::Driver;
use roadstead_util::PendingWrites;

pub use refusals::{PushRefusal, WriteRefusals};

/// The writes that work now. If several obstacles apply, it is the first of them in this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writes {
    /// By the configuration, or by an operator at the debug address.
    SwitchedOff,
    /// The server has started during an outage, and has yet to check and claim the storage.
    Unclaimed,
    /// The node has not joined its cluster, or has lost its lease.
    NoLease,
    /// The bucket fails all requests, or all writes.
    Outage,
    /// The storage is full or denies writes. It may still take removals, and small records.
    OnlyRemovals,
    All,
}

impl Writes {
    /// Whether a write is worth trying. Only a write shows that a full storage has room again.
    pub fn are_tried(self) -> bool {
        matches!(self, Self::All | Self::OnlyRemovals)
    }
}

/// Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("StorageState({store:?})")]
pub struct StorageState {
    /// It records the writes that it refuses.
    pub store: Arc<dyn Driver>,
    /// Unlimited in a single registry.
    pub lease: Lease,
    pub refusals: Arc<WriteRefusals>,
    is_configured_read_only: bool,
    is_switched_off: Arc<AtomicBool>,
}

impl StorageState {
    /// For a process that is alone on its storage.
    pub fn new(store: Arc<dyn Driver>, read_only: bool) -> Self {
        let refusals = Arc::<WriteRefusals>::default();
        Self {
            store: if read_only {
                store
            } else {
                refusals.watch(store)
            },
            lease: Lease::unlimited(),
            refusals,
            is_configured_read_only: read_only,
            is_switched_off: Arc::default(),
        }
    }

    pub fn writes(&self) -> Writes {
        let health = self.store.health();
        if self.is_read_only() {
            Writes::SwitchedOff
        } else if health.is_start_postponed() {
            Writes::Unclaimed
        } else if !self.lease.is_held() {
            Writes::NoLease
        } else if health.is_degraded() {
            Writes::Outage
        } else if self.refusals.push_refusal().is_some() {
            Writes::OnlyRemovals
        } else {
            Writes::All
        }
    }

    /// Whether the writes are [switched off](Writes::SwitchedOff). Unlike the other obstacles, that lasts until an operator acts.
    pub fn is_read_only(&self) -> bool {
        self.is_configured_read_only || self.is_switched_off.load(Ordering::Relaxed)
    }

    /// Refuses new writes from now on, or accepts them again. Writes in progress are finished.
    pub fn set_read_only(&self, read_only: bool) {
        self.is_switched_off.store(read_only, Ordering::Relaxed);
    }

    /// Finds out whether the store takes writes now, and brings the refusals up to date.
    pub async fn test_writes(&self, pending: &PendingWrites) {
        if !self.is_read_only() {
            Box::pin(self.refusals.test(&*self.store, pending)).await;
        }
    }
}
