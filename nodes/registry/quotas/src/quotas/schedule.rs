//! When a node lists the changes without a push, and when it merges them.
//!
//! A node that admits a push reads the changes, too. So a late merge costs only longer listings, and the leader needs no signal.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_images::RegistryError;
use roadstead_metadata_client::Timestamp;
use roadstead_storage_state::Writes;
use roadstead_telemetry::metrics::RetentionMetrics;
use roadstead_util::Worker;
use tokio::time::{Instant, sleep};

use super::Quotas;
use super::ledger::LedgerState;
use super::merging::Extent;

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

/// A count of all repositories grows with the registry.
const COUNTED_WITHIN: Duration = Duration::from_hours(24);

/// The role of this process in its cluster.
pub trait Leadership: Sync {
    /// Whether this process merges the changes of all.
    fn leads(&self) -> impl Future<Output = bool> + Send;

    /// A number that changes with each garbage collection. `None` while one runs.
    fn last_collection(&self) -> Option<u64>;
}

/// The last time that a node has looked at the store for itself.
#[derive(Debug, Default)]
struct Turn {
    ended: Option<Instant>,
    leads: bool,
    /// The changes that it has left, and the time since its last merge.
    changes: usize,
    quiet_for: Duration,
    /// The end of a collection, or the beginning of a quota, that the count may not reflect yet.
    outdated_at: Option<Timestamp>,
}

impl Turn {
    /// After changes that no file of the ledger has.
    fn after_other_changes() -> Self {
        Self {
            outdated_at: Some(super::now()),
            ..Self::default()
        }
    }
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
        !(count.counted_at.minus(valid)..count.counted_at.plus(valid)).contains(&super::now())
    }

    fn is_merge_overdue(&self) -> bool {
        let patience = if self.changes.len() > MANY_CHANGES {
            ANY_NODE_MERGES_AFTER / 10
        } else {
            ANY_NODE_MERGES_AFTER
        };
        let overdue = super::now().minus(patience + 2 * self.pause_between_merges());
        self.all().any(|change| change.at < overdue)
    }
}

impl Quotas {
    /// Merges while this node leads, and reports the quotas as metrics. Never returns.
    pub async fn keep_counting(&self, leadership: &impl Leadership, metrics: &RetentionMetrics) {
        let failure = "the quotas could not be counted, so they may go by outdated sizes";
        let worker = Worker::new("quota count", failure).overdue_after(COUNTED_WITHIN);
        let mut collected = leadership.last_collection();
        let mut turn = Turn::default();
        self.is_server.store(true, Ordering::Relaxed);

        let mut prefixes = self.ledger.config.get().quotas.prefixes();
        let mut reported = BTreeSet::new();
        loop {
            // No node has recorded the changes below a prefix while it had no quota, even if an older count covers it.
            let present = self.ledger.config.get().quotas.prefixes();
            let has_new_prefix = !present.is_subset(&prefixes);
            prefixes = present;

            if let Some(last) = leadership.last_collection()
                && collected.replace(last) != Some(last)
            {
                turn = Turn::after_other_changes();
            }
            if has_new_prefix {
                turn = Turn::after_other_changes();
            }

            if prefixes.is_empty() {
                worker.succeeded();
            } else if self.is_due(&turn) {
                let taking = Box::pin(self.take_turn(&mut turn, leadership));
                if worker.attempt(taking).await.is_err() {
                    // The next turn is due right after the pause, since only a turn ends the problem in Status.
                    turn.ended = None;
                    sleep(FAILURE_PAUSE).await;
                }
            }

            self.report(metrics, &mut reported);
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// `reported` has the labels of the quotas that the metrics show.
    fn report(&self, metrics: &RetentionMetrics, reported: &mut BTreeSet<String>) {
        let mut ended = std::mem::take(reported);
        for quota in self.last_counted() {
            if let Some(used) = quota.used {
                metrics.set_quota(&quota.prefix, used, quota.limit);
                ended.remove(&quota.prefix);
                reported.insert(quota.prefix);
            }
        }
        for prefix in ended {
            metrics.remove_quota(&prefix);
        }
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
        let pause = if !self.storage.store.kind().is_bucket() || (turn.leads && has_new_changes) {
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

    async fn take_turn(
        &self,
        turn: &mut Turn,
        leadership: &impl Leadership,
    ) -> Result<(), RegistryError> {
        let writes = self.storage.writes();
        if matches!(writes, Writes::Unclaimed | Writes::NoLease | Writes::Outage) {
            return Ok(());
        }
        turn.leads = leadership.leads().await;
        self.ledger.refresh().await?;

        let mut has_merged = false;
        if writes.are_tried() {
            self.ledger.save().await;
            if let Some(extent) = self.due_merge(turn) {
                has_merged = self.merge(extent).await?;
                turn.outdated_at = turn.outdated_at.filter(|_| extent != Extent::All);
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
        if turn.leads && (is_unchecked || turn.outdated_at.is_some()) {
            return Some(Extent::All);
        }

        let state = self.ledger.state.lock();
        let has_work = !state.changes.is_empty() || !state.stored.is_readable;
        let merges = (turn.leads && has_work) || state.is_merge_overdue();

        // The leader does not learn of a refusal, and another program or release may have freed space.
        let has_refused = self.has_refused.swap(false, Ordering::Relaxed);
        let is_outdated = turn.outdated_at > Some(state.totals.count.counted_at.plus(BUSY_PAUSE));
        if (merges || has_refused) && (state.is_count_old() || is_outdated) {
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
