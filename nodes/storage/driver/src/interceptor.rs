//! Hooks around the calls of a driver.
//!
//! Metering, rate limiting and the claim on a store are interceptors.

use std::future::ready;
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_oci::Digest;

use crate::{Driver, ListedTree, StoreError, StorePath};

/// Sees the calls of a driver.
pub trait Interceptor: std::fmt::Debug + Send + Sync + 'static {
    /// May delay the call, or refuse it with an error.
    fn before(
        &self,
        _call: &DriverCall<'_>,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        ready(Ok(()))
    }

    /// May add to the check that [`Operation::RemoveFenced`] makes before each group of removals.
    fn fence(&self, still: BoxFuture<'static, bool>) -> BoxFuture<'static, bool> {
        still
    }

    /// Runs after a call that was not refused, whether it succeeded or not.
    fn after(
        &self,
        _call: &DriverCall<'_>,
        _result: &CallStats,
    ) -> impl Future<Output = ()> + Send {
        ready(())
    }

    /// May fail a call that has taken effect, as a failed sync does.
    fn confirm(&self, _call: &DriverCall<'_>) -> Result<(), StoreError> {
        Ok(())
    }

    /// An interceptor that never delays or refuses reads may pass this one on, which the other hooks do not see.
    fn link_at_hand(&self, _driver: &dyn Driver, _link: &StorePath) -> Option<Digest> {
        None
    }

    /// A listing in memory, which answers for the directories in it. The other hooks do not see those calls.
    fn listed(&self) -> Option<&ListedTree> {
        None
    }

    /// Learns the result of a call that was not refused.
    fn ended(&self, _call: &DriverCall<'_>, _result: Result<(), &StoreError>) {}

    /// The most paths that one call of [`Operation::GetEach`] or [`Operation::RemoveFenced`] may have: longer ones are split.
    fn most_paths(&self, _operation: Operation) -> usize {
        usize::MAX
    }
}

/// A method of a driver. Interceptors match on it exhaustively, so that none forgets a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Stat,
    Get,
    Open,
    List,
    Put,
    Settle,
    Remove,
    Prune,
    GetSettled,
    Ensure,
    Redirect,
    PutNew,
    CreatesOnce,
    RemoveIf,
    RemoveEachIf,
    Versions,
    BeginEpoch,
    Epochs,
    EndEpochs,
    PutFenced,
    RemoveFenced,
    ProveFences,
    Stage,
    StageWhole,
    OpenStaged,
    Publish,
    Discard,
    Staged,
    Sweep,
    GetEach,
    WhichExist,
    AreStillThere,
    ListEach,
    Scan,
}

#[derive(Debug, Clone, Copy)]
pub struct DriverCall<'a> {
    pub driver: &'static str,
    pub operation: Operation,
    /// Files to read, write or remove, or directories to list. Empty for calls about something else.
    pub paths: &'a [StorePath],
    /// Files, names or directories that the call is about.
    pub count: usize,
}

/// Facts about a finished call. Names and bytes are 0 after an error, and for calls that return none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CallStats {
    pub took: Duration,
    /// Listed.
    pub names: usize,
    /// Read.
    pub bytes: usize,
}
