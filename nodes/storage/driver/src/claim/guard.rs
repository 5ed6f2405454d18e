//! Refuses writes while the claim on the store may have lapsed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_oci::Digest;
use tokio::time::{Instant, sleep, timeout};

use super::{ClaimError, ClaimLease, SOON, UnclaimedRemovals, record};
use crate::budget::RequestBudget;
use crate::intercepted::Intercepted;
use crate::interceptor::{DriverCall, Interceptor, Operation};
use crate::{Driver, StoreError};

/// How long a client's write waits for a lapsed claim: if the store has just returned, the next beat confirms it.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(2);

/// A driver that writes only while the claim on its store holds.
pub type ClaimedDriver = Intercepted<ClaimGuard>;

impl ClaimedDriver {
    pub fn new(driver: Arc<dyn Driver>, lease: ClaimLease) -> Self {
        let store = Arc::clone(&driver);
        Self::with(driver, ClaimGuard { store, lease })
    }
}

#[derive(Debug, Clone)]
pub struct ClaimGuard {
    store: Arc<dyn Driver>,
    lease: ClaimLease,
}

impl ClaimGuard {
    /// Any number of processes may remove while none takes pushes. A process that has written its name may also keep records.
    async fn admit_unclaimed(&self, instance: &str, call: Operation) -> Result<(), StoreError> {
        use Operation as Op;
        let refused = |reason: &str| StoreError::Full(io::Error::other(reason));
        let cause = self
            .lease
            .refusal()
            .unwrap_or_else(|| refused("it had no room for the claim of this process"));

        match (call, Box::pin(record::read(&*self.store)).await) {
            (_, Err(error)) => Err(StoreError::other("reading the claim".to_owned(), error)),
            (_, Ok(Some(other))) if other.instance != instance && !cause.is_full() => Err(cause),
            (_, Ok(Some(other))) if other.instance != instance => Err(refused(&format!(
                "the roadstead on {} has claimed it",
                other.host
            ))),
            (Op::PutFenced | Op::Ensure | Op::Stage | Op::StageWhole | Op::Publish, _)
            | (Op::Put | Op::PutNew, Ok(None)) => Err(cause),
            (_, Ok(Some(_own))) => Ok(()),
            (_, Ok(None)) => match Box::pin(UnclaimedRemovals::read(&*self.store)).await? {
                UnclaimedRemovals::Begun => Ok(()),
                // This process could warn no writer. A full store has none, but another refusal may concern only these keys.
                _ if !cause.is_full() => Err(cause),
                UnclaimedRemovals::Unknown => Ok(()),
                UnclaimedRemovals::None => Err(refused(
                    "another roadstead has used it since this process began; start it again",
                )),
            },
        }
    }

    /// A server stays idle while only its jobs write their records, as replication does every few seconds, or test fences.
    fn is_held_for(&self, operation: Operation) -> bool {
        let is_routine = matches!(operation, Operation::Put | Operation::ProveFences);
        if is_routine && RequestBudget::current().is_none() {
            return self.lease.is_valid();
        }
        self.lease.is_held()
    }

    /// Reads the name, if the beats of an idle server have left it out.
    async fn has_own_name(&self) -> Result<bool, StoreError> {
        let Some(instance) = self.lease.overdue_name() else {
            return Ok(true);
        };
        let begun = Instant::now();
        match Box::pin(record::read(&*self.store)).await {
            Ok(Some(found)) if found.instance == instance => {
                if let Some(unread) = self.lease.0.unread_name.lock().as_mut() {
                    unread.since = begun;
                }
                Ok(self.lease.is_valid())
            }
            Err(ClaimError::Store(error)) => Err(error),
            _for_the_next_beat => Ok(false),
        }
    }

    /// Whether a lapsed claim is confirmed soon enough for a client. Jobs do not wait: they come again.
    async fn is_confirmed(&self) -> bool {
        let has_lapsed = self.lease.renewed().is_some();
        let confirmed = async {
            while !self.lease.is_held() || self.lease.overdue_name().is_some() {
                sleep(SOON / 4).await;
            }
        };
        has_lapsed
            && RequestBudget::current().is_some()
            && timeout(CONFIRMED_WITHIN, confirmed).await.is_ok()
    }
}

impl Interceptor for ClaimGuard {
    fn link_at_hand(&self, driver: &dyn Driver, link: &crate::StorePath) -> Option<Digest> {
        driver.link_at_hand(link)
    }

    fn fence(&self, still: BoxFuture<'static, bool>) -> BoxFuture<'static, bool> {
        let Some(instance) = self.lease.0.unclaimed.lock().clone() else {
            return still;
        };
        let (guard, call) = (self.clone(), Operation::RemoveFenced);
        Box::pin(async move { still.await && guard.admit_unclaimed(&instance, call).await.is_ok() })
    }

    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        // A bucket keeps no epochs, so a node can begin a lease during its outage.
        let is_void = call.operation == Operation::BeginEpoch && self.store.kind().is_bucket();
        if is_void
            || !writes(call.operation)
            || (self.is_held_for(call.operation) && self.has_own_name().await?)
        {
            return Ok(());
        }
        let unclaimed = self.lease.0.unclaimed.lock().clone();
        if let Some(instance) = unclaimed {
            return self.admit_unclaimed(&instance, call.operation).await;
        }
        if let Some(refusal) = self.lease.refusal() {
            return Err(refusal);
        }

        // The next beat has to read the name.
        self.lease.0.is_used.store(true, Ordering::Relaxed);
        self.lease.want();
        if self.is_confirmed().await {
            return Ok(());
        }
        let (what, why) = match self.lease.renewed() {
            Some(_) => (
                "the claim on the storage has lapsed",
                "another server may have taken over; writes resume when the claim is confirmed",
            ),
            None => (
                "this server has no claim on the storage",
                "it is stopping, or its start is not complete yet",
            ),
        };
        Err(StoreError::Io {
            what: what.to_owned(),
            source: io::Error::new(io::ErrorKind::TimedOut, why),
        })
    }
}

/// Whether an operation may change the store. A stage that is open already may go on: no other process sees its bytes before
/// they are published.
fn writes(operation: Operation) -> bool {
    use Operation as Op;
    match operation {
        Op::Put
        | Op::PutNew
        | Op::PutFenced
        | Op::Ensure
        | Op::Remove
        | Op::RemoveIf
        | Op::RemoveEachIf
        | Op::RemoveFenced
        | Op::Prune
        | Op::BeginEpoch
        | Op::EndEpochs
        | Op::CreatesOnce
        | Op::ProveFences
        | Op::Stage
        | Op::StageWhole
        | Op::Publish
        | Op::Discard
        | Op::Sweep => true,
        Op::Stat
        | Op::Get
        | Op::GetSettled
        | Op::GetEach
        | Op::Open
        | Op::OpenStaged
        | Op::List
        | Op::ListEach
        | Op::Staged
        | Op::Scan
        | Op::WhichExist
        | Op::AreStillThere
        | Op::Settle
        | Op::Versions
        | Op::Epochs
        | Op::Redirect => false,
    }
}
