//! The deadline of a request, and its one retry after a failure of the storage.

use std::time::Duration;

use roadstead_http_server::{
    AttemptBudget, AttemptTurn, LONGEST_PENDING, REQUEST_DEADLINE, SHORTEST_DEADLINE,
    StorageFailure,
};
use roadstead_util::{millis, scaled};
use tokio::time::Instant;

/// The part of the deadline that a node gets if another node could be tried after it.
const FIRST_SHARE: Duration = AttemptBudget::FIRST.deadline;

/// The longest wait for admission. A request that is older at its first attempt was sending its body.
const LONGEST_QUEUE: Duration = Duration::from_secs(10);

/// How much of a request's deadline its failed attempts have used. An attempt at a lost node uses none of it, because its
/// transfer may have been making progress the whole time.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallDeadline {
    spent: Duration,
    /// The turn of the current attempt.
    turn: Option<AttemptTurn>,
    has_storage_failed: bool,
    /// No retry is allowed, even if time is left.
    is_over: bool,
    /// The pause that the failed storage needs before the next attempt.
    pause: Duration,
    /// Until then, an attempt without an answer may still take effect.
    pending_until: Option<Instant>,
}

impl CallDeadline {
    /// Records the time before the first attempt, in whole milliseconds: most requests then have the same share.
    pub(crate) fn queued_for(&mut self, time: Duration) {
        self.spend(Duration::from_millis(millis(time)).min(LONGEST_QUEUE));
    }

    /// Begins an attempt, and returns its share of the deadline. `may_hand_over`: another node could be tried after it.
    pub(crate) fn share(&mut self, may_hand_over: bool) -> AttemptBudget {
        let turn = if self.has_storage_failed {
            AttemptTurn::Second
        } else if may_hand_over {
            AttemptTurn::First
        } else {
            AttemptTurn::Only
        };
        self.turn = Some(turn);

        let deadline = if turn == AttemptTurn::First {
            self.time_left().min(FIRST_SHARE)
        } else {
            self.time_left()
        };
        let left = |until: Instant| until.saturating_duration_since(Instant::now());
        let pending = self.pending_until.map_or(Duration::ZERO, left);
        AttemptBudget {
            deadline,
            turn,
            pending,
        }
    }

    /// Records an attempt that the node or its storage has received, but not answered.
    pub(crate) fn unanswered(&mut self) {
        self.pending_until = Some(Instant::now() + scaled(LONGEST_PENDING));
    }

    /// Records a node's report that its storage has failed.
    pub(crate) fn storage_failed(&mut self, failure: StorageFailure) {
        self.has_storage_failed = true;

        // No node gives up on a silent storage sooner.
        if failure.waited >= SHORTEST_DEADLINE {
            self.unanswered();
        }

        // The storage gets one retry, which only a node in the first turn leaves to the gateway. A report without a pause
        // means that the failure should not be retried.
        let is_retry_left = self.turn == Some(AttemptTurn::First) && failure.pause.is_some();
        if !is_retry_left {
            self.is_over = true;
        }

        self.pause = failure.pause.unwrap_or_default();
        self.spend(failure.waited.saturating_add(self.pause));
    }

    /// Records an error response that does not blame the storage. It costs at most one share, because a longer attempt may
    /// have been a slow upload.
    pub(crate) fn refused_after(&mut self, took: Duration) {
        self.spend(took.min(FIRST_SHARE));
    }

    /// Records the 503 of the node in this process, and returns whether time is left for another node. The other node gets
    /// an attempt even after a final failure: its storage may accept a write that this node's storage refuses.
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
        self.time_left() >= SHORTEST_DEADLINE
    }

    fn time_left(&self) -> Duration {
        REQUEST_DEADLINE.saturating_sub(self.spent)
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

    #[tokio::test(start_paused = true)]
    async fn later_attempts_learn_how_long_a_hung_one_is_pending() {
        let mut deadline = CallDeadline::default();
        deadline.storage_failed(failure(0, Some(0)));
        assert_eq!(deadline.share(true).pending, Duration::ZERO);

        deadline.storage_failed(failure(10, Some(0)));
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(deadline.share(true).pending.as_secs(), 40);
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
