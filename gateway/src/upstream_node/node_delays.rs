//! How long a node takes for the gateway's own requests, and whether that makes it slow.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// A request of the gateway that is equally cheap for each node.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Measurement {
    HealthCheck,
    /// The node asks its storage for a file that does not exist.
    Storage,
}

impl Measurement {
    pub(crate) const ALL: [Self; 2] = [Self::HealthCheck, Self::Storage];
}

#[derive(Debug, Default)]
pub(crate) struct NodeDelays {
    /// The latest two of each measurement, the latest first.
    measured: Mutex<[[Option<Duration>; 2]; 2]>,
    /// Each request reads this.
    is_slow: AtomicBool,
    is_lastingly_slow: AtomicBool,
}

impl NodeDelays {
    /// `None` if it is no longer measured.
    pub(crate) fn record(&self, measurement: Measurement, delay: Option<Duration>) {
        let delays = &mut self.measured.lock()[measurement as usize];
        *delays = [delay, delays[0]];
    }

    /// The latest delay, and the one before it.
    pub(crate) fn of(&self, measurement: Measurement) -> [Option<Duration>; 2] {
        self.measured.lock()[measurement as usize]
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    /// It was slow twice in a row, which is worth an operator's attention.
    pub(crate) fn is_lastingly_slow(&self) -> bool {
        self.is_lastingly_slow.load(Ordering::Relaxed)
    }

    /// Sets the number of its latest measurements that were slow. Returns whether [`Self::is_lastingly_slow`] has changed.
    pub(crate) fn set_slow_in_a_row(&self, count: usize) -> bool {
        self.is_slow.store(count > 0, Ordering::Relaxed);
        self.is_lastingly_slow.swap(count > 1, Ordering::Relaxed) != (count > 1)
    }
}
