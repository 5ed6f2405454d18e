//! Parses scalars: YAML 1.1's booleans and integers, Go's durations with days and weeks, and words of a list.
//!
//! Quotes make no difference: variables arrive without quotes, and compose files often have them.

use std::fmt;
use std::time::Duration;

use bytesize::ByteSize;

use crate::yaml::address::HostPort;
use crate::yaml::suggest;

/// The reason why a value is invalid. The value itself is added where it may be shown.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InvalidValue {
    pub reason: String,
    pub suggestion: Option<String>,
    /// The value may hold a secret, and is not shown.
    pub hidden: bool,
    /// The consequence, if the value causes only a warning because the CNCF registry starts with it.
    pub instead: Option<&'static str>,
}

impl InvalidValue {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            suggestion: None,
            hidden: false,
            instead: None,
        }
    }

    #[must_use]
    pub(crate) fn suggest(mut self, suggestion: Option<String>) -> Self {
        self.suggestion = suggestion;
        self
    }

    /// Makes it a warning that names this consequence.
    #[must_use]
    pub(crate) fn tolerated(mut self, instead: &'static str) -> Self {
        self.instead = Some(instead);
        self
    }

    /// Hides the value in the message.
    #[must_use]
    pub(crate) fn hide(mut self) -> Self {
        self.hidden = true;
        self
    }
}

/// Any text.
#[expect(clippy::unnecessary_wraps, reason = "the signature of all parsers")]
pub(crate) fn text(text: &str) -> Result<String, InvalidValue> {
    Ok(text.to_owned())
}

/// `host:port`; the host may be empty.
pub(crate) fn address(text: &str) -> Result<HostPort, InvalidValue> {
    let parsed = text.parse::<HostPort>();
    parsed.map_err(|error| InvalidValue::new(error.to_string()))
}

/// A boolean as YAML 1.1 has it: `yes`, `on` and `y` are true, which YAML 1.2 takes for strings.
pub(crate) fn boolean(text: &str) -> Result<bool, InvalidValue> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            Ok(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Ok(false)
        }
        _ => Err(InvalidValue::new("is not a boolean; write true or false")),
    }
}

/// A boolean in the parameters of a storage driver: as in YAML 1.1, or as in Go's `strconv.ParseBool`.
pub(crate) fn driver_boolean(text: &str) -> Result<bool, InvalidValue> {
    match text {
        "1" | "t" | "T" => Ok(true),
        "0" | "f" | "F" => Ok(false),
        _ => boolean(text),
    }
}

/// An integer: decimal, `0x`, `0b`, or octal by `0o` or a leading zero; underscores are ignored.
pub(crate) fn integer(text: &str) -> Result<i64, InvalidValue> {
    let invalid = || InvalidValue::new("is not a whole number");
    let digits = text.replace('_', "");
    let (sign, digits) = sign(&digits);
    let (radix, digits) = radix(digits);
    if !digits.starts_with(|c: char| c.is_digit(radix)) {
        return Err(invalid());
    }
    let magnitude = i128::from_str_radix(digits, radix).map_err(|_not_digits| invalid())?;
    i64::try_from(sign * magnitude).map_err(|_too_large| InvalidValue::new("is too large a number"))
}

/// 1 or -1, and the text after the sign.
fn sign(text: &str) -> (i128, &str) {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    (if text.starts_with('-') { -1 } else { 1 }, unsigned)
}

fn radix(digits: &str) -> (u32, &str) {
    match (digits.split_at_checked(2), digits.strip_prefix('0')) {
        (Some(("0x" | "0X", rest)), _) => (16, rest),
        (Some(("0b" | "0B", rest)), _) => (2, rest),
        (Some(("0o" | "0O", rest)), _) => (8, rest),
        (_, Some(rest)) if !rest.is_empty() => (8, rest),
        _ => (10, digits),
    }
}

/// An integer that is not negative and fits `T`.
pub(crate) fn count<T: TryFrom<i64>>(text: &str) -> Result<T, InvalidValue> {
    let value = integer(text)?;
    if value < 0 {
        return Err(InvalidValue::new("must not be negative"));
    }
    T::try_from(value).map_err(|_too_large| InvalidValue::new("is too large a number"))
}

/// As [`count`]; zero and negative numbers mean the default.
pub(crate) fn count_or<T: TryFrom<i64>>(text: &str, default: T) -> Result<T, InvalidValue> {
    match integer(text)? {
        ..=0 => Ok(default),
        _ => count(text),
    }
}

/// An integer above zero.
pub(crate) fn positive<T>(text: &str) -> Result<T, InvalidValue>
where
    T: TryFrom<i64> + Default + PartialEq,
{
    let value = count(text)?;
    if value == T::default() {
        return Err(InvalidValue::new("must be more than zero"));
    }
    Ok(value)
}

/// An integer within the limits, both included.
pub(crate) fn within<T>(text: &str, least: T, most: T) -> Result<T, InvalidValue>
where
    T: TryFrom<i64> + Copy + PartialOrd + fmt::Display,
{
    match T::try_from(count(text)?) {
        Ok(value) if (least..=most).contains(&value) => Ok(value),
        _ => Err(InvalidValue::new(format!("must be from {least} to {most}"))),
    }
}

/// A number of bytes that is not negative: `50GB`, `1.5 TiB`, `50Gi` as in Kubernetes, or without a unit.
pub(crate) fn size(text: &str) -> Result<u64, InvalidValue> {
    if integer(text).is_ok() {
        return count(text);
    }

    // The library rounds down, but `1.5` lacks its unit.
    let is_fraction_of_bytes = text.contains('.')
        && !text.contains(|c: char| c.is_alphabetic() && !matches!(c, 'B' | 'b'));
    match text.replace(char::is_whitespace, " ").parse() {
        Ok(ByteSize(u64::MAX)) => Err(InvalidValue::new("is too large a size")),
        Ok(ByteSize(bytes)) if !is_fraction_of_bytes => Ok(bytes),
        _ => Err(InvalidValue::new(
            "is not a size; write for example 500MB, 50GB or 1TiB",
        )),
    }
}

/// A [`size`] of memory within the limits, both included.
pub(crate) fn size_within(text: &str, least: usize, most: usize) -> Result<usize, InvalidValue> {
    within(&size(text)?.to_string(), least, most)
}

/// A duration that is not negative: `1h30m`, `500ms`, `30d`. A number without a unit counts nanoseconds.
pub(crate) fn duration(text: &str) -> Result<Duration, InvalidValue> {
    let nanoseconds = nanoseconds(text)?;
    let positive = u64::try_from(nanoseconds);
    let positive = positive.map_err(|_negative| InvalidValue::new("must not be negative"))?;
    Ok(Duration::from_nanos(positive))
}

/// A duration above zero.
pub(crate) fn positive_duration(text: &str) -> Result<Duration, InvalidValue> {
    let duration = duration(text)?;
    if duration.is_zero() {
        return Err(InvalidValue::new("must be longer than zero"));
    }
    Ok(duration)
}

/// Smaller numbers without a unit are refused: no time limit of a registry is below a millisecond, so the author
/// meant seconds or milliseconds.
const SHORTEST_BARE: i64 = 1_000_000;

fn without_unit(text: &str, number: i64) -> InvalidValue {
    let unit = if number < 100 { "s" } else { "ms" };
    let invalid = InvalidValue::new("has no unit, and would count nanoseconds");
    let invalid = invalid.suggest(Some(format!("{text}{unit}")));
    invalid.tolerated("the default is used")
}

/// Whether a number without a unit was probably meant as nanoseconds: read so, it is whole seconds, whole minutes, or a
/// day and more. Hours or days that were written in seconds, milliseconds or microseconds fail this test.
pub(crate) fn means_nanoseconds(text: &str) -> bool {
    const SECOND: i64 = 1_000_000_000;

    integer(text).is_ok_and(|number| match number / SECOND {
        ..300 => number % SECOND == 0,
        300..86_400 => number % (60 * SECOND) == 0,
        _ => true,
    })
}

/// The remedy, if a period that may last for days is a number without a unit.
pub(crate) fn missing_unit(text: &str) -> Option<String> {
    let number = integer(text).ok().filter(|number| *number > 0)?;
    let (counted, seconds) = match number {
        ..3600 => {
            return Some(format!(
                "has no unit; write for example {number}d or {number}h"
            ));
        }
        // A minute as nanoseconds, and many centuries as seconds.
        3600..60_000_000_000 => ("seconds", number),
        _ => ("nanoseconds", number / 1_000_000_000),
    };
    let mut units = [(86_400, "d"), (3600, "h"), (60, "m")].into_iter();
    let (length, unit) = units
        .find(|(length, _)| seconds % length == 0)
        .unwrap_or((1, "s"));
    let meant = seconds / length;
    Some(format!(
        "has no unit; if it counts {counted}, write {meant}{unit}"
    ))
}

/// The remedy, if a period in minutes could be meant as months.
pub(crate) fn minutes_or_months(text: &str) -> Option<String> {
    /// People count longer periods in years.
    const MOST_MONTHS: u32 = 36;

    let number: u32 = text.trim().strip_suffix('m')?.trim_end().parse().ok()?;
    (1..=MOST_MONTHS).contains(&number).then(|| {
        let days = number * 30;
        format!("counts minutes; write {days}d if you mean months, or else {number}min")
    })
}

/// A period of the command line, with the units that settings have. The error is the remedy.
pub fn parse_period(text: &str) -> Result<Duration, String> {
    let nanoseconds =
        with_units(text).map_err(|invalid| missing_unit(text).unwrap_or(invalid.reason))?;
    let milliseconds = u64::try_from(nanoseconds / 1_000_000);
    let milliseconds = milliseconds.map_err(|_out_of_range| "is negative, or too long")?;
    Ok(Duration::from_millis(milliseconds))
}

/// A duration with units, or an integer, which counts nanoseconds.
pub(crate) fn nanoseconds(text: &str) -> Result<i64, InvalidValue> {
    match integer(text) {
        Ok(bare @ 1..SHORTEST_BARE) => Err(without_unit(text, bare)),
        Ok(bare) => Ok(bare),
        Err(_has_a_unit) => i64::try_from(with_units(text)?)
            .map_err(|_too_long| InvalidValue::new("is too long; the limit is 292 years")),
    }
}

/// Go's `time.ParseDuration` as nanoseconds, with days and weeks, spaces, and units as words.
fn with_units(text: &str) -> Result<i128, InvalidValue> {
    let invalid = || {
        let unit = text.trim_start_matches(|c: char| !c.is_alphabetic());
        let is_long = unit == "M"
            || matches!(
                unit.trim().to_lowercase().trim_end_matches('s'),
                "mo" | "mon" | "month" | "y" | "yr" | "year"
            );
        InvalidValue::new(if is_long {
            "is not a duration, since months and years differ in length; write days, as in 30d or 365d"
        } else {
            "is not a duration; write for example 90s, 1h30m, 30d or 2w"
        })
    };
    let (sign, mut rest) = sign(text.trim());
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let (part, after) = duration_part(rest).ok_or_else(invalid)?;
        total = total.saturating_add(part);
        rest = after;
    }
    Ok(sign * total)
}

/// The first number with its unit, as nanoseconds, and the rest of the text.
fn duration_part(text: &str) -> Option<(i128, &str)> {
    let not_digit = |c: char| !c.is_ascii_digit();
    let (whole, rest) = text.split_at(text.find(not_digit).unwrap_or(text.len()));
    let (fraction, rest) = match rest.strip_prefix('.') {
        Some(rest) => rest.split_at(rest.find(not_digit).unwrap_or(rest.len())),
        None => ("", rest),
    };
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let number_starts = |c: char| c.is_ascii_digit() || c == '.';
    let (unit, rest) = rest.split_at(rest.find(number_starts).unwrap_or(rest.len()));
    let unit = unit_nanoseconds(unit.trim())?;
    Some((times_unit(whole, fraction, unit), rest))
}

/// Multiplies a decimal number, given as the digits before and after its point, by a unit. Rounds down.
fn times_unit(whole: &str, fraction: &str, unit: i128) -> i128 {
    // Further digits are less than a nanosecond of a week.
    let kept = fraction.bytes().take(18);
    let scale = kept.clone().fold(1_i128, |scale, _| scale * 10);
    whole.bytes().fold(0, push_digit) * unit + kept.fold(0, push_digit) * unit / scale
}

/// Keeps the number small enough to be multiplied by a unit.
fn push_digit(number: i128, digit: u8) -> i128 {
    let limit = i128::from(u64::MAX);
    (number * 10 + i128::from(digit - b'0')).min(limit)
}

fn unit_nanoseconds(unit: &str) -> Option<i128> {
    Some(match unit {
        "ns" => 1,
        // The micro sign and the Greek letter.
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        // `M` may be meant as months.
        "m" => 60_000_000_000,
        _ => unit_seconds(&unit.to_ascii_lowercase())? * 1_000_000_000,
    })
}

fn unit_seconds(unit: &str) -> Option<i128> {
    Some(match unit {
        "s" | "sec" | "secs" | "second" | "seconds" => 1,
        "min" | "mins" | "minute" | "minutes" => 60,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3600,
        "d" | "day" | "days" => 86_400,
        "w" | "week" | "weeks" => 604_800,
        _ => return None,
    })
}

/// A word of this list, in any case.
pub(crate) fn word(text: &str, words: &[&'static str]) -> Result<&'static str, InvalidValue> {
    let words: Vec<_> = words.iter().map(|word| (*word, *word)).collect();
    one_of(text, &words)
}

/// The meaning of a word of this list, in any case.
pub(crate) fn one_of<T: Copy>(text: &str, words: &[(&'static str, T)]) -> Result<T, InvalidValue> {
    let found = words
        .iter()
        .find(|(word, _)| word.eq_ignore_ascii_case(text));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        let meant = suggest::nearest(text, names.iter().copied()).map(str::to_owned);
        InvalidValue::new(format!("is not one of {}", names.join(", "))).suggest(meant)
    })
}

/// A timeout of Redis: -1 and -2 mean no limit.
pub(crate) fn timeout(
    text: &str,
    default: Option<Duration>,
) -> Result<Option<Duration>, InvalidValue> {
    match nanoseconds(text)? {
        -2 | -1 => Ok(None),
        0 => Ok(default),
        _ => duration(text).map(Some),
    }
}

/// A number of attempts of Redis: -1 means none, and 0 the default.
pub(crate) fn attempts(text: &str, default: u32) -> Result<u32, InvalidValue> {
    match integer(text)? {
        -1 => Ok(0),
        0 => Ok(default),
        _ => count(text),
    }
}

#[cfg(test)]
mod tests;
