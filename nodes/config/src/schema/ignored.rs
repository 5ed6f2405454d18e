//! The types of settings without effect. The table of keys names them, and no section has a field for them.

use crate::scalar::{self, InvalidValue};

const S3_LOG_LEVELS: [&str; 7] = [
    "off",
    "debug",
    "debugwithsigning",
    "debugwithhttpbody",
    "debugwithrequestretries",
    "debugwithrequesterrors",
    "debugwitheventstreambody",
];

pub(super) fn boolean(text: &str) -> Result<(), InvalidValue> {
    scalar::boolean(text).map(drop)
}

pub(super) fn s3_log_level(text: &str) -> Result<(), InvalidValue> {
    let level = scalar::word(text, &S3_LOG_LEVELS).map(drop);
    level.map_err(|invalid| invalid.tolerated("nothing is logged"))
}

pub(super) fn repository_class(text: &str) -> Result<(), InvalidValue> {
    let class = scalar::word(text, &["image", "plugin"]).map(drop);
    class.map_err(|invalid| invalid.tolerated("it is left out"))
}

/// -1 means no pause.
pub(super) fn redis_backoff(text: &str) -> Result<(), InvalidValue> {
    match scalar::nanoseconds(text)? {
        -1 => Ok(()),
        _ => scalar::duration(text).map(drop),
    }
}

pub(super) fn redis_idle_time(text: &str) -> Result<(), InvalidValue> {
    scalar::timeout(text, None).map(drop)
}
