//! Sets the log's time back after a clock was ahead, without shortening a wait.
//!
//! The clock that sets it back may be the wrong one, and its correction then looks like time that has passed. So the
//! machine remembers the time that it has left. The step in which the log reaches that again counts for no wait.

use std::time::Duration;

use super::{EMPTY_SESSION_LIFETIME, Machine, REMEMBER_FOR};
use crate::command::Outcome;
use crate::time::{TimeJump, Timestamp};

/// A log whose time is ahead by less is not set back: the clocks catch up with it as soon.
pub const SET_BACK_FROM: Duration = Duration::from_mins(1);

/// The deadline of a proposal lies less far ahead.
const DEADLINE_WITHIN: Duration = Duration::from_mins(5);

impl Machine {
    /// Whether a proposal that is logged `at` this time keeps its deadline.
    pub fn is_in_time(&self, at: Timestamp, until: Timestamp) -> bool {
        let now = self.present(at);
        let is_far = until.0 != u64::MAX && until > now.plus(DEADLINE_WITHIN);
        match self.jump.filter(|jump| is_far && jump.is_back()) {
            // The deadline is from before the jump.
            Some(jump) => now <= jump.to.plus(DEADLINE_WITHIN),
            None => now <= until,
        }
    }

    /// Whether a session's token may have been valid at the last jump. It then stays so for another lifetime.
    pub(super) fn is_fresh_from_jump(&self, opened: Timestamp, now: Timestamp) -> bool {
        self.jump_at(now).is_some_and(|TimeJump { from, to }| {
            from < opened.plus(EMPTY_SESSION_LIFETIME) && now < to.plus(EMPTY_SESSION_LIFETIME)
        })
    }

    /// The last jump, if an entry came at `now` and the jump still mattered.
    fn jump_at(&self, now: Timestamp) -> Option<TimeJump> {
        let jump = self.jump?;
        if jump.is_back() && jump.from <= now {
            let (from, to) = (self.now, now);
            return Some(TimeJump { from, to });
        }
        (jump.is_back() || now < jump.to.plus(EMPTY_SESSION_LIFETIME)).then_some(jump)
    }

    /// Takes over the time of an entry.
    pub(super) fn advance(&mut self, at: Timestamp) {
        let now = self.present(at);
        match self.jump_at(now) {
            Some(jump) if self.jump != Some(jump) => self.perform(jump),
            jump => (self.now, self.jump) = (now, jump),
        }
    }

    pub(super) fn set_time_back(&mut self, to: Timestamp) -> Outcome {
        let from = self.now;
        if to.plus(SET_BACK_FROM) <= from {
            self.perform(TimeJump { from, to });
        }
        let by = Duration::from_millis(from.0 - self.now.0);
        Outcome::TimeSetBack { by }
    }

    fn perform(&mut self, jump: TimeJump) {
        (self.now, self.jump) = (jump.to, Some(jump));
        self.sessions.values_mut().for_each(|it| it.jump(jump));
        let ended = std::mem::take(&mut self.forget).into_iter();
        let until = jump.to.plus(REMEMBER_FOR);
        self.forget = ended.map(|(_, id)| (until, id)).collect();
        self.renounced.renew(jump.to);
        self.collection.jump(jump);
        self.cluster.jump(jump);
        self.certificates.jump(jump);
    }
}

#[cfg(test)]
mod tests;
