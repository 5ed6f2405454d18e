//! A monotonic clock that keeps running while the machine sleeps.

use std::sync::Arc;
use std::time::Duration;

use roadstead_util::TimeSource;
use rustix::time::{ClockId, clock_gettime};

/// Time since an arbitrary start. It is never adjusted.
pub type BootClock = Arc<dyn TimeSource<Duration>>;

/// `CLOCK_BOOTTIME`.
pub fn boot_clock() -> BootClock {
    Arc::new(|| {
        let time = clock_gettime(ClockId::Boottime);
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
    })
}
