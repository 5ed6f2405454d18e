//! The space that a mirror takes: the last measurement, and what all nodes have stored since.

use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_metadata_client::Timestamp;
use serde::{Deserialize, Serialize};

use super::plan::CachedAmount;

#[derive(Debug)]
pub(super) struct SpaceAccount {
    /// `maxsize`.
    limit: Option<u64>,
    known: Mutex<KnownSpace>,
    /// The sum of all [`SpareRoom`].
    reserved: Arc<Mutex<u64>>,
}

/// Room for downloads that no client has asked for, until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct SpareRoom {
    reserved: Arc<Mutex<u64>>,
    bytes: u64,
}

impl Drop for SpareRoom {
    fn drop(&mut self) {
        *self.reserved.lock() -= self.bytes;
    }
}

#[derive(Debug, Default)]
struct KnownSpace {
    report: SpaceReport,
    /// Stored by other nodes since the measurement.
    stored_by_others: u64,
    /// The part of `report.stored` since this node began to measure, and since it last reported.
    since_begin: u64,
    since_report: u64,
}

/// The report of a node to the other nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SpaceReport {
    /// The latest measurement that the node knows: its time in milliseconds, and the bytes.
    measured_at: u64,
    measured: u64,
    /// Bytes that the node has stored since.
    stored: u64,
    /// The images of the measurement. Absent from files from before 1.0.0.
    #[serde(default, skip_serializing_if = "is_zero")]
    images: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl KnownSpace {
    fn size(&self) -> u64 {
        let stored = self.report.stored.saturating_add(self.stored_by_others);
        self.report.measured.saturating_add(stored)
    }
}

impl SpaceAccount {
    pub(super) fn new(limit: Option<u64>) -> Self {
        Self {
            limit,
            known: Mutex::default(),
            reserved: Arc::default(),
        }
    }

    /// The amount that all nodes have stored. New images count from the next measurement on.
    pub(super) fn amount(&self) -> CachedAmount {
        let known = self.known.lock();
        CachedAmount {
            images: known.report.images,
            bytes: known.size(),
        }
    }

    /// Whether anything was stored since the last measurement.
    pub(super) fn has_grown(&self) -> bool {
        let known = self.known.lock();
        known.report.stored > 0 || known.stored_by_others > 0
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.limit
            .is_some_and(|limit| self.known.lock().size() > limit)
    }

    /// The blob that exceeds the limit is still stored: otherwise a mirror that is nearly full would keep its old
    /// images for ever.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        self.limit
            .is_none_or(|limit| bytes <= limit && self.known.lock().size() <= limit)
    }

    /// `None` if so many further bytes would cause an eviction.
    pub(super) fn reserve(&self, bytes: u64) -> Option<SpareRoom> {
        let Some(limit) = self.limit else {
            return Some(SpareRoom::default());
        };
        let free = limit.saturating_sub(self.known.lock().size());

        let mut reserved = self.reserved.lock();
        *reserved = reserved.checked_add(bytes).filter(|sum| *sum <= free)?;
        Some(SpareRoom {
            reserved: Arc::clone(&self.reserved),
            bytes,
        })
    }

    pub(super) fn stored(&self, bytes: u64) {
        let mut known = self.known.lock();
        let KnownSpace {
            report,
            since_begin,
            since_report,
            ..
        } = &mut *known;
        for count in [&mut report.stored, since_begin, since_report] {
            *count = count.saturating_add(bytes);
        }
    }

    pub(super) fn begin_measurement(&self) {
        self.known.lock().since_begin = 0;
    }

    /// Content that was stored during the measurement may be counted twice, until the next one.
    pub(super) fn end_measurement(&self, size: CachedAmount, at: Timestamp) {
        let mut known = self.known.lock();
        known.stored_by_others = 0;
        known.report = SpaceReport {
            measured_at: at.0,
            measured: size.bytes,
            stored: known.since_begin,
            images: size.images,
        };
    }

    pub(super) fn report(&self) -> SpaceReport {
        let mut known = self.known.lock();
        known.since_report = 0;
        known.report
    }

    /// Merges the reports of all other nodes. Of a newer measurement, this node may have stored something before it
    /// reads it: it counts what it has stored since its last report.
    pub(super) fn merge_reports(&self, others: &[SpaceReport]) {
        let mut known = self.known.lock();
        let newest = others.iter().max_by_key(|report| report.measured_at);
        if let Some(newest) = newest.filter(|it| it.measured_at > known.report.measured_at) {
            known.report = SpaceReport {
                stored: known.since_report,
                ..*newest
            };
        }
        let measured_at = known.report.measured_at;
        let same = others.iter().filter(|it| it.measured_at == measured_at);
        known.stored_by_others = same.map(|report| report.stored).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(bytes: u64) -> CachedAmount {
        CachedAmount { images: 1, bytes }
    }

    #[test]
    fn a_mirror_stores_until_it_exceeds_its_size() {
        let space = SpaceAccount::new(Some(100));
        assert!(!space.has_room(101), "larger than the mirror");
        space.stored(60);
        space.begin_measurement();
        assert!(space.has_room(60));
        space.stored(60);
        assert!(space.is_exceeded() && !space.has_room(1));
        space.end_measurement(bytes(30), Timestamp(1));
        assert!(space.has_room(1), "30 measured, 60 stored since");
        assert!(SpaceAccount::new(None).has_room(u64::MAX));
    }

    #[test]
    fn background_downloads_share_the_spare_room() {
        let space = SpaceAccount::new(Some(100));
        space.stored(60);
        let first = space.reserve(30).unwrap();
        assert!(space.reserve(11).is_none() && space.reserve(u64::MAX).is_none());
        drop(first);
        assert!(space.reserve(40).is_some());
    }

    #[test]
    fn nodes_count_what_the_others_store() {
        let [evicting, other] = [(); 2].map(|()| SpaceAccount::new(Some(100)));
        evicting.stored(60);
        other.stored(60);
        other.merge_reports(&[evicting.report()]);
        evicting.merge_reports(&[other.report()]);
        assert!(evicting.is_exceeded() && !other.has_room(1));
        evicting.begin_measurement();
        evicting.end_measurement(bytes(50), Timestamp(1));
        other.stored(5);
        other.merge_reports(&[evicting.report()]);
        evicting.merge_reports(&[other.report()]);
        assert_eq!([evicting.amount(), other.amount()], [bytes(55); 2]);
    }
}
