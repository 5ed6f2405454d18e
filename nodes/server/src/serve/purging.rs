//! The time of the first purge of abandoned uploads.

use std::time::Duration;

/// The first purge comes at a random time within this hour, as in the CNCF registry, so that many registries do not
/// purge at once.
const FIRST_PURGE_WITHIN: Duration = Duration::from_hours(1);

/// The delay of the first purge; `random` is from 0 up to 1. It has whole minutes, like the log line of the CNCF
/// registry, unless the interval is shorter than the hour.
pub(super) fn first_purge(interval: Duration, random: f64) -> Duration {
    if interval < FIRST_PURGE_WITHIN {
        return Duration::from_millis(roadstead_util::millis(interval.mul_f64(random)));
    }
    let first = FIRST_PURGE_WITHIN.mul_f64(random);
    Duration::from_mins(first.as_secs() / 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_purge_comes_within_an_hour_and_within_the_interval() {
        let first = first_purge;
        let (day, second) = (Duration::from_hours(24), Duration::from_secs(1));
        assert_eq!(first(day, 0.0), Duration::ZERO);
        assert_eq!(first(day, 0.51), Duration::from_mins(30));
        assert_eq!(first(day, 0.999_999), Duration::from_mins(59));
        assert_eq!(first(second, 0.5), Duration::from_millis(500));
        assert!(first(second, 0.999_999) <= second);
    }
}
