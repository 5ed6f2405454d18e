//! The wall clock, passed in so that tests can set it, and times as numbers.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the current time: the system's, or a test's.
pub type Clock = Arc<dyn TimeSource<SystemTime>>;

/// Any function that returns a time. Unlike `dyn Fn` it has a `Debug`, so that its holders can derive theirs.
pub trait TimeSource<T>: Fn() -> T + Send + Sync {}

impl<T, F: Fn() -> T + Send + Sync> TimeSource<T> for F {}

impl<T> fmt::Debug for dyn TimeSource<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

pub fn system_clock() -> Clock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock to take")]
    Arc::new(SystemTime::now)
}

/// The time since 1970-01-01 UTC. An earlier time counts as 1970.
pub fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Whole seconds of [`since_epoch`].
pub fn unix_seconds(time: SystemTime) -> u64 {
    since_epoch(time).as_secs()
}

/// `None` if the system cannot represent the time.
pub fn from_unix_seconds(seconds: u64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// Whole milliseconds, saturating.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_function_is_a_clock() {
        let fixed: Clock = Arc::new(|| UNIX_EPOCH);
        assert!(fixed() < system_clock()());
        assert_eq!(format!("{fixed:?}"), "Clock");
    }

    #[test]
    fn conversions_round_down_and_never_overflow() {
        assert_eq!(unix_seconds(UNIX_EPOCH + Duration::from_millis(1999)), 1);
        assert_eq!(unix_seconds(UNIX_EPOCH - Duration::from_secs(1)), 0);
        assert_eq!(from_unix_seconds(7).map(unix_seconds), Some(7));
        assert_eq!(from_unix_seconds(u64::MAX), None);
        assert_eq!(millis(Duration::from_micros(1999)), 1);
        assert_eq!(millis(Duration::MAX), u64::MAX);
    }
}
