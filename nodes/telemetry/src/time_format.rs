//! Times and durations in the CNCF registry's formats.

use std::cell::Cell;
use std::fmt::{self, Write as _};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;

/// The texts of one second, which thousands of lines share.
struct FormattedSecond {
    since_epoch: Option<u64>,
    rfc3339: String,
    common_log: String,
}

thread_local! {
    static LAST_SECOND: Cell<Option<FormattedSecond>> = const { Cell::new(None) };
}

impl FormattedSecond {
    fn new(time: OffsetDateTime, since_epoch: Option<u64>) -> Self {
        let (year, month, day) = time.to_calendar_date();
        let (hour, minute, second) = time.to_hms();
        let of_day = format!("{hour:02}:{minute:02}:{second:02}");
        Self {
            since_epoch,
            rfc3339: format!("{year:04}-{:02}-{day:02}T{of_day}", u8::from(month)),
            common_log: format!("{day:02}/{:.3}/{year:04}:{of_day} +0000", month.to_string()),
        }
    }

    fn with(time: SystemTime, write: impl FnOnce(&Self)) {
        let since_epoch = time
            .duration_since(UNIX_EPOCH)
            .ok()
            .map(|since| since.as_secs());
        let last = LAST_SECOND.try_with(Cell::take).ok().flatten();
        let second = last
            .filter(|last| since_epoch.is_some() && last.since_epoch == since_epoch)
            .unwrap_or_else(|| Self::new(time.into(), since_epoch));
        write(&second);
        let _at_exit = LAST_SECOND.try_with(|last| last.set(Some(second)));
    }
}

/// RFC 3339 in UTC with up to nine fractional digits and no trailing zeros: Go's `RFC3339Nano`.
pub(crate) fn write_rfc3339(out: &mut String, time: SystemTime) {
    FormattedSecond::with(time, |second| out.push_str(&second.rfc3339));
    let nanos = match time.duration_since(UNIX_EPOCH) {
        Ok(since) => since.subsec_nanos(),
        Err(_earlier) => OffsetDateTime::from(time).nanosecond(),
    };
    let _infallible = write_fraction(out, nanos.into(), 1_000_000_000);
    out.push('Z');
}

/// The time of day in UTC, `15:04:05Z`, for the terminal format.
pub(crate) fn write_time_of_day(out: &mut String, time: SystemTime) {
    let (hour, minute, second) = OffsetDateTime::from(time).to_hms();
    let _infallible = write!(out, "{hour:02}:{minute:02}:{second:02}Z");
}

/// The time in the Common Log Format, `02/Jan/2006:15:04:05 +0000`, always in UTC.
pub(crate) fn write_common_log(out: &mut String, time: SystemTime) {
    FormattedSecond::with(time, |second| out.push_str(&second.common_log));
}

/// A duration in Go's format: `36.188µs`, `1.229103ms`, `1m0.5s`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GoDuration(pub(crate) Duration);

impl fmt::Display for GoDuration {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = u64::try_from(self.0.as_nanos()).unwrap_or(u64::MAX);
        match nanos {
            0 => out.write_str("0s"),
            1..1_000 => write!(out, "{nanos}ns"),
            1_000..1_000_000 => decimal(out, nanos, 3, "µs"),
            1_000_000..1_000_000_000 => decimal(out, nanos, 6, "ms"),
            _ => {
                let minutes = nanos / 60_000_000_000;
                if minutes >= 60 {
                    write!(out, "{}h", minutes / 60)?;
                }
                if minutes > 0 {
                    write!(out, "{}m", minutes % 60)?;
                }
                decimal(out, nanos % 60_000_000_000, 9, "s")
            }
        }
    }
}

/// `nanos` in a unit of 10^`digits` ns, without trailing zeros.
fn decimal(out: &mut fmt::Formatter<'_>, nanos: u64, digits: u32, unit: &str) -> fmt::Result {
    let one = 10u64.pow(digits);
    out.write_str(itoa::Buffer::new().format(nanos / one))?;
    write_fraction(out, nanos % one, one)?;
    out.write_str(unit)
}

/// The point and the digits of `part / one`, without trailing zeros. `one` is a power of ten.
fn write_fraction(out: &mut impl fmt::Write, part: u64, one: u64) -> fmt::Result {
    if part == 0 {
        return Ok(());
    }
    let mut digits = itoa::Buffer::new();
    // The added digit keeps the leading zeros.
    let (_, digits) = digits.format(one + part).split_at(1);
    out.write_char('.')?;
    out.write_str(digits.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn durations_are_formatted_like_gos() {
        for (nanos, expected) in [
            (0, "0s"),
            (1, "1ns"),
            (36_188, "36.188µs"),
            (1_229_103, "1.229103ms"),
            (7_000_000, "7ms"),
            (1_500_000_000, "1.5s"),
            (60_500_000_000, "1m0.5s"),
            (3_600_000_000_000, "1h0m0s"),
            (86_399_999_999_999, "23h59m59.999999999s"),
        ] {
            assert_eq!(
                GoDuration(Duration::from_nanos(nanos)).to_string(),
                expected
            );
        }
    }

    #[test]
    fn fractions_have_no_trailing_zeros() {
        for (nanos, expected) in [
            (0, "2026-11-21T10:32:54Z"),
            (500_000_000, "2026-11-21T10:32:54.5Z"),
            (682_245_443, "2026-11-21T10:32:54.682245443Z"),
            (10, "2026-11-21T10:32:54.00000001Z"),
        ] {
            let time = UNIX_EPOCH + Duration::new(1_795_257_174, nanos);
            let mut out = String::new();
            write_rfc3339(&mut out, time);
            assert_eq!(out, expected);
        }
    }

    #[test]
    fn access_times_are_in_utc() {
        let mut out = String::new();
        write_common_log(&mut out, UNIX_EPOCH + Duration::from_secs(1_795_257_174));
        assert_eq!(out, "21/Nov/2026:10:32:54 +0000");
    }
}
