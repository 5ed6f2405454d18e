//! Timestamps of log entries.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// Milliseconds since 1970-01-01 UTC.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Timestamp(pub u64);

impl Timestamp {
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(millis(duration)))
    }

    #[must_use]
    pub fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(millis(duration)))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl From<SystemTime> for Timestamp {
    /// A clock before 1970 counts as 1970.
    fn from(time: SystemTime) -> Self {
        Self(time.duration_since(UNIX_EPOCH).map_or(0, millis))
    }
}

impl From<Timestamp> for SystemTime {
    fn from(time: Timestamp) -> Self {
        UNIX_EPOCH + Duration::from_millis(time.0)
    }
}

/// A step of the log's time in which no time has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TimeJump {
    pub(crate) from: Timestamp,
    pub(crate) to: Timestamp,
}

impl TimeJump {
    pub(crate) fn is_back(self) -> bool {
        self.to < self.from
    }

    /// The start of a wait that protects data, after the jump. It is no older than before.
    pub(crate) fn start(self, start: Timestamp) -> Timestamp {
        let skipped = self.to.0.saturating_sub(self.from.0);
        Timestamp(start.0.saturating_add(skipped)).min(self.to)
    }

    /// The end of a permission, after the jump. No more is left of it than before.
    pub(crate) fn expiry(self, end: Timestamp) -> Timestamp {
        Timestamp(end.0.saturating_sub(self.from.0.saturating_sub(self.to.0)))
    }
}
