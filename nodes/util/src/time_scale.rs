//! Shorter protocol times, for end-to-end tests that would otherwise wait them out.

use std::sync::LazyLock;
use std::time::Duration;

/// The variable by which a test asks for shorter times. Only a build with debug assertions reads it: processes on one
/// store must agree on these times, or their fences do not hold.
pub const SHORT_TIMES_VARIABLE: &str = "ROADSTEAD_TEST_SHORT_TIMES";

/// Shorter times would leave no slack on a busy machine.
const DIVISOR: u32 = 4;

/// `time` itself, except in a test with [`SHORT_TIMES_VARIABLE`]. Times that depend on each other are scaled together.
pub fn scaled(time: Duration) -> Duration {
    static IS_SHORT: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os(SHORT_TIMES_VARIABLE).is_some());
    if cfg!(debug_assertions) && *IS_SHORT {
        time / DIVISOR
    } else {
        time
    }
}
