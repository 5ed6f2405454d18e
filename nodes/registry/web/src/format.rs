//! Numbers, times and digests as people read them.
//!
//! Templates pass references, and other callers values: `Borrow` accepts both.

use std::borrow::Borrow;
use std::time::{Duration, SystemTime};

use roadstead_util::{Age, TimeFormat};

pub(crate) use roadstead_images::short_digest as short;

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
    // The clock of the storage may be ahead.
    let age = now.borrow().duration_since(*then.borrow());
    Age(age.unwrap_or_default()).ago()
}

/// `1 tag`, `1,000 tags`
pub(crate) fn count(amount: impl Borrow<usize>, noun: impl AsRef<str>) -> String {
    let plural = if *amount.borrow() == 1 { "" } else { "s" };
    format!("{} {}{plural}", number(amount), noun.as_ref())
}

fn units(amount: u64, unit: &str) -> String {
    count(usize::try_from(amount).unwrap_or(usize::MAX), unit)
}

/// `5 minutes`, `36 hours`: a period in the words of an [`age`], rounded down.
pub(crate) fn duration(time: impl Borrow<Duration>) -> String {
    let (amount, unit) = Age(*time.borrow()).in_units();
    units(amount, unit)
}

/// The time until `then`, rounded: a token for 90 days does not begin with 89.
pub(crate) fn left(now: impl Borrow<SystemTime>, then: impl Borrow<SystemTime>) -> String {
    let left = then.borrow().duration_since(*now.borrow());
    let seconds = left.unwrap_or_default().as_secs();
    let unit = [86_400, 3600, 60]
        .into_iter()
        .find(|unit| seconds >= 2 * unit)
        .unwrap_or(1);
    duration(Duration::from_secs(
        seconds.saturating_add(unit / 2) / unit * unit,
    ))
}

/// `in 5 hours, at 03:00 UTC`
pub(crate) fn when(now: SystemTime, then: SystemTime) -> String {
    let seconds = then.duration_since(now).unwrap_or_default().as_secs();
    let clock = TimeFormat::MinuteOfDay.of(then);
    match seconds {
        0..60 => "within a minute".to_owned(),
        60..172_800 => format!("in {}, at {clock}", left(now, then)),
        _ => format!("in {}, on {}", left(now, then), date(then)),
    }
}

/// A sentence of the command line for the page: `3d` becomes `3 days`, and digests are short.
pub(crate) fn plain(text: &str) -> String {
    let words = text.split(' ').map(|word| {
        let bare = word.trim_end_matches([',', ';', '.']);
        let period = [
            ('s', "second"),
            ('m', "minute"),
            ('h', "hour"),
            ('d', "day"),
        ]
        .into_iter()
        .find_map(|(letter, unit)| Some(units(bare.strip_suffix(letter)?.parse().ok()?, unit)));
        period.map_or_else(
            || with_short_digest(word),
            |period| word.replacen(bare, &period, 1),
        )
    });
    words.collect::<Vec<_>>().join(" ")
}

fn with_short_digest(word: &str) -> String {
    let mut runs = word.split(|it: char| !it.is_ascii_hexdigit());
    let hex = runs
        .find(|run| run.len() >= 64)
        .filter(|_| word.contains("sha"));
    hex.map_or_else(
        || word.to_owned(),
        |hex| word.replacen(hex, &format!("{hex:.12}…"), 1),
    )
}

/// `2026-01-31 12:00 UTC`
pub(crate) fn date(time: impl Borrow<SystemTime>) -> String {
    TimeFormat::Minute.of(*time.borrow())
}

/// For the attribute `datetime`.
pub(crate) fn machine_date(time: impl Borrow<SystemTime>) -> String {
    TimeFormat::Second.of(*time.borrow())
}

/// A text of at most this many bytes.
pub(crate) fn cut(mut text: String, bytes: usize) -> String {
    if text.len() > bytes {
        text.truncate(text.floor_char_boundary(bytes));
        text.push('…');
    }
    text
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
    fn periods_have_the_words_of_ages() {
        let now = SystemTime::UNIX_EPOCH;
        let later = |seconds| now + Duration::from_secs(seconds);
        for (seconds, text) in [
            (1, "1 second"),
            (60, "1 minute"),
            (3600, "1 hour"),
            (86_400, "24 hours"),
        ] {
            assert_eq!(duration(Duration::from_secs(seconds)), text);
        }
        assert_eq!(left(now, later(90 * 86_400 - 5)), "90 days");
        assert_eq!(when(now, later(3 * 3600)), "in 3 hours, at 03:00 UTC");
        assert_eq!(
            plain("pushed 1d 6h ago; keeps 90s, or 3 tags"),
            "pushed 1 day 6 hours ago; keeps 90 seconds, or 3 tags"
        );
        let signature = format!("app:sha256-{}.sig", "ab".repeat(32));
        assert_eq!(plain(&signature), "app:sha256-abababababab….sig");
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        assert_eq!(cut("añb".to_owned(), 2), "a…");
        assert_eq!(cut("ab".to_owned(), 2), "ab");
        assert_eq!(number(1_234_567), "1,234,567");
        assert_eq!(number(123), "123");
    }
}
