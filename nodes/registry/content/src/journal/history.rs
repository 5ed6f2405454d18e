//! Computes push times and visible changes from the journal of one repository, and limits its size. Without I/O.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::StoreCopy;

use super::entry::JournalEntry;
use crate::changes::{Cause, LinkChange, Origin};

/// A superseded entry stays this long, if it is within the next two limits, for its tag and for its repository.
pub(super) const KEPT_FOR: Duration = Duration::from_hours(90 * 24);
const STATES_OF_TAG: usize = 100;
pub(super) const STATES_OF_REPOSITORY: usize = 100_000;

/// Some stores and archives keep the time of a file in whole seconds, of a coarse clock.
const TIME_STEP: Duration = Duration::from_millis(1020);

/// The largest assumed difference between the clocks of a node and of the store.
const CLOCK_ERROR: Duration = Duration::from_mins(1);

/// The end time of an entry that no later one has superseded.
const NEVER: Timestamp = Timestamp(u64::MAX);

#[derive(Debug)]
pub struct History {
    pub name: Name,
    /// Sorted by reference, and then the oldest first.
    pub entries: Vec<JournalEntry>,
    /// The range of file times that stem from a copy of the store, not from changes of tags.
    pub copy: StoreCopy,
}

fn key(reference: &Reference) -> &str {
    match reference {
        Reference::Tag(tag) => tag.as_str(),
        Reference::Digest(digest) => digest.as_str(),
    }
}

/// Sorts entries and removes duplicates: an entry is in two files while it is compacted.
pub(super) fn sort(entries: &mut Vec<JournalEntry>) {
    fn order(it: &JournalEntry) -> impl Ord {
        (key(&it.reference), it.at, it.serial, &it.new)
    }
    entries.sort_by(|one, other| order(one).cmp(&order(other)));
    entries.dedup();
}

/// Corrects the order of one tag's entries after a clock was wrong. Where an entry does not continue from the one before it,
/// and a later run of entries fits exactly into that gap but not into its own place, the run moves there.
fn follow_digests(entries: &mut [JournalEntry]) {
    let follows = |entries: &[JournalEntry], at: usize| {
        entries[at].old == at.checked_sub(1).and_then(|it| entries[it].new.clone())
    };
    let recent = entries.len().saturating_sub(STATES_OF_TAG);
    for gap in recent..entries.len() {
        let before = gap.checked_sub(1).map(|it| &entries[it]);
        let (from, to) = (before.and_then(|it| it.new.as_ref()), &entries[gap]);
        // Pushes at the same time may have seen the same digest.
        if follows(entries, gap) || before.is_some_and(|it| it.at > to.began) {
            continue;
        }
        let begins = |at: &usize| entries[*at].old.as_ref() == from && !follows(entries, *at);
        let Some(first) = (gap + 1..entries.len()).find(begins) else {
            continue;
        };
        let mut run = (first..entries.len()).take_while(|at| *at == first || follows(entries, *at));
        let Some(last) = run.find(|at| entries[*at].new == to.old) else {
            continue;
        };
        let time = to.began;
        for entry in &mut entries[first..=last] {
            (entry.began, entry.at) = (time, time);
        }
        entries[gap..=last].rotate_right(last + 1 - first);
    }
}

/// The last change of a tag, and those that overlapped it: the store has kept any one of them.
pub(super) fn latest(entries: &[JournalEntry]) -> impl Iterator<Item = &JournalEntry> {
    let (last, all) = (entries.last(), entries.iter().rev());
    all.take_while(move |it| last.is_some_and(|last| it.at > last.began || *it == last))
}

/// Splits sorted entries into those that may explain a present tag, and all others.
pub(super) fn split_present(entries: &[JournalEntry]) -> (Vec<&JournalEntry>, Vec<&JournalEntry>) {
    let mut present = Vec::new();
    let mut past = Vec::new();
    for changes in entries.chunk_by(|one, next| one.reference == next.reference) {
        let is_tagged = latest(changes).any(|entry| entry.tag().is_some() && entry.new.is_some());
        let (earlier, last) = changes.split_at(
            changes.len()
                - if is_tagged {
                    latest(changes).count()
                } else {
                    0
                },
        );
        past.extend(earlier);
        present.extend(last);
    }
    (present, past)
}

/// Whether the changes of a tag explain a link that was read in this period.
fn explains(
    entries: &[JournalEntry],
    link: Option<&Digest>,
    from: Timestamp,
    to: Timestamp,
) -> bool {
    let (before, later) = entries.split_at(entries.partition_point(|it| it.at <= from));
    let meanwhile = later
        .iter()
        .filter(|it| it.began <= to && !it.is_repetition());
    let is_initial = before.is_empty() && later.iter().any(|it| it.old.as_ref() == link);
    is_initial
        || latest(before)
            .chain(meanwhile)
            .any(|it| it.new.as_ref() == link)
}

impl History {
    pub(super) fn new(name: &Name, mut entries: Vec<JournalEntry>) -> Self {
        sort(&mut entries);
        let references = entries.chunk_by_mut(|one, next| one.reference == next.reference);
        references
            .filter(|it| it[0].tag().is_some())
            .for_each(follow_digests);
        Self {
            name: name.clone(),
            entries,
            copy: StoreCopy::default(),
        }
    }

    /// The entries of a tag or digest, the oldest first.
    pub fn of(&self, reference: &Reference) -> &[JournalEntry] {
        let (all, wanted) = (&self.entries, key(reference));
        let rest = &all[all.partition_point(|it| key(&it.reference) < wanted)..];
        &rest[..rest.partition_point(|it| it.reference == *reference)]
    }

    fn of_tag(&self, tag: &Tag) -> &[JournalEntry] {
        self.of(&Reference::Tag(tag.clone()))
    }

    /// When this image was last pushed under this tag.
    pub fn last_push(&self, tag: &Tag, digest: &Digest) -> Option<Timestamp> {
        let mut entries = self.of_tag(tag).iter();
        let entry = entries.rfind(|it| it.new.as_ref() == Some(digest))?;
        Some(entry.pushed.unwrap_or(entry.at))
    }

    fn present(&self, tag: &Tag, digest: &Digest) -> Option<&JournalEntry> {
        latest(self.of_tag(tag)).find(|it| it.new.as_ref() == Some(digest))
    }

    /// The actor whose push gave the tag its present image.
    pub fn pushed_by(&self, tag: &Tag, digest: &Digest) -> Option<String> {
        self.present(tag, digest)?;
        let entries = self.of_tag(tag).iter().filter(|it| !it.is_repetition());
        let mut pushes = entries.filter(|it| !it.cause.is_restoration());
        pushes.rfind(|it| it.new.as_ref() == Some(digest))?.actor()
    }

    /// The entry that explains a link with this digest and file time. `None` if the time fits neither the entry nor a
    /// copy of the storage: another program may have pushed the same image again.
    pub fn entry_of(&self, tag: &Tag, digest: &Digest, file: SystemTime) -> Option<&JournalEntry> {
        let (entry, file) = (self.present(tag, digest)?, Timestamp::from(file));
        // Only an entry with an original push time allows for clock skew: for other pushes, the file time is right anyway.
        let error = entry.pushed.map_or(Duration::ZERO, |_| CLOCK_ERROR);
        let written = entry.began.minus(TIME_STEP + error)..=entry.at.plus(error);
        (written.contains(&file) || self.copy.contains(file)).then_some(entry)
    }

    /// If no entry explains the link, whose reading began at `read`, returns an entry for a change by another program.
    pub(super) fn unexplained(
        &self,
        tag: &Tag,
        link: Option<Digest>,
        read: Timestamp,
    ) -> Option<JournalEntry> {
        let entries = self.of_tag(tag);
        let is_explained =
            explains(entries, link.as_ref(), read, NEVER) || (entries.is_empty() && link.is_none());
        (!is_explained).then(|| outside(Reference::Tag(tag.clone()), entries.last(), link, read))
    }

    /// The changes that operators see, the newest first, with those that other programs have made between two entries.
    pub(super) fn changes(&self) -> Vec<JournalEntry> {
        let mut changes = Vec::new();
        for entries in self.entries.chunk_by(|a, b| a.reference == b.reference) {
            let mut last = None::<&JournalEntry>;
            for entry in entries {
                let follows = last.map_or_else(
                    || !entry.is_repetition(),
                    |it| {
                        it.new == entry.old
                            || explains(entries, entry.old.as_ref(), entry.began, entry.at)
                    },
                );
                if !follows && entry.tag().is_some() {
                    let (tag, found) = (entry.reference.clone(), entry.old.clone());
                    changes.push(outside(tag, last, found, entry.began));
                }
                changes.push(entry.clone());
                last = Some(entry);
            }
        }
        changes.retain(|it| !it.is_repetition() && !it.is_untagged_push());
        changes.reverse();
        changes.sort_by_key(|it| (Reverse(it.at), it.tag().is_some()));
        changes
    }
}

/// The change of another program. Its time only gives it a place in the list.
fn outside(
    tag: Reference,
    last: Option<&JournalEntry>,
    new: Option<Digest>,
    at: Timestamp,
) -> JournalEntry {
    let change = LinkChange::new(tag, last.and_then(|it| it.new.clone()), new);
    let at = last.map_or(at, |it| it.at.max(at));
    JournalEntry::new(&Origin::of(Cause::Outside), change, at, at)
}

/// Drops the entries beyond the limits of the history. `entries` are all those of a repository, sorted.
pub(super) fn prune(entries: &mut Vec<JournalEntry>, now: Timestamp, undo: Duration) {
    // A process without the setting keeps what another one has promised.
    let undo = entries
        .iter()
        .map(JournalEntry::undo_period)
        .fold(undo, Duration::max);

    // `ends` gets the time at which each entry was superseded, the last entry first. `None` drops the entry.
    let (mut ends, guaranteed) = (Vec::new(), now.minus(undo));
    for all in entries
        .chunk_by(|one, next| one.reference == next.reference)
        .rev()
    {
        let (present, mut states) = (latest(all).count(), 0);
        let (mut ended, mut later) = (NEVER, None::<&JournalEntry>);
        for (number, entry) in all.iter().rev().enumerate() {
            let is_tagged = entry.tag().is_some() && entry.new.is_some();
            let is_renewed = (entry.is_repetition() || entry.is_untagged_push())
                && later.is_some_and(|it| it.new == entry.new);
            let end = if is_tagged { ended } else { entry.at };
            ends.push((!is_renewed && (states < STATES_OF_TAG || end > guaranteed)).then_some(end));
            states += usize::from(!entry.is_repetition() && !is_renewed);
            if !entry.is_repetition() && (!is_tagged || number + 1 >= present) {
                ended = entry.at;
            }
            later = Some(entry);
        }
    }
    let mut past: Vec<_> = ends.iter().flatten().filter(|it| **it != NEVER).collect();
    past.sort_unstable_by_key(|it| Reverse(**it));
    let excess = past
        .get(STATES_OF_REPOSITORY)
        .map_or(Timestamp(0), |it| **it);
    let oldest = excess.max(now.minus(KEPT_FOR)).min(guaranteed);
    entries.retain(|_| ends.pop().flatten() >= Some(oldest));
}
