//! The validity of a claim. Its periodic checks (*beats*) renew it; writers and caches rely on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_util::scaled;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::{HELD_FOR, SOON, UnclaimedRemovals};
use crate::{Driver, Optional as _, StoreError};

/// Whether the claim is still valid.
#[derive(Debug, Clone)]
pub struct ClaimLease(pub(super) Arc<LeaseState>);

#[derive(Debug, Default)]
pub(super) struct LeaseState {
    /// When the last successful beat began.
    renewed: Mutex<Option<Instant>>,
    /// The instance of a process whose name the store has refused.
    pub(super) unclaimed: Mutex<Option<String>>,
    /// Why the store has refused the claim.
    pub(super) refusal: Mutex<Option<StoreError>>,
    /// Set while beats leave out the name.
    pub(super) unread_name: Mutex<Option<UnreadName>>,
    /// Whether a write or a cache has relied on the claim since its name was read.
    pub(super) is_used: AtomicBool,
    /// When a beat last found it so.
    pub(super) last_use: Mutex<Option<Instant>>,
    /// When the store last answered that there is no wake-up file.
    pub(super) polled: Mutex<Option<Instant>>,
    /// Notified when a write is refused.
    wanted: Notify,
    /// Whether beats list the liveness probes.
    pub(super) answers: AtomicBool,
    /// Whether this process takes the commands of operators. `None` if that is not known.
    pub(super) leads: Mutex<Option<bool>>,
    /// Changes after a beat has removed probes.
    pub(super) wakeups: watch::Sender<()>,
}

#[derive(Debug)]
pub(super) struct UnreadName {
    /// When the last beat began that read it.
    pub(super) since: Instant,
    pub(super) instance: String,
}

impl ClaimLease {
    /// A lease that is not held until a claim renews it: see [`Claim::with_lease`](super::Claim::with_lease).
    pub fn pending() -> Self {
        Self(Arc::default())
    }

    /// For a store that refuses a claim: admits removals while no other process has one.
    pub async fn admit_removals(
        &self,
        store: &dyn Driver,
        instance: &str,
    ) -> Result<(), StoreError> {
        // If the store refuses this removal, too, its flag stays, and the guard admits none.
        UnclaimedRemovals::begin(store).await.unless_refused()?;
        *self.0.unclaimed.lock() = Some(instance.to_owned());
        Ok(())
    }

    /// Until the claim is made, refused writes name this cause.
    pub fn set_refusal(&self, error: &StoreError) {
        *self.0.refusal.lock() = Some(error.duplicate());
    }

    pub(super) fn refusal(&self) -> Option<StoreError> {
        self.0.refusal.lock().as_ref().map(StoreError::duplicate)
    }

    pub(super) fn begun(renewed: Instant) -> Self {
        let lease = Self::pending();
        lease.set(Some(renewed));
        lease
    }

    /// Whether a recent beat succeeded. The caller relies on the claim, so the next beat reads its name.
    pub fn is_held(&self) -> bool {
        if !self.0.is_used.load(Ordering::Relaxed) {
            self.0.is_used.store(true, Ordering::Relaxed);
        }
        self.is_valid()
    }

    pub(super) fn is_valid(&self) -> bool {
        self.renewed()
            .is_some_and(|renewed| renewed.elapsed() < scaled(HELD_FOR))
    }

    pub(super) fn renewed(&self) -> Option<Instant> {
        *self.0.renewed.lock()
    }

    pub(super) fn set(&self, renewed: Option<Instant>) {
        *self.0.renewed.lock() = renewed;
    }

    /// If the claim's file has not been read for too long: the instance that it must name before the next write.
    pub(super) fn overdue_name(&self) -> Option<String> {
        let unread = self.0.unread_name.lock();
        let overdue = unread
            .as_ref()
            .filter(|it| it.since.elapsed() >= scaled(HELD_FOR));
        overdue.map(|it| it.instance.clone())
    }

    /// Asks for the next beat to come early, since a request waits to write.
    pub(super) fn want(&self) {
        self.0.wanted.notify_one();
    }

    /// Waits for the next beat.
    pub(super) async fn rest(&self, wait: Duration) {
        let soon = SOON.min(wait);
        sleep(soon).await;
        let _time_or_want = timeout(wait.saturating_sub(soon), self.0.wanted.notified()).await;
    }
}
