//! Whether a store is failing as a whole, and since when.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use roadstead_util::system_clock;
use tokio::sync::watch;
use tokio::time::Instant;

/// A time in which a store returns no object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreOutage {
    /// The store's last answer. `None` if it has not answered since the process started.
    pub last_success: Option<SystemTime>,
    /// The last success, or the time at which the outage was noticed if there was none.
    pub since: SystemTime,
    /// The error that showed it.
    pub cause: Arc<str>,
}

impl StoreOutage {
    /// The beginning of the error of a refused call.
    pub const NAME: &str = "storage outage";
}

/// The state of a store's circuit breaker. Cheap to clone and to read. The default has no breaker, and never fails.
#[derive(Debug, Clone, Default)]
pub struct StoreHealth(Option<Arc<SharedHealth>>);

#[derive(Debug)]
struct SharedHealth {
    answered_at: Mutex<Option<Instant>>,
    outage: watch::Sender<Option<StoreOutage>>,
    is_start_postponed: AtomicBool,
    takes_no_write: AtomicBool,
}

impl StoreHealth {
    /// The health of a store that has a circuit breaker. It begins as working.
    pub fn with_breaker() -> Self {
        Self(Some(Arc::new(SharedHealth {
            answered_at: Mutex::new(None),
            outage: watch::Sender::new(None),
            is_start_postponed: AtomicBool::new(false),
            takes_no_write: AtomicBool::new(false),
        })))
    }

    /// Whether the store fails or hangs as a whole. Single requests also fail while this is false.
    pub fn is_failing(&self) -> bool {
        let shared = self.0.as_ref();
        shared.is_some_and(|shared| shared.outage.borrow().is_some())
    }

    pub fn outage(&self) -> Option<StoreOutage> {
        self.0.as_ref()?.outage.borrow().clone()
    }

    /// The time since the store's last answer. `None` before the first.
    pub fn since_last_success(&self) -> Option<Duration> {
        let answered_at = *self.0.as_ref()?.answered_at.lock();
        answered_at.map(|at| at.elapsed())
    }

    /// Waits for an outage; returns at once during one.
    pub async fn until_failing(&self) -> StoreOutage {
        if let Some(shared) = &self.0 {
            let mut changes = shared.outage.subscribe();
            let found = changes.wait_for(Option::is_some).await;
            if let Some(outage) = found.ok().and_then(|outage| outage.clone()) {
                return outage;
            }
        }
        pending().await
    }

    /// Waits for the end of the outage, if there is one.
    pub async fn until_working(&self) {
        if let Some(shared) = &self.0 {
            let mut changes = shared.outage.subscribe();
            drop(changes.wait_for(Option::is_none).await);
        }
    }

    /// Whether the server has started during an outage, and has not checked and claimed the store yet.
    pub fn is_start_postponed(&self) -> bool {
        let shared = self.0.as_ref();
        shared.is_some_and(|shared| shared.is_start_postponed.load(Ordering::SeqCst))
    }

    /// Whether the server takes no writes because of an outage.
    pub fn is_degraded(&self) -> bool {
        let takes_no_write = |it: &SharedHealth| it.takes_no_write.load(Ordering::SeqCst);
        self.is_failing()
            || self.is_start_postponed()
            || self.0.as_deref().is_some_and(takes_no_write)
    }

    /// Records whether the store fails all writes. Reads go on meanwhile. Returns whether that is a change.
    pub fn set_takes_no_write(&self, is_so: bool) -> bool {
        let shared = self.0.as_ref();
        shared.is_some_and(|it| it.takes_no_write.swap(is_so, Ordering::SeqCst) != is_so)
    }

    /// Begins an outage at the start of a server, which refuses writes until [`Self::complete_start`].
    pub fn postpone_start(&self, cause: &str) {
        if let Some(shared) = &self.0 {
            shared.is_start_postponed.store(true, Ordering::SeqCst);
        }
        self.begin_outage(cause);
    }

    pub fn complete_start(&self) {
        let shared = self.0.as_ref();
        if shared.is_some_and(|shared| shared.is_start_postponed.swap(false, Ordering::SeqCst)) {
            tracing::info!(
                "the start during the storage outage is complete: the storage has passed its checks"
            );
        }
    }

    /// Records an answer of the store, which ends an outage.
    pub fn record_success(&self) {
        let Some(shared) = &self.0 else {
            return;
        };
        *shared.answered_at.lock() = Some(Instant::now());
        if self.is_failing()
            && let Some(ended) = shared.outage.send_replace(None)
        {
            let lasted = system_clock()().duration_since(ended.since);
            let seconds = lasted.unwrap_or_default().as_secs();
            tracing::info!(seconds, "storage outage ended: the store answers again");
        }
    }

    /// Begins an outage, unless there is one.
    pub fn begin_outage(&self, cause: &str) {
        let Some(shared) = &self.0 else {
            return;
        };
        let now = system_clock()();
        let last_success = self.since_last_success();
        let last_success = last_success.and_then(|ago| now.checked_sub(ago));
        let has_begun = shared.outage.send_if_modified(|outage| {
            let is_new = outage.is_none();
            outage.get_or_insert_with(|| StoreOutage {
                last_success,
                since: last_success.unwrap_or(now),
                cause: cause.into(),
            });
            is_new
        });
        if has_begun {
            tracing::error!(
                cause,
                "storage outage: the store fails all requests; until it answers again, pulls get only cached content and pushes get 503"
            );
        }
    }
}
