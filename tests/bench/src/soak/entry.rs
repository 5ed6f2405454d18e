//! The clients' way into the cluster. Like a load balancer, it moves them to another gateway between two pulls or pushes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Result;
use tokio::time::Instant;

use crate::http::Target;
use crate::process::wait_until;

#[derive(Debug)]
pub(super) struct Entry(Mutex<EntryState>);

#[derive(Debug)]
struct EntryState {
    gateway: Arc<Target>,
    /// The end of the last time without a quorum; `None` while it lasts.
    has_quorum_since: Option<Instant>,
}

/// The pulls and pushes that began before a move.
#[derive(Debug)]
#[must_use = "their gateway must run until they have ended"]
pub(super) struct EarlierWork(Arc<Target>);

impl EarlierWork {
    pub(super) fn wait(self) -> Result<()> {
        wait_until("the running pulls and pushes have ended", || {
            Ok(Arc::strong_count(&self.0) == 1)
        })
    }
}

impl Entry {
    pub(super) fn new(gateway: Target) -> Self {
        Self(Mutex::new(EntryState {
            gateway: Arc::new(gateway),
            has_quorum_since: Some(Instant::now()),
        }))
    }

    /// A client holds the result during one pull or push.
    pub(super) fn gateway(&self) -> Arc<Target> {
        Arc::clone(&self.state().gateway)
    }

    pub(super) fn move_to(&self, gateway: Target) -> EarlierWork {
        EarlierWork(std::mem::replace(
            &mut self.state().gateway,
            Arc::new(gateway),
        ))
    }

    pub(super) fn set_quorum(&self, has_quorum: bool) {
        self.state().has_quorum_since = has_quorum.then(Instant::now);
    }

    /// Whether the quorum has lasted from then until now.
    pub(super) fn has_quorum_since(&self, then: Instant) -> bool {
        self.state()
            .has_quorum_since
            .is_some_and(|since| since <= then)
    }

    fn state(&self) -> MutexGuard<'_, EntryState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
