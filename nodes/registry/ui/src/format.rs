//! Numbers, times and digests as people read them.
//!
//! Templates pass references, and other callers values: `Borrow` accepts both.

use std::borrow::Borrow;
use std::time::{Duration, SystemTime};

use roadstead_oci::Digest;
use time::OffsetDateTime;
use time::macros::format_description;

/// `100,000`
pub(crate) fn number(number: impl Borrow<usize>) -> String {
    let digits = number.borrow().to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `3 hours ago`
pub(crate) fn age(now: impl Borrow<SystemTime>, then: impl Borrow<SystemTime>) -> String {
    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    // The clock of the storage may be ahead.
    let seconds = now
        .borrow()
        .duration_since(*then.borrow())
        .unwrap_or_default()
        .as_secs();
    let (count, unit) = match seconds {
        0..MINUTE => return "just now".to_owned(),
        MINUTE..HOUR => (seconds / MINUTE, "minute"),
        HOUR..DAY => (seconds / HOUR, "hour"),
        _ if seconds < 30 * DAY => (seconds / DAY, "day"),
        _ if seconds < 365 * DAY => (seconds / (30 * DAY), "month"),
        _ => (seconds / (365 * DAY), "year"),
    };
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {unit}{plural} ago")
}

/// `5 min`, for times that go on.
pub(crate) fn duration(time: impl Borrow<Duration>) -> String {
    let seconds = time.borrow().as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// `2026-01-31 12:00 UTC`
pub(crate) fn date(time: impl Borrow<SystemTime>) -> String {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute] UTC");
    OffsetDateTime::from(*time.borrow())
        .format(format)
        .unwrap_or_default()
}

/// For the attribute `datetime`.
pub(crate) fn machine_date(time: impl Borrow<SystemTime>) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    OffsetDateTime::from(*time.borrow())
        .format(format)
        .unwrap_or_default()
}

/// The first twelve hexadecimal digits, by which people and docker distinguish images.
pub(crate) fn short(digest: &Digest) -> String {
    digest.hex().chars().take(12).collect()
}

/// A text of at most this many bytes.
pub(crate) fn cut(mut text: String, bytes: usize) -> String {
    if text.len() > bytes {
        text.truncate(text.floor_char_boundary(bytes));
        text.push('…');
    }
    text
}

/// `linux/arm/v7`
pub(crate) fn platform_name(os: &str, architecture: &str, variant: &str) -> String {
    let parts = [os, architecture, variant];
    let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_are_rounded_down() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_hours(24 * 3000);
        for (seconds, text) in [
            (0, "just now"),
            (60, "1 minute ago"),
            (7199, "1 hour ago"),
            (86_400 * 2, "2 days ago"),
            (86_400 * 45, "1 month ago"),
            (86_400 * 800, "2 years ago"),
        ] {
            assert_eq!(age(now, now - Duration::from_secs(seconds)), text);
        }
        assert_eq!(age(now, now + Duration::from_hours(1)), "just now");
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        assert_eq!(cut("añb".to_owned(), 2), "a…");
        assert_eq!(cut("ab".to_owned(), 2), "ab");
        assert_eq!(number(1_234_567), "1,234,567");
        assert_eq!(number(123), "123");
    }
}
