//! The deadline of a request, and its one retry after a failure of the storage.

use std::time::Duration;

use roadstead_http_server::{
    AttemptBudget, AttemptTurn, REQUEST_DEADLINE, SHORTEST_DEADLINE, StorageFailure,
};
use roadstead_util::millis;

const FIRST_SHARE: Duration = AttemptBudget::FIRST.deadline;

/// The longest wait for admission. A request that is older at its first attempt was sending its body.
const LONGEST_QUEUE: Duration = Duration::from_secs(10);

/// The use that failed attempts have made of a request's budget. A lost node uses none: its request may have been making
/// progress for any time.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallDeadline {
    spent: Duration,
    /// The turn of the current attempt.
    turn: Option<AttemptTurn>,
    has_storage_failed: bool,
    is_over: bool,
    /// Before the next attempt.
    pause: Duration,
}

impl CallDeadline {
    /// Records the time before the first attempt, in whole milliseconds: most requests then have the same share.
    pub(crate) fn queued_for(&mut self, time: Duration) {
        self.spend(Duration::from_millis(millis(time)).min(LONGEST_QUEUE));
    }

    /// The share of the next attempt. `may_hand_over`: another node could follow it.
    pub(crate) fn share(&mut self, may_hand_over: bool) -> AttemptBudget {
        let left = REQUEST_DEADLINE.saturating_sub(self.spent);
        let (turn, deadline) = match (self.has_storage_failed, may_hand_over) {
            (true, _) => (AttemptTurn::Second, left),
            (false, true) => (AttemptTurn::First, left.min(FIRST_SHARE)),
            (false, false) => (AttemptTurn::Only, left),
        };
        self.turn = Some(turn);
        AttemptBudget { deadline, turn }
    }

    /// Records a node's report of its storage.
    pub(crate) fn storage_failed(&mut self, failure: StorageFailure) {
        self.has_storage_failed = true;
        self.is_over |= self.turn != Some(AttemptTurn::First) || failure.pause.is_none();
        self.pause = failure.pause.unwrap_or_default();
        self.spend(failure.waited.saturating_add(self.pause));
    }

    /// Records another refusal. An attempt that took longer than a share may have been a slow upload.
    pub(crate) fn refused_after(&mut self, took: Duration) {
        self.spend(took.min(FIRST_SHARE));
    }

    /// Records the 503 of the node in this process, and returns whether another node has time. That one gets an attempt
    /// even after a final failure: its storage may take what this one refuses.
    pub(crate) fn hand_over(&mut self, failure: Option<StorageFailure>, took: Duration) -> bool {
        match failure {
            Some(failure) => self.storage_failed(failure),
            None => self.refused_after(took),
        }
        self.is_over = false;
        self.has_time()
    }

    pub(crate) fn spend(&mut self, time: Duration) {
        self.spent = self.spent.saturating_add(time);
    }

    pub(crate) fn has_storage_failed(&self) -> bool {
        self.has_storage_failed
    }

    pub(crate) fn allows_retry(&self) -> bool {
        !self.is_over && self.has_time()
    }

    pub(crate) fn has_time(&self) -> bool {
        REQUEST_DEADLINE.saturating_sub(self.spent) >= SHORTEST_DEADLINE
    }

    /// No further attempt may reach the storage.
    pub(crate) fn end(&mut self) {
        self.is_over = true;
    }

    pub(crate) fn take_pause(&mut self) -> Duration {
        std::mem::take(&mut self.pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(waited: u64, pause: Option<u64>) -> StorageFailure {
        StorageFailure {
            waited: Duration::from_secs(waited),
            pause: pause.map(Duration::from_secs),
        }
    }

    #[test]
    fn one_other_node_gets_the_rest_of_the_deadline() {
        let mut deadline = CallDeadline::default();
        assert_eq!(deadline.share(true).turn, AttemptTurn::First);
        deadline.storage_failed(failure(10, Some(2)));
        assert!(deadline.allows_retry());
        assert_eq!(deadline.take_pause().as_secs(), 2);
        let share = deadline.share(true);
        assert_eq!(share.turn, AttemptTurn::Second);
        assert_eq!(share.deadline.as_secs(), 13);
        deadline.storage_failed(failure(0, Some(0)));
        assert!(!deadline.allows_retry());
    }

    #[test]
    fn no_retry_follows_the_nodes_own_a_final_failure_or_a_long_pause() {
        for (may_hand_over, pause) in [(false, Some(0)), (true, None), (true, Some(u64::MAX))] {
            let mut deadline = CallDeadline::default();
            deadline.share(may_hand_over);
            deadline.storage_failed(failure(0, pause));
            assert!(!deadline.allows_retry(), "{may_hand_over} {pause:?}");
        }
    }

    #[test]
    fn time_in_the_queue_counts() {
        let mut deadline = CallDeadline::default();
        deadline.queued_for(Duration::from_hours(1));
        assert_eq!(deadline.share(false).deadline.as_secs(), 15);
    }

    #[test]
    fn a_refusal_after_a_long_upload_is_retried_but_slow_refusals_end() {
        let mut deadline = CallDeadline::default();
        deadline.refused_after(Duration::from_hours(1));
        assert!(deadline.allows_retry());
        deadline.refused_after(Duration::from_secs(10));
        assert!(!deadline.allows_retry());
    }
}
