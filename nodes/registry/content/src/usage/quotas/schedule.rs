//! When a node lists the changes without a push, and when it merges them.
//!
//! A node that admits a push reads the changes, too. So a late merge costs only longer listings, and the leader needs no signal.

use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_util::FailureStreak;
use tokio::time::{Instant, sleep};

use super::Quotas;
use super::ledger::LedgerState;
use super::merging::Extent;
use crate::error::RegistryError;
use crate::journal;
use crate::usage::UsageCounter;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

/// The pause of a leader that finds new changes, and of any node that lists a directory.
const BUSY_PAUSE: Duration = Duration::from_secs(2);

/// An idle node lists a bucket this often: the leader for changes, and others for their metrics, or to end a warning.
const LEADER_PAUSE: Duration = Duration::from_mins(5);
const METRICS_PAUSE: Duration = Duration::from_mins(15);
const WARNING_PAUSE: Duration = Duration::from_secs(30);

/// Each node reads each new count, so a large one is replaced seldom.
const BYTES_PER_SECOND: usize = 100_000;

/// While clients push, all repositories are counted again after a minute, and this time for each of them.
const VALID_PER_REPOSITORY: Duration = Duration::from_secs(3);

/// If changes wait this long, or so many for a tenth of it, the leader does not merge: it has no quotas.
const ANY_NODE_MERGES_AFTER: Duration = Duration::from_mins(20);
const MANY_CHANGES: usize = 400;

/// The last time that a node has looked at the store for itself.
#[derive(Debug, Default)]
struct Turn {
    ended: Option<Instant>,
    leads: bool,
    /// The changes that it has left, and the time since its last merge.
    changes: usize,
    quiet_for: Duration,
    /// The end of a collection that the count may not reflect yet.
    collected_at: Option<Timestamp>,
}

impl LedgerState {
    fn pause_between_merges(&self) -> Duration {
        BUSY_PAUSE.max(Duration::from_secs(
            (self.stored.bytes / BYTES_PER_SECOND) as u64,
        ))
    }

    /// Whether it is time to look for the changes of other programs.
    fn is_count_old(&self) -> bool {
        let count = &self.totals.count;
        let repositories = u32::try_from(count.repositories.len()).unwrap_or(u32::MAX);
        let valid = Duration::from_mins(1) + VALID_PER_REPOSITORY * repositories;
        !(count.counted_at.minus(valid)..count.counted_at.plus(valid)).contains(&journal::now())
    }

    fn is_merge_overdue(&self) -> bool {
        let patience = if self.changes.len() > MANY_CHANGES {
            ANY_NODE_MERGES_AFTER / 10
        } else {
            ANY_NODE_MERGES_AFTER
        };
        let overdue = journal::now().minus(patience + 2 * self.pause_between_merges());
        self.all().any(|change| change.at < overdue)
    }
}

impl Quotas {
    /// Merges while this node leads, and reports the quotas as metrics. Never returns if there are any.
    pub async fn keep_counting(&self, metrics: &RetentionMetrics) {
        let collection = &self.backend.collection;
        let failures = FailureStreak::default();
        let mut collected = collection.view().stamp.version;
        let mut turn = Turn::default();
        self.is_server.store(true, Ordering::Relaxed);

        while !self.settings().is_empty() {
            let stamp = collection.view().stamp;
            if stamp.is_over && std::mem::replace(&mut collected, stamp.version) != stamp.version {
                turn = Turn {
                    collected_at: Some(journal::now()),
                    ..Turn::default()
                };
            }

            if self.is_due(&turn) {
                let taken = Box::pin(self.take_turn(&mut turn)).await;
                if let Some(error) = failures.first(&taken) {
                    tracing::warn!(%error, "{}", UsageCounter::FAILED);
                }
                self.report_count(taken.as_ref().err());
                if taken.is_err() {
                    // The next turn is due right after the pause, since only a turn ends the problem in Status.
                    turn.ended = None;
                    sleep(FAILURE_PAUSE).await;
                }
            }

            for quota in self.last_counted() {
                if let Some(used) = quota.used {
                    metrics.set_quota(&quota.prefix, used, quota.limit);
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Status names a full storage itself.
    fn report_count(&self, failure: Option<&RegistryError>) {
        let failure = failure.filter(
            |error| !matches!(error, RegistryError::Store(error) if error.is_write_refused()),
        );
        let sentence = failure.map(|error| {
            format!("The quotas could not be counted, so they may go by outdated sizes: {error}")
        });
        self.backend.health.problems.set(
            "quota count",
            usize::from(sentence.is_some()),
            sentence.unwrap_or_default(),
        );
    }

    fn is_due(&self, turn: &Turn) -> bool {
        let has_warning = self
            .last_counted()
            .iter()
            .any(|quota| quota.warning().is_some())
            || !self.refusals().is_empty();
        let is_counted = self.ledger.covers_all();
        let state = self.ledger.state.lock();

        let has_new_changes = state.changes.len() != turn.changes;
        let pause = if !self.backend.is_on_bucket() || (turn.leads && has_new_changes) {
            BUSY_PAUSE
        } else if turn.leads || !is_counted {
            // The pause doubles while nothing happens.
            turn.quiet_for.min(if has_warning {
                WARNING_PAUSE
            } else {
                LEADER_PAUSE
            })
        } else if has_warning || !state.changes.is_empty() {
            WARNING_PAUSE
        } else {
            METRICS_PAUSE
        };
        turn.ended
            .is_none_or(|ended| ended.elapsed() >= pause.max(state.pause_between_merges()))
    }

    async fn take_turn(&self, turn: &mut Turn) -> Result<(), RegistryError> {
        let backend = &self.backend;
        if !backend.lease.is_held() || backend.store.health().is_degraded() {
            return Ok(());
        }
        turn.leads = backend.collection.is_leader(&backend.lease).await;
        self.ledger.refresh().await?;

        let mut has_merged = false;
        if !backend.is_read_only() {
            self.ledger.save().await;
            if let Some(extent) = self.due_merge(turn) {
                has_merged = self.merge(extent).await?;
                turn.collected_at = turn.collected_at.filter(|_| extent != Extent::All);
            }
        }

        let pause = turn
            .ended
            .replace(Instant::now())
            .map(|ended| ended.elapsed());
        turn.quiet_for = if has_merged {
            Duration::ZERO
        } else {
            turn.quiet_for + pause.unwrap_or_default()
        };
        turn.changes = self.ledger.state.lock().changes.len();
        Ok(())
    }

    fn due_merge(&self, turn: &Turn) -> Option<Extent> {
        // Other programs may have changed the storage while no registry ran.
        let is_unchecked =
            !self.has_counted_all.load(Ordering::Relaxed) || !self.ledger.covers_all();
        if turn.leads && (is_unchecked || turn.collected_at.is_some()) {
            return Some(Extent::All);
        }

        let state = self.ledger.state.lock();
        let has_work = !state.changes.is_empty() || !state.stored.is_readable;
        let merges = (turn.leads && has_work) || state.is_merge_overdue();

        // The leader does not learn of a refusal, and another program or release may have freed space.
        let has_refused = self.has_refused.swap(false, Ordering::Relaxed);
        let misses_collection =
            turn.collected_at > Some(state.totals.count.counted_at.plus(BUSY_PAUSE));
        if (merges || has_refused) && (state.is_count_old() || misses_collection) {
            return Some(Extent::All);
        }
        merges.then_some(Extent::Changed)
    }

    /// A long import into a stopped registry has no leader, and its listings would grow.
    pub(super) async fn merge_for_command(&self) {
        if !self.is_server.load(Ordering::Relaxed)
            && self.ledger.state.lock().changes.len() > MANY_CHANGES
        {
            let _or_by_the_next_server = self.merge(Extent::Changed).await;
        }
    }
}
