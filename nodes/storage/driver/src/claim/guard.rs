//! Refuses writes while the claim on the store may have lapsed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{ClaimLease, SOON};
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
        let is_bucket = driver.health().has_breaker();
        Self::with(driver, ClaimGuard { lease, is_bucket })
    }
}

#[derive(Debug)]
pub struct ClaimGuard {
    lease: ClaimLease,
    is_bucket: bool,
}

impl ClaimGuard {
    /// Whether a lapsed claim is confirmed soon enough for a client. Jobs do not wait: they come again.
    async fn is_confirmed(&self) -> bool {
        let has_lapsed = self.lease.renewed().is_some();
        let confirmed = async {
            while !self.lease.is_held() {
                sleep(SOON / 4).await;
            }
        };
        has_lapsed
            && RequestBudget::current().is_some()
            && timeout(CONFIRMED_WITHIN, confirmed).await.is_ok()
    }
}

impl Interceptor for ClaimGuard {
    async fn before(&self, call: &DriverCall<'_>) -> Result<(), StoreError> {
        // A bucket keeps no epochs, so a node can begin a lease during its outage.
        let is_void = self.is_bucket && call.operation == Operation::BeginEpoch;
        if is_void || !writes(call.operation) || self.lease.is_held() {
            return Ok(());
        }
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
        | Op::WhichHold
        | Op::AreStillThere
        | Op::Settle
        | Op::Versions
        | Op::Epochs
        | Op::Redirect => false,
    }
}
