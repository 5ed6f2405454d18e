//! What is known about the use of one manifest: when it was last pulled and marked, and until when that keeps it.

use std::time::Duration;

use roadstead_machine::Timestamp;

use crate::dates::{DatedEvent, ImageEvent, KeptUntil};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ManifestUse {
    /// The last pull, by tag or by digest.
    pub pulled: Option<Timestamp>,
    /// After a pull by digest: the manifest stays, with or without a tag.
    pub pinned_until: Option<Timestamp>,
    /// An operator's last mark. Release 1.2.0 records only its end.
    pub marked: Option<Timestamp>,
    /// After a mark: the tags stay, too.
    pub marked_until: Option<Timestamp>,
}

impl ManifestUse {
    pub fn pulled_at(time: Timestamp) -> Self {
        Self {
            pulled: Some(time),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn merged(self, other: Self) -> Self {
        // If the mark with the later end has no time, the time of the other one must not pass for it.
        let lacks_time =
            |one: Self, rival: Self| one.marked.is_none() && one.marked_until > rival.marked_until;
        let is_dated = !lacks_time(self, other) && !lacks_time(other, self);

        Self {
            pulled: self.pulled.max(other.pulled),
            pinned_until: self.pinned_until.max(other.pinned_until),
            marked: self.marked.max(other.marked).filter(|_| is_dated),
            marked_until: self.marked_until.max(other.marked_until),
        }
    }

    pub fn is_in_use(self, now: Timestamp) -> bool {
        self.pinned_until.max(self.marked_until) > Some(now)
    }

    /// The last pull by digest and the last mark, each with its end, which may have passed.
    ///
    /// An end may stem from another site's period. So this site's `period` only dates a use whose time is not recorded.
    pub fn dates(self, period: Duration, now: Timestamp) -> impl Iterator<Item = KeptUntil> {
        let uses = [
            (ImageEvent::Pulled, self.pulled, self.pinned_until),
            (ImageEvent::Marked, self.marked, self.marked_until),
        ];
        uses.into_iter().filter_map(move |(event, time, until)| {
            let until = until?;
            let at = time.unwrap_or_else(|| until.minus(period));
            let at = at.min(until).min(now);
            Some(KeptUntil {
                until,
                reason: DatedEvent { at, event },
            })
        })
    }
}
