//! The time of day, passed in so that tests can set it.

use std::sync::Arc;
use std::time::SystemTime;

/// Returns the time of day.
pub type WallClock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// The clock of this machine.
pub fn system_clock() -> WallClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "the crate's only read of the system clock"
    )]
    Arc::new(SystemTime::now)
}
