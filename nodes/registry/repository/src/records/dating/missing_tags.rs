//! Keeps the content of tags that the journal has and the storage lacks.

use std::collections::{HashMap, HashSet};

use roadstead_machine::Timestamp;
use roadstead_oci::{Digest, Name, Tag};

use super::{CLOCK_ERROR, Dating};
use crate::dates::{DatedEvent, ImageEvent, KeptUntil};
use crate::notes::{ImageNote, NoteKind};
use crate::records::{HoldRecords, JournalFacts, RecordedTag};
use crate::undo_periods::VANISHED_KEPT_FOR;
use crate::view::RepositoryView;

impl HoldRecords {
    /// Leaves in `notes` one for each tag that is missing now. A new loss counts from now, until a collection has stored its note.
    pub(super) fn note_missing(
        &self,
        name: &Name,
        view: &mut RepositoryView,
        facts: &JournalFacts,
        notes: &mut Vec<ImageNote>,
    ) {
        view.roots.has_returned_tags = notes.iter().any(|note| {
            let present = note
                .tag
                .as_ref()
                .and_then(|tag| view.tags.get(tag.as_str()));
            note.kind == NoteKind::MissingTag && present == Some(&note.digest)
        });

        let unexplained = RecordedTag::without_announced(&facts.unexplained, notes);
        let missing: HashSet<_> = unexplained.iter().map(RecordedTag::key).collect();
        notes.retain(|note| {
            note.kind != NoteKind::MissingTag || missing.contains(&(note.tag.clone(), note.pushed))
        });

        let noticed: HashSet<_> = notes
            .iter()
            .filter(|note| note.kind == NoteKind::MissingTag)
            .map(|note| (note.tag.clone(), note.pushed))
            .collect();
        for lost in unexplained {
            if noticed.contains(&lost.key()) {
                continue;
            }

            // A tag that another program has moved counts as overwritten.
            let mut period = self.undo.history.present();
            if !view.tags.contains_key(lost.tag.as_str()) && !facts.may_lack_deletions {
                period = period.max(VANISHED_KEPT_FOR);
            }

            let note = ImageNote {
                tag: Some(lost.tag),
                pushed: lost.at,
                ..ImageNote::new(NoteKind::MissingTag, name, &lost.digest, self.now)
                    .with_undo(period)
            };
            view.roots.missing_tags.push(note.clone());
            notes.push(note);
        }
    }
}

impl RecordedTag {
    /// The `tag` and `pushed` of the note about its loss.
    fn key(&self) -> (Option<Tag>, Timestamp) {
        (Some(self.tag.clone()), self.at)
    }

    /// Leaves out the tags whose loss a note has announced. Their entry is on its way, or was lost in a crash.
    pub fn without_announced(tags: &[Self], notes: &[ImageNote]) -> Vec<Self> {
        let mut announced = HashMap::<_, Timestamp>::new();
        for note in notes
            .iter()
            .filter(|note| matches!(note.kind, NoteKind::Loss | NoteKind::Removal))
        {
            let last = announced
                .entry((note.tag.as_ref(), &note.digest))
                .or_default();
            *last = note.noted.max(*last);
        }

        let others = tags
            .iter()
            .filter(|lost| announced.get(&(Some(&lost.tag), &lost.digest)) < Some(&lost.at));
        others.cloned().collect()
    }
}

impl Dating<'_> {
    /// Keeps the former images of tags that were pushed again after they had vanished, as onto an empty mount point. If an image has
    /// vanished with its tag, so may have signatures and other manifests without a tag: those stay for as long.
    pub(super) fn add_vanished(&mut self, facts: &JournalFacts, notes: &[ImageNote]) {
        let undeleted = self.undeleted(facts);

        let mut losses = Vec::new();
        for note in notes
            .iter()
            .filter(|note| note.kind == NoteKind::MissingTag)
        {
            losses.push((&note.digest, note.since, note.until));
        }
        for lost in &facts.replaced {
            if !facts.may_lack_deletions
                && undeleted.contains(&lost.digest)
                && lost.at <= self.records.now.plus(CLOCK_ERROR)
            {
                losses.push((&lost.digest, lost.at, lost.at.plus(VANISHED_KEPT_FOR)));
            }
        }

        let mut latest = None;
        for (digest, at, until) in losses {
            let event = ImageEvent::LostTag;
            let reason = DatedEvent { at, event };
            self.add_change(digest, reason, until);

            if !self.links.contains_key(digest) && !self.ended.contains_key(digest) {
                latest = latest.max(self.running(reason, until));
            }
        }

        let Some(date) = latest else { return };
        for digest in &undeleted {
            if !self.links.contains_key(digest) {
                self.add_change(digest, date.reason, date.until);
            }
        }
    }

    /// A repository without tags can vanish, too. Its images in use stay until their period ends.
    pub(super) fn add_vanished_uses(&mut self, facts: &JournalFacts) {
        let default_period = self.records.pulls.default_period().unwrap_or_default();
        for digest in self.undeleted(facts) {
            for KeptUntil { until, reason } in self.uses_of(&digest) {
                self.add_change(&digest, reason, until.max(reason.at.plus(default_period)));
            }
        }
    }

    /// The manifests that were pushed, and not deleted since.
    fn undeleted(&self, facts: &JournalFacts) -> HashSet<Digest> {
        let mut undeleted = self.last_pushes.clone();
        for recorded in &facts.events {
            if recorded.event == ImageEvent::Deleted
                && undeleted.get(&recorded.digest) <= Some(&recorded.at)
            {
                undeleted.remove(&recorded.digest);
            }
        }
        undeleted.into_keys().cloned().collect()
    }
}
