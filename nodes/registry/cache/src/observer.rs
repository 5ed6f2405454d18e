//! Observations of the cache, for metrics.

use std::sync::Arc;
use std::time::Duration;

/// Receives each observation. It must return at once.
#[derive(Clone, derive_more::Debug)]
#[debug("CacheObserver")]
pub struct CacheObserver(Arc<dyn Fn(CacheObservation) + Send + Sync>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheTier {
    Memory,
    Redis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupResult {
    Hit,
    Miss,
    /// Redis failed, and the memory had no entry.
    Error,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheObservation {
    /// A request looked up a descriptor.
    Lookup(LookupResult),
    /// A tier carried out `Stat`, `SetDescriptor` or `Clear`: the names of the CNCF registry.
    Operation(CacheTier, &'static str, Duration),
    /// A connection to Redis was made or lost.
    Redis { up: bool },
}

impl CacheObserver {
    pub fn new(observe: impl Fn(CacheObservation) + Send + Sync + 'static) -> Self {
        Self(Arc::new(observe))
    }

    pub(crate) fn notify(&self, observation: CacheObservation) {
        (self.0)(observation);
    }
}

/// Ignores all events.
impl Default for CacheObserver {
    fn default() -> Self {
        Self::new(|_| {})
    }
}
