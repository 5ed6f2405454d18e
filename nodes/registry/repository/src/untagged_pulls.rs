//! Without `retention`, a pull by digest keeps its image only if no tag led to the manifest at that time. Without I/O.
//!
//! Docker and containerd resolve a tag, and then pull by digest. So the other pulls do not show that a client depends on the digest.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::Digest;

use crate::dates::{DatedEvent, ImageEvent, KeptUntil};
use crate::digest_ids::{DigestId, DigestIds};
use crate::notes::{ImageNote, NoteKind};

/// A time in which a tag pointed to a manifest, by the clock of the nodes.
#[derive(Debug, Clone)]
pub struct TaggedPeriod {
    pub digest: Digest,
    /// `None` if the history does not reach back that far.
    pub from: Option<Timestamp>,
    /// `None` while the tag still has the manifest.
    pub until: Option<Timestamp>,
}

/// The last pull by digest of a manifest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DigestPull {
    pub(crate) manifest: DigestId,
    pub(crate) at: Timestamp,
    /// The manifest is a platform, and its index was deleted afterwards.
    pub(crate) is_before_deletion: bool,
}

/// The pulls of one repository, and what tells whether a tag led to their manifests.
#[derive(Debug, Clone, Default)]
pub(crate) struct UntaggedPulls {
    pulls: Vec<DigestPull>,
    period: Duration,
    now: Timestamp,
    /// By the clock of the store, like the pulls.
    tagged: HashMap<DigestId, Vec<Range<Timestamp>>>,
    /// For each platform, its deleted and collected indexes.
    former_indexes: HashMap<DigestId, Vec<DigestId>>,
}

impl UntaggedPulls {
    pub(crate) fn new(pulls: Vec<DigestPull>, period: Duration, now: Timestamp) -> Self {
        Self {
            pulls,
            period,
            now,
            ..Self::default()
        }
    }

    /// `clock_ahead` is the time by which the nodes' clock is ahead of the store's.
    pub(crate) fn add_history(
        &mut self,
        tagged: &[TaggedPeriod],
        notes: &[ImageNote],
        clock_ahead: Duration,
        digests: &mut DigestIds,
    ) {
        if self.pulls.is_empty() {
            return;
        }

        for period in tagged {
            let from = period.from.unwrap_or_default();
            let until = period.until.unwrap_or(Timestamp(u64::MAX));
            let periods = self.tagged.entry(digests.id(&period.digest)).or_default();
            periods.push(from.minus(clock_ahead)..until.minus(clock_ahead));
        }

        let is_of_index =
            |note: &&ImageNote| matches!(note.kind, NoteKind::DeletedIndex | NoteKind::Collected);
        for note in notes.iter().filter(is_of_index) {
            for part in &note.parts {
                let indexes = self.former_indexes.entry(digests.id(part)).or_default();
                indexes.push(digests.id(&note.digest));
            }
        }
    }

    /// The pulls that keep their manifests, each with its end. A tag leads along `links`, from the first manifest to the second.
    pub(crate) fn running(
        &self,
        links: impl Iterator<Item = (DigestId, DigestId)>,
    ) -> Vec<(KeptUntil, DigestPull)> {
        if self.pulls.is_empty() {
            return Vec::new();
        }

        let mut parents = self.former_indexes.clone();
        for (parent, child) in links {
            parents.entry(child).or_default().push(parent);
        }

        let mut running = Vec::new();
        for pull in &self.pulls {
            let periods = self.periods_of(pull.manifest, &parents);
            let Some(at) = last_time_without_tag(periods, pull.at) else {
                continue;
            };

            let until = at.plus(self.period);
            if until > self.now {
                let event = ImageEvent::Pulled;
                let reason = DatedEvent { at, event };
                running.push((KeptUntil { until, reason }, *pull));
            }
        }
        running
    }

    /// The periods in which a tag pointed to the manifest, or to one above it.
    fn periods_of(
        &self,
        manifest: DigestId,
        parents: &HashMap<DigestId, Vec<DigestId>>,
    ) -> Vec<Range<Timestamp>> {
        let mut periods = Vec::new();
        let mut seen = HashSet::new();
        let mut pending = vec![manifest];
        while let Some(id) = pending.pop() {
            if seen.insert(id) {
                periods.extend(self.tagged.get(&id).into_iter().flatten().cloned());
                pending.extend(parents.get(&id).into_iter().flatten());
            }
        }
        periods
    }
}

/// The latest time at which the manifest can have been pulled without a tag.
///
/// Only the last pull is recorded. If the manifest had lost its tags and regained one by then, that pull may hide an earlier one.
fn last_time_without_tag(
    mut tagged: Vec<Range<Timestamp>>,
    pulled: Timestamp,
) -> Option<Timestamp> {
    tagged.retain(|period| period.start <= pulled);
    tagged.sort_unstable_by_key(|period| period.start);

    let mut tagged_until = None;
    let mut regained = None;
    for period in tagged {
        if tagged_until.is_some_and(|until| until < period.start) {
            regained = Some(period.start);
        }
        tagged_until = tagged_until.max(Some(period.end));
    }

    if tagged_until > Some(pulled) {
        regained
    } else {
        Some(pulled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_counts_unless_a_tag_covers_it_and_all_that_it_may_hide() {
        for (periods, expected) in [
            (vec![], Some(10)),
            (vec![(1, 20)], None),
            (vec![(1, 10)], Some(10)),
            (vec![(11, 20)], Some(10)),
            (vec![(5, 20), (1, 5)], None),
            (vec![(1, 20), (2, 3), (5, 6)], None),
            (vec![(1, 3), (5, 20)], Some(5)),
        ] {
            let tagged = periods
                .iter()
                .map(|&(from, until)| Timestamp(from)..Timestamp(until));
            let found = last_time_without_tag(tagged.collect(), Timestamp(10));
            assert_eq!(found, expected.map(Timestamp), "{periods:?}");
        }
    }
}
