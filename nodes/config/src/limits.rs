//! `limits`: sizes of requests and pages. `limits` is Roadstead's own; the page sizes have the CNCF registry's keys.

use std::time::Duration;

use crate::reader::SettingReader;
use crate::scalar;

/// The CNCF registry's limit, which all clients keep.
const MANIFEST_SIZE: usize = 4 * 1024 * 1024;
/// Longer than the timeouts of clients, short enough that dead connections do not accumulate.
const BODY_IDLE: Duration = Duration::from_mins(2);
/// The CNCF registry's size of pages, of the catalogue and of tags.
const PAGE: usize = 1000;

/// Settings under `limits`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// `manifestsize`: the maximum size of a manifest, in bytes. Default: 4194304.
    pub manifest_size: usize,
    /// `bodyidle`: time limit for an upload or download without progress. Default: 2 min.
    pub body_idle: Duration,
}

impl Default for RequestLimits {
    fn default() -> Self {
        SettingReader::defaults("", Self::read)
    }
}

impl RequestLimits {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        Self {
            manifest_size: reader.read_or("limits.manifestsize", scalar::positive, MANIFEST_SIZE),
            body_idle: reader.positive_period_or("limits.bodyidle", BODY_IDLE),
        }
    }
}

/// `catalog.maxentries`: zero and negative numbers mean the default, as in the CNCF registry.
pub(crate) fn catalog_max_entries(reader: &mut SettingReader<'_>) -> usize {
    reader.read_or(
        "catalog.maxentries",
        |text| scalar::count_or(text, PAGE),
        PAGE,
    )
}

/// `tags.maxtags`: zero means the default, and negative numbers are refused, as in the CNCF registry.
pub(crate) fn tags_max(reader: &mut SettingReader<'_>) -> usize {
    match reader.read("tags.maxtags", scalar::count) {
        Some(0) | None => PAGE,
        Some(max) => max,
    }
}
