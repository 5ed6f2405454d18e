//! `verify`: scheduled checks of the storage for damage. Roadstead's own.

use std::num::NonZeroU64;
use std::time::Duration;

use crate::reader::SettingReader;
use crate::scalar;

/// Settings under `verify`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifySettings {
    /// `interval`: the time from the beginning of one verification to the next. Default, and meaning of 0: none.
    pub interval: Option<Duration>,
    /// `content`: also hash every blob. Default: false, since buckets may charge for each byte.
    pub content: bool,
    /// `bytes`: limit of bytes read per second. Default, and meaning of 0: no limit.
    pub bytes: Option<NonZeroU64>,
}

impl VerifySettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let verify = &mut reader.below("verify");
        Self {
            interval: verify
                .period("interval", scalar::duration)
                .filter(|interval| !interval.is_zero()),
            content: verify.flag("content"),
            bytes: verify.read("bytes", scalar::size).and_then(NonZeroU64::new),
        }
    }
}
