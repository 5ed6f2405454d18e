//! Computes push times and visible changes from the journal of one repository, and limits its size. Without I/O.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Reference, Tag};
use roadstead_repository::{ImageNote, StoreCopy};

use crate::change::{Cause, LinkChange};
use crate::entry::JournalEntry;

/// A superseded entry stays this long, if it is within the next two limits, for its tag and for its repository.
pub(crate) const KEPT_FOR: Duration = Duration::from_hours(90 * 24);
const STATES_OF_TAG: usize = 100;
pub(crate) const STATES_OF_REPOSITORY: usize = 100_000;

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

/// Sorts entries and removes duplicates. An entry is in two files while it is compacted. And a paused node may report a change that
/// the leader has completed meanwhile; the earlier time is the better one.
pub(crate) fn sort(entries: &mut Vec<JournalEntry>) {
    fn order(entry: &JournalEntry) -> impl Ord {
        (key(&entry.reference), entry.at, entry.serial, &entry.new)
    }

    fn change(entry: &JournalEntry) -> impl Ord {
        (
            key(&entry.reference),
            entry.began,
            entry.serial,
            &entry.new,
            &entry.user,
        )
    }

    entries.sort_by(|one, other| (change(one), one.at).cmp(&(change(other), other.at)));
    entries.dedup_by(|later, earlier| change(later) == change(earlier));
    entries.sort_by(|one, other| order(one).cmp(&order(other)));
}

fn has_same_reference(one: &JournalEntry, other: &JournalEntry) -> bool {
    one.reference == other.reference
}

/// Corrects the order of one tag's entries after a clock was wrong. Where an entry does not continue from the one before it,
/// and a later run of entries fits exactly into that gap but not into its own place, the run moves there.
fn follow_digests(entries: &mut [JournalEntry]) {
    let first_recent = entries.len().saturating_sub(STATES_OF_TAG);
    for gap in first_recent..entries.len() {
        if !is_gap(entries, gap) {
            continue;
        }

        let gap_time = entries[gap].began;
        let begins_run = |at: &usize| {
            entries[*at].old.as_ref() == image_before(entries, gap)
                && !follows_previous(entries, *at)
        };
        let Some(first) = (gap + 1..entries.len()).find(begins_run) else {
            continue;
        };
        let mut run =
            (first..entries.len()).take_while(|at| *at == first || follows_previous(entries, *at));
        let Some(last) = run.find(|at| entries[*at].new == entries[gap].old) else {
            continue;
        };

        // The run's own times are wrong, and later steps search and sort by time.
        for entry in &mut entries[first..=last] {
            entry.began = gap_time;
            entry.at = gap_time;
        }
        let run_length = last + 1 - first;
        entries[gap..=last].rotate_right(run_length);
    }
}

/// Whether changes are missing before this position. Times do not tell the order of changes that overlap: these may have seen
/// the same digest or each other's, and the tag may keep the image of any of them.
fn is_gap(entries: &[JournalEntry], at: usize) -> bool {
    let (before, entry, after) = (&entries[..at], &entries[at], &entries[at + 1..]);
    let overlaps = before
        .last()
        .is_some_and(|previous| previous.at > entry.began)
        || after.iter().any(|later| later.began < entry.at);

    !follows_previous(entries, at)
        && !overlaps
        && !latest(before).any(|previous| previous.new == entry.old)
}

/// The image that the entry before this position has given the tag.
fn image_before(entries: &[JournalEntry], at: usize) -> Option<&Digest> {
    let previous = entries[..at].last()?;
    previous.new.as_ref()
}

/// Whether the entry at this position has replaced the image that the previous entry left.
fn follows_previous(entries: &[JournalEntry], at: usize) -> bool {
    entries[at].old.as_ref() == image_before(entries, at)
}

/// The last change of a tag, and those that overlapped it: the store has kept any one of them.
pub(crate) fn latest(entries: &[JournalEntry]) -> impl Iterator<Item = &JournalEntry> {
    let last = entries.last();
    let newest_first = entries.iter().rev();
    newest_first
        .take_while(move |entry| last.is_some_and(|last| entry.at > last.began || *entry == last))
}

/// Splits sorted entries into those that may explain a present tag, and all others.
pub(crate) fn split_present(entries: &[JournalEntry]) -> (Vec<&JournalEntry>, Vec<&JournalEntry>) {
    let mut present = Vec::new();
    let mut past = Vec::new();
    for changes in entries.chunk_by(has_same_reference) {
        let is_tagged = latest(changes).any(|entry| entry.tag().is_some() && entry.new.is_some());
        let present_count = if is_tagged {
            latest(changes).count()
        } else {
            0
        };

        let (earlier, last) = changes.split_at(changes.len() - present_count);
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
    let (before, later) = entries.split_at(entries.partition_point(|entry| entry.at <= from));

    // Before a tag's first entry, only the images that later changes replaced tell what the link was.
    if before.is_empty() && later.iter().any(|entry| entry.old.as_ref() == link) {
        return true;
    }

    let meanwhile = later
        .iter()
        .filter(|entry| entry.began <= to && !entry.is_repetition());
    latest(before)
        .chain(meanwhile)
        .any(|entry| entry.new.as_ref() == link)
}

impl History {
    pub(crate) fn new(name: &Name, mut entries: Vec<JournalEntry>) -> Self {
        sort(&mut entries);
        for changes in entries.chunk_by_mut(has_same_reference) {
            if changes[0].tag().is_some() {
                follow_digests(changes);
            }
        }

        Self {
            name: name.clone(),
            entries,
            copy: StoreCopy::default(),
        }
    }

    /// The entries of a tag or digest, the oldest first.
    pub fn of(&self, reference: &Reference) -> &[JournalEntry] {
        let wanted = key(reference);
        let start = self
            .entries
            .partition_point(|entry| key(&entry.reference) < wanted);

        let rest = &self.entries[start..];
        let count = rest.partition_point(|entry| entry.reference == *reference);
        &rest[..count]
    }

    /// The undo periods that the entries begin.
    pub(crate) fn undo_notes(&self) -> impl Iterator<Item = ImageNote> {
        self.entries
            .iter()
            .filter_map(|entry| entry.undo_note(&self.name))
    }

    fn of_tag(&self, tag: &Tag) -> &[JournalEntry] {
        self.of(&Reference::Tag(tag.clone()))
    }

    /// When this image was last pushed under this tag.
    pub fn last_push(&self, tag: &Tag, digest: &Digest) -> Option<Timestamp> {
        let mut entries = self.of_tag(tag).iter();
        let entry = entries.rfind(|entry| entry.new.as_ref() == Some(digest))?;
        Some(entry.pushed.unwrap_or(entry.at))
    }

    fn present(&self, tag: &Tag, digest: &Digest) -> Option<&JournalEntry> {
        latest(self.of_tag(tag)).find(|entry| entry.new.as_ref() == Some(digest))
    }

    /// The actor whose push gave the tag its present image.
    pub fn pushed_by(&self, tag: &Tag, digest: &Digest) -> Option<String> {
        self.present(tag, digest)?;

        let mut pushes = self
            .of_tag(tag)
            .iter()
            .filter(|entry| !entry.is_repetition() && !entry.cause.is_restoration());
        let push = pushes.rfind(|entry| entry.new.as_ref() == Some(digest))?;
        push.actor()
    }

    /// The entry that explains a link with this digest and file time. `None` if the time fits neither the entry nor a
    /// copy of the storage: another program may have pushed the same image again.
    pub fn entry_of(&self, tag: &Tag, digest: &Digest, file: SystemTime) -> Option<&JournalEntry> {
        let entry = self.present(tag, digest)?;
        let file_time = Timestamp::from(file);

        // Only an entry with an original push time allows for clock skew: for other pushes, the file time is right anyway.
        let skew = if entry.pushed.is_some() {
            CLOCK_ERROR
        } else {
            Duration::ZERO
        };
        let written = entry.began.minus(TIME_STEP + skew)..=entry.at.plus(skew);

        let fits = written.contains(&file_time) || self.copy.contains(file_time);
        fits.then_some(entry)
    }

    /// If no entry explains the link, whose reading began at `read`, returns an entry for a change by another program.
    pub fn unexplained(
        &self,
        tag: &Tag,
        link: Option<Digest>,
        read: Timestamp,
    ) -> Option<JournalEntry> {
        let entries = self.of_tag(tag);
        let is_unknown_tag = entries.is_empty() && link.is_none();
        if is_unknown_tag || explains(entries, link.as_ref(), read, NEVER) {
            return None;
        }

        let reference = Reference::Tag(tag.clone());
        Some(outside(reference, entries.last(), link, read))
    }

    /// The rows that the history shows for a tag whose link has just been read, the newest first.
    pub fn changes_of(&self, tag: &Tag, link: Option<&Digest>) -> Vec<JournalEntry> {
        let mut recorded = self.changes();
        recorded.retain(|change| change.tag() == Some(tag));

        let unrecorded = self.unexplained(tag, link.cloned(), crate::now());
        unrecorded.into_iter().chain(recorded).collect()
    }

    /// The changes that operators see, the newest first, with those that other programs have made between two entries.
    pub fn changes(&self) -> Vec<JournalEntry> {
        let mut changes = Vec::new();
        for entries in self.entries.chunk_by(has_same_reference) {
            let mut previous: Option<&JournalEntry> = None;
            for entry in entries {
                let is_explained = match previous {
                    // A repetition is not shown, so as a first entry it would leave the tag's image without a row.
                    None => !entry.is_repetition(),
                    Some(previous) => {
                        previous.new == entry.old
                            || explains(entries, entry.old.as_ref(), entry.began, entry.at)
                    }
                };
                if !is_explained && entry.tag().is_some() {
                    let tag = entry.reference.clone();
                    let found = entry.old.clone();
                    changes.push(outside(tag, previous, found, entry.began));
                }

                changes.push(entry.clone());
                previous = Some(entry);
            }
        }
        changes.retain(|change| !change.is_repetition() && !change.is_untagged_push());

        // The sort is stable, so without the reversal a tag's changes of the same time would have the oldest first.
        changes.reverse();
        changes.sort_by_key(|change| (Reverse(change.at), change.tag().is_some()));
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
    let old = last.and_then(|entry| entry.new.clone());
    let change = LinkChange::new(tag, old, new);

    let at = last.map_or(at, |entry| entry.at.max(at));
    JournalEntry::new(Cause::Outside, change, at, at)
}

/// Drops the entries beyond the limits of the history. `entries` are all those of a repository, sorted.
pub(crate) fn prune(entries: &mut Vec<JournalEntry>, now: Timestamp, undo: Duration) {
    // A process without the setting keeps what another one has promised.
    let undo = entries
        .iter()
        .map(JournalEntry::undo_period)
        .fold(undo, Duration::max);
    let undo_since = now.minus(undo);

    // `ends` gets the time at which each entry was superseded, the last entry first. `None` drops the entry.
    let mut ends = Vec::new();
    for changes in entries.chunk_by(has_same_reference).rev() {
        add_end_times(changes, undo_since, &mut ends);
    }

    let mut past_ends: Vec<Timestamp> = ends
        .iter()
        .flatten()
        .copied()
        .filter(|end| *end != NEVER)
        .collect();
    past_ends.sort_unstable_by_key(|end| Reverse(*end));
    let limit_by_count = past_ends
        .get(STATES_OF_REPOSITORY)
        .copied()
        .unwrap_or(Timestamp(0));
    let limit_by_age = now.minus(KEPT_FOR);

    // Neither limit drops an entry that an undo may still need.
    let oldest_kept = limit_by_count.max(limit_by_age).min(undo_since);
    entries.retain(|_entry| ends.pop().flatten().is_some_and(|end| end >= oldest_kept));
}

/// Appends the time at which each entry of one tag or manifest was superseded, the last entry first. An entry gets `None` if a
/// later push has renewed it, or if it is beyond [`STATES_OF_TAG`] and no undo needs it.
fn add_end_times(
    changes: &[JournalEntry],
    undo_since: Timestamp,
    ends: &mut Vec<Option<Timestamp>>,
) {
    let overlapping = latest(changes).count();
    let mut later_states = 0;
    let mut superseded_at = NEVER;
    let mut later: Option<&JournalEntry> = None;

    for (position, entry) in changes.iter().rev().enumerate() {
        let is_tagged = entry.tag().is_some() && entry.new.is_some();
        let end = if is_tagged { superseded_at } else { entry.at };

        let is_renewed = (entry.is_repetition() || entry.is_untagged_push())
            && later.is_some_and(|later| later.new == entry.new);
        let is_kept = !is_renewed && (later_states < STATES_OF_TAG || end > undo_since);
        ends.push(is_kept.then_some(end));

        if !entry.is_repetition() && !is_renewed {
            later_states += 1;
        }

        // Pushes that overlap the last change do not supersede each other: the store may have kept any of them.
        let overlaps_earlier = is_tagged && position + 1 < overlapping;
        if !entry.is_repetition() && !overlaps_earlier {
            superseded_at = entry.at;
        }
        later = Some(entry);
    }
}
