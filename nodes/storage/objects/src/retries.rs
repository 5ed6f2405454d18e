//! The retries of all requests to a store: at most as many as there are requests.
//!
//! Each request has one retry. A request that does not need it saves it for others. A client's request spends savings only
//! while the store is known to work in part: in an outage they would be lost on it. Each attempt also tells the
//! circuit breaker its outcome, and while that is open nothing is spent.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_storage_driver::budget::{
    BudgetOptions, PROBE_INTERVAL, RequestBudget, StoreSetback,
};
use roadstead_util::{Backoff, jitter};
use tokio::time::Instant;

use crate::probe::probe;
use crate::{Failure, FailureCause, ObjectService, StoreConnection};

/// The most saved retries, beside one for each request under way: enough for the runs of failures of a store that fails
/// every second request.
const MOST_SAVED: u32 = 20;
/// How long a successful retry shows that the store works in part.
const EVIDENCE_LASTS: Duration = Duration::from_secs(15);
/// A job does not wait for a longer `Retry-After`: its next run comes anyway.
const LONGEST_RETRY_AFTER: Duration = Duration::from_mins(1);
/// The timeout of a probe, as of any small request.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The least pauses for a busy store. Five of them last over 9 s, as the retries of Azure's and Google's libraries do.
const BUSY: Backoff = Backoff::new(Duration::from_millis(600), Duration::from_secs(10));
/// Azure's code for a throttled account. That passes within seconds, so a client's first retry waits for an answer to
/// any request, up to this time.
const THROTTLED: (&str, Duration) = ("ServerBusy", Duration::from_secs(9));
const THROTTLED_CHECK: Duration = Duration::from_millis(100);

/// The upper limits for the retries of one request.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    pub retries: u32,
    pub backoff: Backoff,
    /// No retry begins later.
    pub total: Duration,
}

/// The saved retries of a store, and its recent record.
#[derive(Debug)]
pub(crate) struct RetryLedger {
    saved: u32,
    under_way: u32,
    /// The last success and the last failure of a request for a client. Jobs use other keys, which a store may treat
    /// differently.
    succeeded_at: Option<Instant>,
    failed_at: Option<Instant>,
    /// The last successful retry for a client.
    recovered_at: Option<Instant>,
}

impl RetryLedger {
    pub(crate) fn shared() -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            saved: MOST_SAVED,
            under_way: 0,
            succeeded_at: None,
            failed_at: None,
            recovered_at: None,
        }))
    }

    fn most_saved(&self) -> u32 {
        MOST_SAVED + self.under_way
    }
}

pub(crate) fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < EVIDENCE_LASTS)
}

/// The attempts of one request to a store.
#[derive(Debug)]
pub struct StoreAttempts<'a> {
    connection: &'a StoreConnection,
    policy: RetryPolicy,
    /// Set for a request that may take any time: the service that is probed meanwhile.
    probed: Option<&'a dyn ObjectService>,
    budget: Option<RequestBudget>,
    began: Instant,
    retries: u32,
    first_failure: Option<Instant>,
    /// Set while the last attempt has failed.
    setback: Option<StoreSetback>,
}

impl<'a> StoreAttempts<'a> {
    /// Within the budget of the current task, if it has one.
    pub fn new(connection: &'a StoreConnection, policy: RetryPolicy) -> Self {
        connection.ledger.lock().under_way += 1;
        Self {
            connection,
            policy,
            probed: None,
            budget: RequestBudget::current(),
            began: Instant::now(),
            retries: 0,
            first_failure: None,
            setback: None,
        }
    }

    /// For a request that moves much data: it has no deadline while the store answers other requests.
    pub fn long(service: &'a dyn ObjectService, policy: RetryPolicy) -> Self {
        let mut attempts = Self::new(service.connection(), policy);
        attempts.probed = Some(service);
        attempts.connection.breaker.count_transfer(1);
        attempts
    }

    /// Sends a request until it succeeds, is refused, or has had its retries. `what` names it in errors.
    pub async fn repeat<T, F>(mut self, what: &str, send: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        loop {
            let failure = match self.once(what, Box::pin(send())).await {
                Err(failure) if failure.is_transient() => failure,
                done => return done,
            };
            self.pause(failure).await?;
        }
    }

    /// Waits until the next attempt is due. Returns the failure if there is to be none.
    pub async fn pause(&mut self, failure: Failure) -> Result<(), Failure> {
        let answers = self.connection.breaker.answers();
        let Some(pause) = self.retry(&failure) else {
            return Err(failure);
        };
        tracing::debug!(?failure, "repeating a request to the store");
        tokio::time::sleep(pause).await;
        // The retry may be the only one. The circuit breaker probes the store meanwhile.
        let (code, longest) = THROTTLED;
        while failure.code == code
            && self.retries == 1
            && self.connection.breaker.answers() == answers
            && self.began.elapsed() < longest
            && let Some(budget) = &self.budget
            && budget.has_time_for(THROTTLED_CHECK)
        {
            tokio::time::sleep(THROTTLED_CHECK).await;
        }
        Ok(())
    }

    /// Records that the last failure needs no retry: the request has reached its aim in another way.
    pub(crate) fn settle(&mut self) {
        self.setback = None;
    }

    /// Makes one attempt, unless the client has left, and ends it at the deadline.
    pub async fn once<T>(
        &mut self,
        what: &str,
        send: impl Future<Output = Result<T, Failure>> + Unpin,
    ) -> Result<T, Failure> {
        let began = Instant::now();
        let sent = match (&self.budget, self.probed) {
            (None, _) => Some(send.await),
            (Some(budget), _)
                if budget.is_abandoned() || (self.retries > 0 && budget.has_closed()) =>
            {
                let message = "not sent: the client closed the connection";
                return Err(Failure::lost(what, io::ErrorKind::Interrupted, message));
            }
            (Some(budget), None) => budget.wait(send).await,
            (Some(budget), Some(service)) => budget.wait_long(send, || is_alive(service)).await,
        };
        let sent = sent.unwrap_or_else(|| Err(Failure::past_deadline(what)));
        match &sent {
            Err(failure) if !failure.is_answer() => self.failed(failure, began.elapsed()),
            _answered => self.succeeded(began.elapsed()),
        }
        sent
    }

    fn failed(&mut self, failure: &Failure, took: Duration) {
        self.connection.breaker.failed(failure);
        let now = Instant::now();
        self.first_failure.get_or_insert(now);
        self.setback = Some(StoreSetback::default());

        let Some(budget) = &self.budget else {
            return;
        };
        self.connection.ledger.lock().failed_at = Some(now);

        // A large transfer may have made progress all the time.
        if self.probed.is_none() && failure.is_timeout(took) {
            budget.timed_out();
        }
    }

    fn succeeded(&mut self, took: Duration) {
        let latency = self.probed.is_none().then_some(took);
        self.connection.breaker.answered(latency);
        self.setback = None;
        let is_repeated = self.budget.as_ref().is_some_and(|it| it.options().is_retry);
        let mut ledger = self.connection.ledger.lock();
        if self.retries == 0 && !is_repeated {
            ledger.saved = ledger.most_saved().min(ledger.saved + 1);
        }
        if let Some(budget) = &self.budget {
            budget.succeeded();
        }
        // The rest of a request that has failed may be the first to meet a store that has returned.
        if self.budget.as_ref().is_some_and(|it| !it.has_closed()) {
            ledger.succeeded_at = Some(Instant::now());
            // A gateway's retry counts only beside a failure here: the other node alone may have lost the store.
            if self.retries > 0 || (is_repeated && is_recent(ledger.failed_at)) {
                ledger.recovered_at = ledger.succeeded_at;
            }
        }
    }

    /// The pause before the next attempt; `None` if there is to be none.
    pub fn retry(&mut self, failure: &Failure) -> Option<Duration> {
        let asked = failure.retry_after.unwrap_or_default();
        let mut delay = self.policy.backoff.delay(self.retries);
        if failure.cause == FailureCause::Busy {
            delay = delay.max(BUSY.delay(self.retries));
        }
        // Half of it is random, so that many clients of a busy store do not return together.
        let pause = jitter(delay, 0.5..1.0).max(asked);
        self.setback = Some(StoreSetback {
            pause,
            is_final: false,
        });
        if self.retries >= self.policy.retries {
            self.connection.ledger.lock().recovered_at = None;
            return None;
        }
        let has_time = asked <= LONGEST_RETRY_AFTER
            && self.began.elapsed().saturating_add(pause) < self.policy.total
            && self.budget.as_ref().is_none_or(|it| it.has_time_for(pause));
        (has_time && self.take_retry(failure)).then(|| {
            self.retries += 1;
            pause
        })
    }

    fn take_retry(&mut self, failure: &Failure) -> bool {
        let mut ledger = self.connection.ledger.lock();
        let works_in_part =
            is_recent(ledger.recovered_at) || ledger.succeeded_at > self.first_failure;
        let unproven = self.budget.as_ref();
        let unproven = unproven.filter(|budget| !works_in_part && !budget.has_succeeded());
        if self.retries == 0 && unproven.is_none_or(|budget| budget.options().has_retry) {
            return true;
        }
        if unproven.is_some() || self.connection.breaker.health.is_failing() {
            return false;
        }
        if let Some(saved) = ledger.saved.checked_sub(1) {
            ledger.saved = saved;
            return true;
        }
        // Without a response, this node alone may have lost the store.
        if let Some(setback) = &mut self.setback {
            setback.is_final = failure.status.is_some();
        }
        false
    }
}

impl Drop for StoreAttempts<'_> {
    fn drop(&mut self) {
        if self.probed.is_some() {
            self.connection.breaker.count_transfer(-1);
        }
        let mut ledger = self.connection.ledger.lock();
        ledger.under_way -= 1;
        ledger.saved = ledger.saved.min(ledger.most_saved());
        if let Some((budget, setback)) = self.budget.as_ref().zip(self.setback) {
            budget.failed(setback);
        }
    }
}

/// Whether the store has responded lately to any request. If not, one probe at a time asks it.
async fn is_alive(service: &dyn ObjectService) -> bool {
    let connection = service.connection();
    let _one_at_a_time = connection.probing.lock().await;
    if !connection.has_responded_within(PROBE_INTERVAL) {
        probe(service).await;
    }
    connection.has_responded_within(PROBE_INTERVAL)
}

/// For a request whose failure is of no use to repeat.
pub fn without_retries<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let budget = RequestBudget::new(BudgetOptions {
        limit: PROBE_TIMEOUT,
        has_closed: Arc::new(AtomicBool::new(true)),
        ..BudgetOptions::default()
    });
    RequestBudget::scope(Some(budget), work)
}

/// Runs a read behind the store's circuit breaker.
pub(crate) async fn guarded<T>(
    service: &dyn ObjectService,
    read: impl Future<Output = T>,
) -> Result<T, Failure> {
    let breaker = &service.connection().breaker;
    breaker.read(|| probe(service), Box::pin(read)).await
}

#[cfg(test)]
mod tests;
