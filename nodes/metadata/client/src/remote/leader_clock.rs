//! The leader's time, extrapolated with the local monotonic clock.

use std::time::Duration;

use parking_lot::Mutex;
use roadstead_machine::Timestamp;

use crate::boot_clock::BootClock;

pub(super) struct LeaderClock {
    elapsed: BootClock,
    /// The last reported time, and when it arrived.
    last: Mutex<Option<(Timestamp, Duration)>>,
}

impl LeaderClock {
    pub(super) fn new(elapsed: BootClock) -> Self {
        Self {
            elapsed,
            last: Mutex::new(None),
        }
    }

    /// `None` before the first report: this node's own clock may be wrong.
    pub(super) fn now(&self) -> Option<Timestamp> {
        let last = *self.last.lock();
        let (present, at) = last?;
        Some(present.plus((self.elapsed)().saturating_sub(at)))
    }

    /// Takes over the time in a leader's answer.
    pub(super) fn set(&self, present: u64) {
        let at = (self.elapsed)();
        let mut last = self.last.lock();
        *last = Some((Timestamp(present), at));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::boot_clock;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn the_leaders_time_is_extrapolated() {
        let seconds = Arc::new(AtomicU64::new(100));
        let clock = Arc::clone(&seconds);
        let elapsed: BootClock =
            Arc::new(move || Duration::from_secs(clock.load(Ordering::Relaxed)));
        let clock_of_leader = LeaderClock::new(elapsed);
        assert_eq!(clock_of_leader.now(), None);
        clock_of_leader.set(5_000);
        seconds.store(102, Ordering::Relaxed);
        assert_eq!(clock_of_leader.now(), Some(Timestamp(7_000)));
    }

    #[test]
    fn the_boot_clock_runs() {
        let clock = boot_clock();
        let before = clock();
        assert!(before > Duration::ZERO && clock() >= before);
    }
}
