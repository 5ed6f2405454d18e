//! Times and durations as text.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The forms of a time, all in UTC.
#[derive(Debug, Clone, Copy)]
pub enum TimeFormat {
    /// `2026-01-31T12:00:05.25Z`
    Exact,
    /// `2026-01-31T12:00:05Z`
    Second,
    /// `2026-01-31 12:00 UTC`
    Minute,
    /// `12:00 UTC`
    MinuteOfDay,
    /// `2026-01-31`
    Day,
}

impl TimeFormat {
    /// Empty outside of the years 0 to 9999.
    pub fn of(self, time: impl Into<SystemTime>) -> String {
        self.checked(time.into()).unwrap_or_default()
    }

    /// `None` outside of the years 0 to 9999.
    pub fn checked(self, time: SystemTime) -> Option<String> {
        let epoch = OffsetDateTime::UNIX_EPOCH;
        let time = match time.duration_since(UNIX_EPOCH) {
            Ok(since) => epoch.checked_add(since.try_into().ok()?),
            Err(before) => epoch.checked_sub(before.duration().try_into().ok()?),
        };
        let exact = time?.format(&Rfc3339).ok()?;
        let (day, of_day) = exact.split_once('T')?;
        Some(match self {
            Self::Exact => exact,
            Self::Second => format!("{day}T{of_day:.8}Z"),
            Self::Minute => format!("{day} {of_day:.5} UTC"),
            Self::MinuteOfDay => format!("{of_day:.5} UTC"),
            Self::Day => day.to_owned(),
        })
    }
}

/// A day in a sentence, in UTC: `3 May`. Another year is named, and so is the time of day if it comes within two days.
pub fn day_in_words(time: impl Into<SystemTime>) -> String {
    day_seen_from(time.into(), crate::system_clock()())
}

fn day_seen_from(time: SystemTime, now: SystemTime) -> String {
    let Some(time_of_day) = TimeFormat::MinuteOfDay.checked(time) else {
        return "a day beyond the calendar".to_owned();
    };
    let date = OffsetDateTime::from(time);
    let day = format!("{} {}", date.day(), date.month());

    if time
        .duration_since(now)
        .is_ok_and(|ahead| ahead.as_secs() < 2 * DAY)
    {
        format!("{day} at {time_of_day}")
    } else if date.year() == OffsetDateTime::from(now).year() {
        day
    } else {
        format!("{day} {}", date.year())
    }
}

/// Reads RFC 3339.
pub fn parse_time(text: &str) -> Option<SystemTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok().map(Into::into)
}

/// A duration, which is displayed in its largest units: `45d`, `1d 6h`, `90s`.
#[derive(Debug)]
pub struct Age(pub Duration);

impl fmt::Display for Age {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        match (seconds / DAY, seconds / HOUR % 24, seconds / MINUTE % 60) {
            (0, 0, 0..=1) => write!(f, "{seconds}s"),
            (0, 0, minutes) => write!(f, "{minutes}m"),
            (0, hours, 0) => write!(f, "{hours}h"),
            (0, hours, minutes) => write!(f, "{hours}h {minutes}m"),
            (days @ 1..=6, hours @ 1.., _) => write!(f, "{days}d {hours}h"),
            (days, ..) => write!(f, "{days}d"),
        }
    }
}

impl Age {
    /// For a period in a sentence, rounded down: `(5, "minute")`, `(36, "hour")`.
    pub fn in_units(&self) -> (u64, &'static str) {
        match self.0.as_secs() {
            seconds @ (0..60 | 61..120) => (seconds, "second"),
            seconds @ (60 | 120..3600 | 3601..7200) => (seconds / MINUTE, "minute"),
            seconds @ (3600 | 7200..172_800) => (seconds / HOUR, "hour"),
            seconds => (seconds / DAY, "day"),
        }
    }

    /// The age as text, such as `3 hours ago`.
    pub fn ago(&self) -> String {
        let (count, unit) = match self.0.as_secs() {
            0..MINUTE => return "just now".to_owned(),
            seconds @ MINUTE..HOUR => (seconds / MINUTE, "minute"),
            seconds @ HOUR..DAY => (seconds / HOUR, "hour"),
            seconds if seconds < 30 * DAY => (seconds / DAY, "day"),
            seconds if seconds < 365 * DAY => (seconds / (30 * DAY), "month"),
            seconds => (seconds / (365 * DAY), "year"),
        };
        crate::counted(count, unit, &format!("{unit}s")) + " ago"
    }
}

/// A duration in two units, for tables: `1h05m`.
pub fn format_seconds(seconds: u64) -> String {
    match seconds {
        0..MINUTE => format!("{seconds}s"),
        MINUTE..HOUR => format!("{}m{:02}s", seconds / MINUTE, seconds % 60),
        HOUR..DAY => format!("{}h{:02}m", seconds / HOUR, seconds / MINUTE % 60),
        _ => format!("{}d{:02}h", seconds / DAY, seconds / HOUR % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_each_form_in_utc_or_none_beyond_the_calendar() {
        let time = parse_time("2026-01-31T13:00:05.250+01:00").unwrap();
        for (format, text) in [
            (TimeFormat::Exact, "2026-01-31T12:00:05.25Z"),
            (TimeFormat::Second, "2026-01-31T12:00:05Z"),
            (TimeFormat::Minute, "2026-01-31 12:00 UTC"),
            (TimeFormat::MinuteOfDay, "12:00 UTC"),
            (TimeFormat::Day, "2026-01-31"),
        ] {
            assert_eq!(format.of(time), text);
            assert_eq!(format.of(time + Duration::from_millis(u64::MAX)), "");
        }
        let early = UNIX_EPOCH - Duration::from_millis(1);
        assert_eq!(TimeFormat::Second.of(early), "1969-12-31T23:59:59Z");
    }

    #[test]
    fn a_day_in_words_has_the_detail_that_its_distance_needs() {
        let now = parse_time("2026-05-03T12:00:00Z").unwrap();
        for (time, words) in [
            ("2026-05-03T11:00:00Z", "3 May"),
            ("2026-05-04T08:30:00Z", "4 May at 08:30 UTC"),
            ("2026-06-02T11:00:00Z", "2 June"),
            ("2025-12-31T11:00:00Z", "31 December 2025"),
        ] {
            assert_eq!(day_seen_from(parse_time(time).unwrap(), now), words);
        }
    }

    #[test]
    fn a_duration_has_each_form() {
        let age = Age(Duration::from_hours(30));
        assert_eq!(age.to_string(), "1d 6h");
        assert_eq!(age.in_units(), (30, "hour"));
        assert_eq!(age.ago(), "1 day ago");
        assert_eq!(format_seconds(30 * HOUR), "1d06h");
    }
}
