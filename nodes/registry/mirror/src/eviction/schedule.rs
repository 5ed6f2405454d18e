//! When to evict. Each pass lists all blobs, so it runs only when content has expired or a mirror is full, and the less
//! often the more blobs there are.

use std::time::Duration;

use tokio::time::Instant;

/// Start-up delay, so that the first pulls are not slowed.
const FIRST_AFTER: Duration = Duration::from_secs(10);

/// Pause between passes at least, and for each blob in the storage: a quarter of an hour for a million, whose listings
/// take some twenty seconds.
const SHORTEST_PAUSE: Duration = Duration::from_secs(5);
const PAUSE_FOR_BLOB: Duration = Duration::from_millis(1);

/// Pause until the images that were stored since the last pass are counted, at least and for each blob: for a thousand, a
/// listing every hundred seconds.
const COUNT_PAUSE: Duration = Duration::from_secs(15);
const COUNT_PAUSE_FOR_BLOB: Duration = Duration::from_millis(100);

/// Pause when a mirror is still full after a pass: all of its content was used in the last minute, or is pinned.
const FULL_PAUSE: Duration = Duration::from_mins(1);

/// Delay before another attempt to remove evicted data that a client was reading.
const LEFTOVER_PAUSE: Duration = Duration::from_mins(5);

/// The part of `ttl` by which content may stay longer, so that much expires at once.
const TTL_PART: u32 = 50;

/// Delay after a failed pass, or while another node evicts.
const POSTPONED: Duration = Duration::from_mins(1);

/// A pass at least this often notices content that other programs have removed or restored.
const LONGEST_PAUSE: Duration = Duration::from_hours(24);

/// The result of a pass.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PassSummary {
    /// In the whole storage.
    pub(super) blobs: usize,
    /// Time until the next content expires, if it is not used before.
    pub(super) next_expiry: Option<Duration>,
    /// The shortest `ttl`.
    pub(super) ttl: Option<Duration>,
    /// Whether a mirror is still above its limit.
    pub(super) is_exceeded: bool,
    /// Whether evicted data is left, which a client was reading.
    pub(super) has_leftover: bool,
}

/// Changes to the space of the mirrors since the last pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SpaceChange {
    Unchanged,
    Grown,
    /// A mirror takes more space than it may, or an operator has evicted images.
    Urgent,
}

/// The times of the next pass. [`Evictor::is_due`](super::Evictor::is_due) reads them.
#[derive(Debug)]
pub struct EvictionSchedule {
    /// No pass begins before this time.
    earliest: Instant,
    /// A pass is due at this time, also if no mirror is full.
    next: Instant,
    /// A pass is due at this time if anything was stored, to count the images.
    count: Instant,
}

impl Default for EvictionSchedule {
    fn default() -> Self {
        let first = Instant::now() + FIRST_AFTER;
        Self {
            earliest: first,
            next: first,
            count: first,
        }
    }
}

impl EvictionSchedule {
    pub(super) fn is_due(&self, space: SpaceChange) -> bool {
        let now = Instant::now();
        let is_due = match space {
            SpaceChange::Unchanged => self.next <= now,
            SpaceChange::Grown => self.next.min(self.count) <= now,
            SpaceChange::Urgent => true,
        };
        self.earliest <= now && is_due
    }

    pub fn postpone(&mut self) {
        self.earliest = Instant::now() + POSTPONED;
    }

    pub(super) fn passed(&mut self, pass: PassSummary) {
        let now = Instant::now();
        let shortest = if pass.is_exceeded {
            FULL_PAUSE
        } else {
            SHORTEST_PAUSE
        };
        let blobs = u32::try_from(pass.blobs).unwrap_or(u32::MAX);
        self.earliest = now + shortest.max(PAUSE_FOR_BLOB * blobs);
        self.count = now + COUNT_PAUSE.max(COUNT_PAUSE_FOR_BLOB * blobs);
        // A manifest that arrives without its layers does not count as growth, but it expires.
        let pause = pass.next_expiry.or(pass.ttl);
        let pause = pause.unwrap_or(LONGEST_PAUSE).min(LONGEST_PAUSE);
        let pause = pause.max(pass.ttl.unwrap_or_default() / TTL_PART);
        self.next = now
            + if pass.has_leftover {
                pause.min(LEFTOVER_PAUSE)
            } else {
                pause
            };
    }
}

#[cfg(test)]
mod tests {
    use super::SpaceChange::{Grown, Unchanged, Urgent};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_empty_mirror_is_listed_again_after_its_ttl() {
        let (mut schedule, ttl) = (EvictionSchedule::default(), Duration::from_hours(1));
        schedule.passed(PassSummary {
            ttl: Some(ttl),
            ..PassSummary::default()
        });
        tokio::time::advance(ttl / 2).await;
        assert!(!schedule.is_due(Unchanged));
        tokio::time::advance(ttl / 2).await;
        assert!(schedule.is_due(Unchanged));
    }

    #[tokio::test(start_paused = true)]
    async fn large_mirrors_are_listed_less_often() {
        let (second, hour) = (Duration::from_secs(1), Duration::from_hours(1));
        let mut schedule = EvictionSchedule::default();
        assert!(!schedule.is_due(Urgent));
        tokio::time::advance(FIRST_AFTER).await;
        assert!(schedule.is_due(Unchanged));
        schedule.passed(PassSummary {
            blobs: 1_000_000,
            next_expiry: Some(second),
            ttl: Some(168 * hour),
            ..PassSummary::default()
        });
        tokio::time::advance(999 * second).await;
        assert!(!schedule.is_due(Urgent));
        tokio::time::advance(second).await;
        assert!(schedule.is_due(Urgent) && !schedule.is_due(Unchanged));
        tokio::time::advance(4 * hour).await;
        assert!(schedule.is_due(Unchanged), "expiries share one pass");
        schedule.passed(PassSummary::default());
        tokio::time::advance(5 * second).await;
        assert!(schedule.is_due(Urgent) && !schedule.is_due(Unchanged));
        schedule.passed(PassSummary {
            is_exceeded: true,
            ..PassSummary::default()
        });
        tokio::time::advance(5 * second).await;
        assert!(!schedule.is_due(Urgent));
        tokio::time::advance(60 * second).await;
        assert!(schedule.is_due(Grown) && !schedule.is_due(Unchanged));
        schedule.postpone();
        assert!(!schedule.is_due(Urgent));
    }
}
