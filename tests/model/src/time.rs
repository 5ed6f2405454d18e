//! Moments, and the spans between them.

use std::time::Duration;

/// The time since the beginning of a history.
pub type Time = Duration;

#[derive(Debug, Clone, Copy)]
pub struct Span {
    pub began: Time,
    pub ended: Time,
}

impl Span {
    pub fn at(time: Time) -> Self {
        Self {
            began: time,
            ended: time,
        }
    }

    pub(crate) fn open(began: Time) -> Self {
        Self {
            began,
            ended: Time::MAX,
        }
    }

    pub fn precedes(self, other: Self) -> bool {
        self.ended < other.began
    }

    pub fn overlaps(self, other: Self) -> bool {
        !self.precedes(other) && !other.precedes(self)
    }
}

/// The times at which something was the case.
#[derive(Debug, Default)]
pub struct Periods(Vec<Span>);

impl Periods {
    /// Returns the period's number, for [`end`](Self::end).
    pub fn begin(&mut self, now: Time) -> usize {
        self.0.push(Span::open(now));
        self.0.len() - 1
    }

    pub fn end(&mut self, period: usize, now: Time) {
        self.0[period].ended = now;
    }

    pub fn end_all(&mut self, now: Time) {
        for period in &mut self.0 {
            period.ended = period.ended.min(now);
        }
    }

    pub fn overlap(&self, span: Span) -> bool {
        self.0.iter().any(|period| period.overlaps(span))
    }
}
