//! `gc`: garbage collection while the registry serves. Roadstead's own.

use std::num::NonZeroU64;
use std::time::Duration;

use crate::reader::SettingReader;
use crate::scalar;

/// Long enough for the slowest push, and for an operator who notices the next morning that a tag was deleted by
/// mistake.
const DAY: Duration = Duration::from_hours(24);

/// Settings under `gc`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GcSettings {
    /// `interval` (duration): time between two collections; without it, or with 0, only `garbage-collect` starts one.
    pub interval: Option<Duration>,
    /// `grace` (duration): grace period: younger content is not removed. Default: `24h`.
    pub grace: Duration,
    /// `window` (duration): longest time of a push, from the first "layer exists" to its manifest. With another value
    /// than the default, `garbage-collect` waits that long, like a scheduled collection. Default: `24h`.
    pub window: Duration,
    /// `untagged` (boolean): also removes untagged manifests, unless they refer to one that stays. Default: false.
    pub untagged: bool,
    /// `requests` (number): maximum listings, reads and deletions per second. Default: no limit, also for 0.
    pub requests: Option<NonZeroU64>,
    /// `bytes` (size): maximum bytes read per second. Default: no limit, also for 0.
    pub bytes: Option<NonZeroU64>,
}

impl Default for GcSettings {
    fn default() -> Self {
        SettingReader::defaults("", Self::read)
    }
}

impl GcSettings {
    /// Whether `window` has its default, written or not.
    pub fn has_default_window(&self) -> bool {
        self.window == DAY
    }

    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let gc = &mut reader.below("gc");
        Self {
            interval: gc
                .period("interval", scalar::duration)
                .filter(|interval| !interval.is_zero()),
            grace: gc.period_or("grace", DAY),
            window: gc.period_or("window", DAY),
            untagged: gc.flag("untagged"),
            requests: gc.read("requests", scalar::count).and_then(NonZeroU64::new),
            bytes: gc.read("bytes", scalar::size).and_then(NonZeroU64::new),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn gc(yaml: &str) -> GcSettings {
        let text = format!("version: 0.1\nstorage: inmemory\n{yaml}");
        let loaded = Config::load(&text, Vec::new());
        loaded
            .unwrap_or_else(|mistakes| panic!("{mistakes}"))
            .config
            .gc
    }

    #[test]
    fn collections_are_off_by_default() {
        assert_eq!(gc(""), GcSettings::default());
        assert_eq!(gc("gc: {interval: 0}\n"), GcSettings::default());
        let seconds = Duration::from_secs;
        let reported = gc(
            "gc: {interval: 60s, grace: 2s, window: 1s, untagged: true, requests: 50, bytes: 1_000_000}\n",
        );
        assert_eq!(
            reported,
            GcSettings {
                interval: Some(seconds(60)),
                grace: seconds(2),
                window: seconds(1),
                untagged: true,
                requests: NonZeroU64::new(50),
                bytes: NonZeroU64::new(1_000_000),
            }
        );
        assert_eq!(gc("gc: {requests: 0, bytes: 0}\n"), GcSettings::default());
    }

    #[test]
    fn an_invalid_pace_is_a_mistake() {
        let text = "version: 0.1\nstorage: inmemory\ngc: {requests: fast, bytes: -1}\n";
        let mistakes = Config::load(text, Vec::new()).unwrap_err().to_string();
        assert!(
            mistakes.contains("gc.requests (line 3): \"fast\" is not a whole number"),
            "{mistakes}"
        );
        assert!(
            mistakes.contains("gc.bytes (line 3): \"-1\" must not be negative"),
            "{mistakes}"
        );
    }
}
