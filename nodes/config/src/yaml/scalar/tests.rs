//! Booleans, numbers, durations and words.

use std::time::Duration;

use super::{
    InvalidValue, boolean, count, duration, integer, nanoseconds, one_of, parse_period,
    positive_duration, size,
};

#[test]
fn booleans_are_those_of_yaml_1_1() {
    for text in [
        "y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "true", "True", "TRUE",
    ] {
        assert_eq!(boolean(text), Ok(true), "{text}");
    }
    for text in [
        "n", "N", "no", "No", "NO", "off", "Off", "OFF", "false", "False", "FALSE",
    ] {
        assert_eq!(boolean(text), Ok(false), "{text}");
    }
    for text in ["yEs", "1", "0", "t", "maybe", " true"] {
        assert!(boolean(text).is_err(), "{text}");
    }
}

#[test]
fn integers_come_in_every_radix() {
    let cases = [
        ("0", 0),
        ("12", 12),
        ("-12", -12),
        ("+12", 12),
        ("1_000", 1000),
        ("0644", 0o644),
        ("0o644", 0o644),
        ("0x1F", 31),
        ("-0b11", -3),
        ("9223372036854775807", i64::MAX),
        ("-9223372036854775808", i64::MIN),
    ];
    for (text, value) in cases {
        assert_eq!(integer(text), Ok(value), "{text}");
    }
    for text in [
        "",
        "-",
        "_",
        "0x",
        "0x-1",
        "08",
        "1.5",
        "1e3",
        "ten",
        "--1",
        "9223372036854775808",
    ] {
        assert!(integer(text).is_err(), "{text}");
    }
}

#[test]
fn counts_are_not_negative_and_fit() {
    assert_eq!(count::<u32>("25"), Ok(25));
    assert_eq!(
        count::<u32>("-1"),
        Err(InvalidValue::new("must not be negative"))
    );
    assert_eq!(
        count::<u32>("4294967296"),
        Err(InvalidValue::new("is too large a number"))
    );
}

#[test]
fn durations_are_those_of_go() {
    let cases = [
        ("0", 0),
        ("1h30m", 5_400_000_000_000),
        ("500ms", 500_000_000),
        ("1.5s", 1_500_000_000),
        (".5s", 500_000_000),
        ("5.s", 5_000_000_000),
        ("-1.5h", -5_400_000_000_000),
        ("+5s", 5_000_000_000),
        ("2us", 2_000),
        ("2\u{b5}s", 2_000),
        ("2\u{3bc}s", 2_000),
        ("3ns", 3),
        ("168h", 604_800_000_000_000),
        ("0.1000000000000000000001h", 360_000_000_000),
        ("9223372036854775807ns", i64::MAX),
    ];
    for (text, value) in cases {
        assert_eq!(nanoseconds(text), Ok(value), "{text}");
    }
    for text in [
        "",
        "s",
        ".s",
        "1",
        "-",
        "1 2h",
        "1,5d",
        "1d12",
        "h1",
        "1hm",
        "3000000h",
        "99999999999999999999999s",
    ] {
        assert!(nanoseconds(text).is_err(), "{text}");
    }
}

#[test]
fn durations_have_days_and_weeks() {
    for (text, hours) in [
        ("30d", 720),
        ("2w", 336),
        ("1d12h", 36),
        ("1d 12h", 36),
        ("1.5d", 36),
        ("7 days", 168),
        ("1 Week", 168),
        ("30D", 720),
        ("1\u{a0}day", 24),
        ("120 minutes", 2),
    ] {
        assert_eq!(duration(text), Ok(Duration::from_hours(hours)), "{text}");
        assert_eq!(
            parse_period(text),
            Ok(Duration::from_hours(hours)),
            "{text}"
        );
    }
    for text in ["6M", "6mo", "3 months", "1y"] {
        assert!(
            duration(text).unwrap_err().reason.contains("write days"),
            "{text}"
        );
    }
}

#[test]
fn a_period_without_a_unit_has_a_remedy() {
    for (text, remedy) in [
        ("30", "write for example 30d or 30h"),
        ("1209600", "if it counts seconds, write 14d"),
        ("5400", "if it counts seconds, write 90m"),
        ("604800000000000", "if it counts nanoseconds, write 7d"),
    ] {
        assert_eq!(parse_period(text), Err(format!("has no unit; {remedy}")));
    }
}

#[test]
fn a_bare_number_counts_nanoseconds() {
    assert_eq!(duration("10000000000"), Ok(Duration::from_secs(10)));
    assert_eq!(duration("1000000"), Ok(Duration::from_millis(1)));
}

#[test]
fn a_tiny_duration_without_a_unit_causes_a_hint() {
    for (text, meant) in [("5", "5s"), ("500", "500ms"), ("300000", "300000ms")] {
        let invalid = duration(text).unwrap_err();
        assert_eq!(invalid.suggestion.as_deref(), Some(meant));
    }
}

#[test]
fn durations_can_require_a_positive_value() {
    assert_eq!(duration("0"), Ok(Duration::ZERO));
    assert_eq!(
        duration("-1s"),
        Err(InvalidValue::new("must not be negative"))
    );
    assert_eq!(
        positive_duration("0s"),
        Err(InvalidValue::new("must be longer than zero"))
    );
}

#[test]
fn words_are_found_in_any_case_and_suggested() {
    let words = [("text", 1), ("json", 2)];
    assert_eq!(one_of("JSON", &words), Ok(2));
    let invalid = one_of("jsom", &words).unwrap_err();
    assert_eq!(invalid.reason, "is not one of text, json");
    assert_eq!(invalid.suggestion.as_deref(), Some("json"));
}

#[test]
fn sizes_have_decimal_and_binary_units() {
    for (text, bytes) in [
        ("0", 0),
        ("1_000", 1000),
        ("50GB", 50_000_000_000),
        ("50 gb", 50_000_000_000),
        ("50G", 50_000_000_000),
        ("50Gi", 50 << 30),
        ("1.5TiB", 3 << 39),
        ("0.5KiB", 512),
        ("12B", 12),
        ("4.1GB", 4_100_000_000),
        ("50\u{a0}GB", 50_000_000_000),
    ] {
        assert_eq!(size(text), Ok(bytes), "{text}");
    }
    for text in [
        "",
        "GB",
        "-1GB",
        "5XB",
        "1.2.3GB",
        "5 G B",
        "iB",
        "5i",
        "1.5",
        "1.5B",
        "1,5GB",
        "99999999999TB",
        "-5",
    ] {
        assert!(size(text).is_err(), "{text}");
    }
}
