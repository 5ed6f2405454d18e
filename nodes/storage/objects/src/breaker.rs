//! The circuit breaker of a store: while the store fails or hangs as a whole, reads fail at once.
//!
//! A failed or slow request only makes the store suspect, since it may be about one key. Probes of other keys decide. An
//! answer of the store ends both suspicion and outage; after a failed read of an object, only an object does.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use roadstead_storage_driver::budget::RequestBudget;
use roadstead_storage_driver::{StoreHealth, StoreOutage};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::Failure;
use crate::retries::is_recent;

/// A read that has waited this long triggers probes, unless the store has answered another request meanwhile.
const QUIET: Duration = Duration::from_secs(1);
/// From one probe to the next; half of it while the first run of refusals is being counted.
pub(crate) const PROBE_EVERY: Duration = Duration::from_secs(1);
/// A store hangs if no probe ends within three times its recent latency, kept within these limits.
const LEAST_PATIENCE: Duration = Duration::from_secs(3);
const MOST_PATIENCE: Duration = Duration::from_secs(10);
/// Silence is counted in steps. A step that takes twice as long shows an overloaded or paused process, and counts against it.
const STEP: Duration = Duration::from_millis(100);
/// Failed probes that an outage needs.
const FAILED_PROBES: u32 = 3;
/// Failures in a row that an outage needs, those of probes included.
const FAILURES: u32 = 6;
/// The same if the store asks to slow down, or shortly after a run of failures that was no outage. A store that refuses
/// four of five requests has such a run once in 200 times.
const THROTTLED_FAILURES: u32 = 24;
/// The same if both hold: once in 45,000 times.
const FLAKY_FAILURES: u32 = 48;
/// While the store refuses within this time, a read sends a probe of its own: so the first after the outage succeeds.
const TRIAL: Duration = Duration::from_millis(500);
/// Reads may send one such probe in this time, and save them for [`TRIALS_SAVED`].
const TRIAL_EVERY: Duration = Duration::from_millis(250);
const TRIALS_SAVED: Duration = Duration::from_secs(2);

/// The circuit breaker of one store. Failed requests open it only while [`watch`](Self::watch) runs.
#[derive(Debug)]
pub(crate) struct CircuitBreaker {
    pub(crate) health: StoreHealth,
    record: Mutex<StoreRecord>,
    probe_wanted: Notify,
    /// Notified after each write without an answer, or with an error of the server.
    pub(crate) write_failed: Notify,
}

/// The recent requests to a store.
#[derive(Debug, Default)]
struct StoreRecord {
    answers: u64,
    objects: ObjectRecord,
    /// The highest recent latency of a small request.
    latency: Duration,
    /// Since the last answer.
    failures: u32,
    last_failure: String,
    is_throttled: bool,
    /// The last failure had a `Retry-After`.
    wants_pause: bool,
    /// The end of the last run of failures that was no outage.
    flaky_at: Option<Instant>,
    refuses_quickly: bool,
    /// Trials are used up until this time.
    trials_until: Option<Instant>,
    /// Large transfers under way: they may fill the line, and so delay probes.
    transfers: u32,
}

/// The recent reads of objects. A store that has lost its disks still lists keys, and finds some missing.
#[derive(Debug, Default)]
struct ObjectRecord {
    /// The last read has failed.
    is_owed: bool,
    /// The key of the last object that the store has returned.
    returned: Option<String>,
}

impl StoreRecord {
    fn patience(&self) -> Duration {
        let least = LEAST_PATIENCE * if self.transfers > 0 { 2 } else { 1 };
        (self.latency * 3).clamp(least, MOST_PATIENCE)
    }

    fn has_failed_enough(&self) -> bool {
        let needed = match (is_recent(self.flaky_at), self.is_throttled) {
            (true, true) => FLAKY_FAILURES,
            (true, false) | (false, true) => THROTTLED_FAILURES,
            (false, false) => FAILURES,
        };
        self.failures >= needed
    }

    fn take_trial(&mut self) -> bool {
        let now = Instant::now();
        let until = self.trials_until.unwrap_or(now).max(now) + TRIAL_EVERY;
        let has_one = self.refuses_quickly && !self.wants_pause && until <= now + TRIALS_SAVED;
        if has_one {
            self.trials_until = Some(until);
        }
        has_one
    }
}

/// The probes since the store became suspect.
#[derive(Debug, Default)]
struct ProbeFindings {
    failed: u32,
    /// The time for which probes have been waiting, as far as this process was running.
    silence: Duration,
}

impl CircuitBreaker {
    pub(crate) fn new() -> Self {
        Self {
            health: StoreHealth::with_breaker(),
            record: Mutex::default(),
            probe_wanted: Notify::new(),
            write_failed: Notify::new(),
        }
    }

    /// Records an answer, and its latency if the request was small.
    pub(crate) fn answered(&self, latency: Option<Duration>) {
        let mut record = self.record.lock();
        if let Some(latency) = latency {
            record.latency = latency.max(record.latency / 2);
        }
        if record.objects.is_owed {
            return;
        }
        if record.failures > 0 {
            record.flaky_at = (!self.health.is_failing()).then(Instant::now);
        }
        record.answers += 1;
        (record.failures, record.is_throttled) = (0, false);
        self.health.record_success();
    }

    /// Records that the store has returned this object, or has none to return.
    pub(crate) fn returned(&self, key: Option<&str>) {
        let mut record = self.record.lock();
        record.objects.returned = key.map(str::to_owned);
        if std::mem::take(&mut record.objects.is_owed) {
            drop(record);
            self.answered(None);
        }
    }

    /// From now on, the store counts as working only when it returns an object.
    pub(crate) fn demand_object(&self) {
        self.record.lock().objects.is_owed = true;
        self.probe_wanted.notify_one();
    }

    /// Begins an outage that lasts until the store returns an object.
    pub(crate) fn open(&self, cause: &str) {
        self.demand_object();
        self.health.begin_outage(cause);
    }

    pub(crate) fn owes_object(&self) -> bool {
        self.record.lock().objects.is_owed
    }

    pub(crate) fn last_returned(&self) -> Option<String> {
        self.record.lock().objects.returned.clone()
    }

    /// The number of answers so far.
    pub(crate) fn answers(&self) -> u64 {
        self.record.lock().answers
    }

    pub(crate) fn failed(&self, failure: &Failure) {
        let mut record = self.record.lock();
        record.failures = record.failures.saturating_add(1);
        record.is_throttled |= failure.is_throttled();
        record.wants_pause = failure.retry_after.is_some();
        record.last_failure = format!("{}: {}", failure.what, failure.details());
        self.probe_wanted.notify_one();
    }

    /// Counts the beginning or the end of a large transfer.
    pub(crate) fn count_transfer(&self, change: i32) {
        let mut record = self.record.lock();
        record.transfers = record.transfers.saturating_add_signed(change);
    }

    /// Runs a read, unless the store is failing; ends it when an outage begins. A request that has begun to write keeps
    /// its deadline instead.
    pub(crate) async fn read<T, P: Future<Output = ()>>(
        &self,
        probe: impl FnOnce() -> P,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        if RequestBudget::current().is_some_and(|budget| budget.has_begun_to_write()) {
            return Ok(work.await);
        }
        if self.health.is_failing() && self.record.lock().take_trial() {
            let trial = timeout(TRIAL, Box::pin(probe())).await;
            self.record.lock().refuses_quickly &= trial.is_ok();
        }
        if let Some(outage) = self.health.outage() {
            return Err(refusal(&outage));
        }
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                outage = self.health.until_failing() => return Err(refusal(&outage)),
                () = sleep(QUIET) => self.probe_wanted.notify_one(),
            }
        }
    }

    /// Probes the store whenever it is suspect or failing. A probe reports its outcome like any request. Never ends.
    pub(crate) async fn watch<P: Future<Output = ()>>(&self, probe: impl Fn() -> P) {
        loop {
            tokio::select! {
                () = self.probe_wanted.notified() => {}
                _outage = self.health.until_failing() => {}
            }
            let (answers, has_failed, is_flaky) = {
                let record = self.record.lock();
                (
                    record.answers,
                    record.failures > 0 || record.objects.is_owed,
                    is_recent(record.flaky_at),
                )
            };
            let is_quiet = self.health.since_last_success();
            let is_quiet = is_quiet.is_none_or(|quiet| quiet >= QUIET);
            if has_failed {
                // The request's own retry may settle it.
                sleep(PROBE_EVERY / if is_flaky { 1 } else { 2 }).await;
            }
            if has_failed || is_quiet || self.health.is_failing() {
                self.probe_until_answered(answers, &probe).await;
            }
        }
    }

    /// A probe does not wait for the previous one, whose connection may be dead, nor end it, since the store may be slow.
    async fn probe_until_answered<P: Future<Output = ()>>(
        &self,
        answers: u64,
        probe: &impl Fn() -> P,
    ) {
        let (mut probes, mut findings) = (FuturesUnordered::new(), ProbeFindings::default());
        let mut probed_at: Option<Instant> = None;
        let is_flaky = is_recent(self.record.lock().flaky_at);
        while self.is_unanswered(answers, &findings) {
            let is_counting = probes.is_empty() && !is_flaky && !self.health.is_failing();
            let interval = PROBE_EVERY / if is_counting { 2 } else { 1 };
            let began = Instant::now();
            if probed_at.is_none_or(|at| at.elapsed() >= interval) {
                probed_at = Some(began);
                let probing = probe();
                probes.push(async move {
                    probing.await;
                    began.elapsed()
                });
            }
            let ended = tokio::select! {
                biased;
                Some(took) = probes.next() => Some(took),
                () = sleep(STEP) => None,
            };
            let mut record = self.record.lock();
            if let Some(took) = ended {
                findings.failed = findings.failed.saturating_add(1);
                record.refuses_quickly = took < TRIAL;
                if took < record.patience() {
                    findings.silence = Duration::ZERO;
                    probes.clear();
                }
            } else if began.elapsed() > STEP * 2 {
                findings.silence = findings.silence.saturating_sub(STEP);
            } else if !probes.is_empty() {
                findings.silence += STEP;
                record.refuses_quickly &= findings.silence < TRIAL;
            }
        }
    }

    /// Whether the store has still given only so many answers. Then begins the outage, if the findings show one.
    fn is_unanswered(&self, answers: u64, findings: &ProbeFindings) -> bool {
        // Held, so that no answer comes between the check and the outage.
        let record = self.record.lock();
        if record.answers != answers {
            return false;
        }
        if findings.silence >= record.patience() {
            let cause = format!("no answer within {:.0?}", findings.silence);
            self.health.begin_outage(&cause);
        } else if findings.failed >= FAILED_PROBES && record.has_failed_enough() {
            self.health.begin_outage(&record.last_failure);
        }
        true
    }
}

fn refusal(outage: &StoreOutage) -> Failure {
    Failure::lost(StoreOutage::NAME, io::ErrorKind::TimedOut, &*outage.cause)
}

#[cfg(test)]
mod tests;
