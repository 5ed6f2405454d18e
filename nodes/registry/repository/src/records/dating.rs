//! Turns the records of one repository into the roots of its view, without I/O.

mod missing_tags;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Tag};

use super::{HoldRecords, JournalFacts, RecordedEvent};
use crate::dates::{DatedEvent, ImageEvent, KeptUntil};
use crate::digest_ids::DigestIds;
use crate::notes::{ImageNote, NoteKind};
use crate::pull_times::ManifestKey;
use crate::untagged_pulls::{DigestPull, UntaggedPulls};
use crate::view::{DeletedIndex, Hold, RepositoryView, Roots};

/// An entry that is further ahead of the store comes from a wrong clock, and would keep its image for that much longer.
const CLOCK_ERROR: Duration = Duration::from_hours(1);

/// The time of a link may differ by this much from that of its entry.
const TIME_STEP: Duration = Duration::from_secs(2);

impl HoldRecords {
    pub fn add_to(
        &self,
        view: &mut RepositoryView,
        digests: &mut DigestIds,
        mut facts: JournalFacts,
    ) {
        let Some(name) = &view.name.clone() else {
            return;
        };
        let mut notes = self.with_present_ends(std::mem::take(&mut facts.notes));
        self.note_missing(name, view, &facts, &mut notes);

        let links = view.revisions.iter().map(|revision| {
            (
                digests.digest(revision.name),
                revision.modified.map(Timestamp::from),
            )
        });
        let mut dating = Dating {
            records: self,
            name,
            links: links.collect(),
            last_pushes: last_pushes(&facts.events, &notes),
            former_tags: former_tags(&facts.events),
            ended: HashMap::new(),
            roots: &mut view.roots,
            digests,
        };
        dating.find_ended(&notes);

        for note in &notes {
            dating.add_note(note);
        }
        for event in &facts.events {
            dating.add_event(event);
        }
        dating.add_vanished(&facts, &notes);
        if view.is_absent && facts.unexplained.is_empty() {
            dating.add_vanished_uses(&facts);
        }
        if !view.is_mirror {
            dating.add_unrecorded_pushes();
        }
        dating.add_uses(&facts.events, &notes);
        dating.end_pushes_of_removed(&notes);
        dating.drop_doubtful_changes(&facts.events, &notes);

        let pulls = &mut view.roots.untagged_pulls;
        let entries_ahead = self.clock_ahead.saturating_sub(facts.own_clock_ahead);
        pulls.add_history(&facts.tagged, &notes, entries_ahead, digests);
    }
}

fn last_pushes<'a>(
    events: &'a [RecordedEvent],
    notes: &'a [ImageNote],
) -> HashMap<&'a Digest, Timestamp> {
    let recorded = events
        .iter()
        .filter(|recorded| recorded.event == ImageEvent::Pushed);
    let noted = notes.iter().filter(|note| note.kind == NoteKind::Push);

    let mut pushes: Vec<_> = recorded.map(|push| (&push.digest, push.at)).collect();
    pushes.extend(noted.map(|note| (&note.digest, note.noted)));
    pushes.sort_unstable_by_key(|(_, at)| *at);
    pushes.into_iter().collect()
}

fn former_tags(events: &[RecordedEvent]) -> HashMap<&Digest, Vec<&Tag>> {
    let mut tags = HashMap::<_, Vec<_>>::new();
    for recorded in events {
        if recorded.event == ImageEvent::LostTag {
            tags.entry(&recorded.digest)
                .or_default()
                .extend(&recorded.tag);
        }
    }
    tags
}

struct Dating<'a> {
    records: &'a HoldRecords,
    name: &'a Name,
    /// The manifests of the repository, with the times of their links.
    links: HashMap<Digest, Option<Timestamp>>,
    last_pushes: HashMap<&'a Digest, Timestamp>,
    former_tags: HashMap<&'a Digest, Vec<&'a Tag>>,
    /// The manifests that were forgotten or collected, and have not returned since.
    ended: HashMap<&'a Digest, &'a ImageNote>,
    roots: &'a mut Roots,
    digests: &'a mut DigestIds,
}

impl<'a> Dating<'a> {
    /// Each push writes the manifest's link, also that of another program. If the link is gone, or has its time from a copy of the
    /// storage, the journal decides.
    fn is_pushed_since(&self, digest: &Digest, note: &ImageNote) -> bool {
        match self.links.get(digest) {
            Some(None) => true,
            Some(Some(written)) if *written <= note.at => {
                self.is_pushed_in_same_second(digest, note)
            }
            Some(Some(written)) if !self.records.copy.contains(*written) => true,
            _ => self.last_pushes.get(digest) > Some(&note.noted),
        }
    }

    /// A bucket may round the time of a link down, so that a push just after the note seems to lie before it.
    fn is_pushed_in_same_second(&self, digest: &Digest, note: &ImageNote) -> bool {
        let pushed = self.last_pushes.get(digest);
        pushed.is_some_and(|at| note.noted < *at && *at <= note.noted.plus(TIME_STEP))
    }

    fn find_ended(&mut self, notes: &'a [ImageNote]) {
        for note in notes {
            let is_collected =
                note.kind == NoteKind::Collected && !self.links.contains_key(&note.digest);
            if (is_collected || note.kind.ends_undo()) && !self.is_pushed_since(&note.digest, note)
            {
                self.ended.insert(&note.digest, note);
            } else if self
                .ended
                .get(&note.digest)
                .is_some_and(|end| note.kind == NoteKind::Loss && end.at < note.pushed)
            {
                // The entry of this push is lost, or has a wrong time.
                self.ended.remove(&note.digest);
            }
        }
    }

    /// `None` if the period is over.
    fn running(&self, reason: DatedEvent, until: Timestamp) -> Option<KeptUntil> {
        (until > self.records.now.max(reason.at)).then_some(KeptUntil { until, reason })
    }

    fn add_note(&mut self, note: &ImageNote) {
        for digest in note.released() {
            if !self.is_pushed_since(digest, note) {
                self.roots.released.insert(self.digests.id(digest));
            }
        }

        let event = match note.kind {
            _ if note.is_deletion() => ImageEvent::Deleted,
            NoteKind::Loss | NoteKind::MissingTag => ImageEvent::LostTag,
            NoteKind::Push => ImageEvent::Pushed,
            NoteKind::Removal => return self.add_removal(note),
            NoteKind::DeletedIndex
            | NoteKind::Forgotten
            | NoteKind::GivenUp
            | NoteKind::Collected => return,
        };
        self.add_change(
            &note.digest,
            DatedEvent {
                at: note.since,
                event,
            },
            note.until,
        );
    }

    /// Unlike a client's change, a removal keeps no manifest that a client deletes afterwards.
    fn add_removal(&mut self, note: &ImageNote) {
        let event = if note.tag.is_none() && note.since == note.at {
            ImageEvent::Removed
        } else if note.tag.is_none() && self.last_pushes.get(&note.digest) == Some(&note.since) {
            ImageEvent::Pushed
        } else {
            ImageEvent::LostTag
        };
        let reason = DatedEvent {
            at: note.since,
            event,
        };
        if note.tag.is_some() {
            self.set_last_change(&note.digest, note.since);
        }

        if let Some(date) = self.running(reason, note.until) {
            self.roots
                .held
                .push((Hold::Dated(date), self.digests.id(&note.digest)));
            // The parts outlast the deletion of their index.
            for part in note
                .parts
                .iter()
                .filter(|part| !self.ended.contains_key(part))
            {
                self.roots
                    .removed_parts
                    .push((Hold::Dated(date), self.digests.id(part)));
            }
        }
    }

    fn add_event(&mut self, recorded: &RecordedEvent) {
        if recorded.at > self.records.now.plus(CLOCK_ERROR) {
            return self.set_last_change(&recorded.digest, self.records.now);
        }
        let end = |period| {
            self.records
                .undo
                .history
                .end(recorded.at, recorded.at.plus(period))
        };
        let until = recorded.undo.map_or_default(end);
        self.add_change(
            &recorded.digest,
            DatedEvent {
                at: recorded.at,
                event: recorded.event,
            },
            until,
        );
    }

    fn add_change(&mut self, digest: &Digest, reason: DatedEvent, until: Timestamp) {
        if let Some(date) = self.running(reason, until)
            && !self.ended.contains_key(digest)
        {
            let dates = match reason.event {
                ImageEvent::Pushed => &mut self.roots.pushed,
                _ => &mut self.roots.undoable,
            };
            let latest = dates.entry(self.digests.id(digest)).or_insert(date);
            *latest = date.max(*latest);
        }
        self.set_last_change(digest, reason.at);
    }

    /// Skips the images that are gone, which are most of a long history.
    fn set_last_change(&mut self, digest: &Digest, at: Timestamp) {
        if let Some(id) = self.digests.find(digest) {
            let last = self.roots.last_changes.entry(id).or_default();
            *last = at.max(*last);
        }
    }

    /// The entry of a push by digest waits in memory for a while, and other programs write none. So the link's time counts, too.
    fn add_unrecorded_pushes(&mut self) {
        let undo = self.records.undo.history;
        for (digest, written) in &self.links {
            let at = written.unwrap_or(self.records.now);
            let is_copied = self.records.copy.contains(at) && self.last_pushes.contains_key(digest);
            let reason = DatedEvent {
                at,
                event: ImageEvent::Pushed,
            };

            if let Some(date) = self.running(reason, undo.end(at, at))
                && !is_copied
                && !self.ended.contains_key(digest)
            {
                let latest = self
                    .roots
                    .pushed
                    .entry(self.digests.id(digest))
                    .or_insert(date);
                *latest = date.max(*latest);
            }
        }
    }

    /// Once retention has removed an image's last tag, its period decides. It may be shorter than that of the push.
    fn end_pushes_of_removed(&mut self, notes: &[ImageNote]) {
        for note in notes.iter().filter(|note| note.tag.is_some()) {
            for digest in note.released() {
                if !self.is_pushed_since(digest, note) {
                    self.roots.pushed.remove(&self.digests.id(digest));
                }
            }
        }
    }

    /// A rule counts the undo from an image's last change, so that must not be too early. It may be if a later push has no entry, or
    /// if the image was a platform of a deleted index that has no note, as in a journal that release 1.1.0 wrote.
    fn drop_doubtful_changes(&mut self, events: &[RecordedEvent], notes: &[ImageNote]) {
        let indexes = notes
            .iter()
            .filter(|note| note.kind == NoteKind::DeletedIndex);
        let indexes: HashSet<_> = indexes.map(|note| &note.digest).collect();
        let deletions = events.iter().filter(|recorded| {
            recorded.event == ImageEvent::Deleted && !indexes.contains(&recorded.digest)
        });
        let last_deletion = deletions.map(|deletion| deletion.at).max();

        let losses = events
            .iter()
            .filter(|recorded| recorded.event == ImageEvent::LostTag);
        let had_tag: HashSet<_> = losses.map(|loss| &loss.digest).collect();

        for (digest, written) in &self.links {
            let id = self.digests.id(digest);
            let Some(last) = self.roots.last_changes.get(&id).copied() else {
                continue;
            };

            let has_later_push = written
                .is_some_and(|at| at > last.plus(TIME_STEP) && !self.records.copy.contains(at));
            let is_only_pushed =
                self.last_pushes.get(digest) == Some(&last) && !had_tag.contains(digest);
            if has_later_push || (is_only_pushed && last_deletion >= Some(last)) {
                self.roots.last_changes.remove(&id);
            }
        }
    }

    fn add_uses(&mut self, events: &[RecordedEvent], notes: &'a [ImageNote]) {
        let mut deleted_at = self.add_deleted_indexes(notes);
        // A platform that has had a tag of its own was an image, too.
        for lost in events
            .iter()
            .filter(|recorded| recorded.event == ImageEvent::LostTag)
        {
            deleted_at.remove(&lost.digest);
        }

        let mut used = HashMap::new();
        let mut pulls = Vec::new();
        for digest in self.links.keys() {
            if self.former_tags.contains_key(digest) {
                self.roots.formerly_tagged.insert(self.digests.id(digest));
            }

            for KeptUntil { until, reason } in self.uses_of(digest) {
                let manifest = self.digests.id(digest);
                let is_pull = reason.event == ImageEvent::Pulled;
                let is_before_deletion = is_pull && deleted_at.get(digest) >= Some(&reason.at);
                if is_pull {
                    pulls.push(DigestPull {
                        manifest,
                        at: reason.at,
                        is_before_deletion,
                    });
                }

                let Some(hold) = self.running(reason, until).map(Hold::Dated) else {
                    continue;
                };
                if is_before_deletion {
                    self.roots.pulled_before_deletion.push((hold, manifest));
                } else {
                    self.roots.in_use.push((hold, manifest));
                    used.insert(digest, hold);
                }
            }
        }

        if let Some(period) = self.records.pulls.default_period() {
            let now = self.records.now;
            pulls.retain(|pull| pull.at.plus(period) > now);
            self.roots.untagged_pulls = UntaggedPulls::new(pulls, period, now);
        }

        // Any part of a removed image keeps all of it, even a signature that a verifier pulls.
        for note in notes.iter().filter(|note| note.kind == NoteKind::Removal) {
            if let Some(hold) = note.parts.iter().filter_map(|part| used.get(part)).max()
                && !self.ended.contains_key(&note.digest)
            {
                self.roots
                    .removed_parts
                    .push((*hold, self.digests.id(&note.digest)));
            }
        }
    }

    /// Returns for each of their platforms when it lost its last index.
    fn add_deleted_indexes(&mut self, notes: &'a [ImageNote]) -> HashMap<Digest, Timestamp> {
        let mut deleted_at = HashMap::new();
        for note in notes
            .iter()
            .filter(|note| note.kind == NoteKind::DeletedIndex)
        {
            if self.links.contains_key(&note.digest) {
                continue;
            }
            deleted_at.extend(note.parts.iter().map(|part| (part.clone(), note.at)));

            if !self.ended.contains_key(&note.digest) {
                let index = DeletedIndex {
                    id: self.digests.id(&note.digest),
                    parts: note
                        .parts
                        .iter()
                        .map(|part| self.digests.id(part))
                        .collect(),
                };
                self.roots.deleted_indexes.push(index);
            }
            for digest in note.parts.iter().chain([&note.digest]) {
                self.set_last_change(digest, note.at);
            }
        }
        deleted_at
    }

    /// The periods of a manifest's last pull and mark, unless they are void. The earlier end comes first, and may have passed.
    fn uses_of(&self, digest: &Digest) -> Vec<KeptUntil> {
        let pulls = &self.records.pulls;
        let used = pulls.find(ManifestKey::of(self.name, digest));
        let is_void = |date: &KeptUntil| {
            let end = self.ended.get(digest);
            end.is_some_and(|end| end.voids(digest, date.reason))
        };

        let mut dates: Vec<_> = used.dates(pulls.period(), self.records.now).collect();
        dates.retain(|date| !is_void(date));

        // A mark is an operator's word about this very image, so no rule shortens it.
        let former_tags = self.former_tags.get(digest).map_or(&[][..], Vec::as_slice);
        let mut pulls = dates.iter_mut();
        if let Some(pull) = pulls.find(|date| date.reason.event == ImageEvent::Pulled)
            && let Some(period) = self.records.in_use_rules.period(self.name, former_tags)
        {
            pull.until = pull.until.min(pull.reason.at.plus(period));
        }

        dates.sort_unstable();
        dates
    }
}
