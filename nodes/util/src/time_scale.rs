//! Shorter protocol times, for end-to-end tests that would otherwise wait them out.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

static IS_SHORT: AtomicBool = AtomicBool::new(false);

/// Shorter times would leave no slack on a busy machine.
const DIVISOR: u32 = 4;

/// Shortens the times, in builds with debug assertions only: processes on one store must agree on them, or fences fail.
pub fn shorten_times() {
    IS_SHORT.store(true, Ordering::Relaxed);
}

/// `time` itself, except after [`shorten_times`]. Times that depend on each other are scaled together.
pub fn scaled(time: Duration) -> Duration {
    if cfg!(debug_assertions) && IS_SHORT.load(Ordering::Relaxed) {
        time / DIVISOR
    } else {
        time
    }
}
