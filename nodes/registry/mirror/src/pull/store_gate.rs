//! Whether this node can store what it fetches. If not, clients get it all the same.

use std::time::Duration;

use parking_lot::Mutex;
use roadstead_content::{Backend, RegistryError};
use tokio::time::Instant;

/// The pause after the storage refused a write, for example because it is full.
const PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct StoreGate {
    backend: Backend,
    kind: &'static str,
    closed_until: Mutex<Option<Instant>>,
}

impl StoreGate {
    pub(super) fn new(backend: Backend, kind: &'static str) -> Self {
        Self {
            backend,
            kind,
            closed_until: Mutex::default(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        let closed_until = *self.closed_until.lock();
        !self.backend.is_read_only()
            && self.backend.lease.is_held()
            && closed_until.is_none_or(|until| until <= Instant::now())
    }

    /// Logs why content could not be stored, and pauses if the storage refuses writes.
    pub(super) fn record_failure(&self, error: &RegistryError) {
        tracing::warn!(%error, "{} content could not be stored: clients get it directly", self.kind);
        self.backend.write_failed(error);
        if matches!(error, RegistryError::Store(error) if error.is_write_refused()) {
            let until = Instant::now() + PAUSE;
            *self.closed_until.lock() = Some(until);
        }
    }
}
