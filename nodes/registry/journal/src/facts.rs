//! Reads from a repository's entries when each image was pushed, lost a tag or was deleted. Without I/O.

use std::collections::BTreeMap;

use roadstead_oci::{Digest, Tag};
use roadstead_repository::{
    ImageEvent, ImageNote, JournalFacts, RecordedEvent, RecordedTag, RepositoryView, TaggedPeriod,
};

use crate::change::Cause;
use crate::entry::JournalEntry;
use crate::history::{History, latest};

impl History {
    /// Read the view's tags before the journal: a change in between then has its entry or its intent.
    pub fn facts(&self, view: &RepositoryView, mut notes: Vec<ImageNote>) -> JournalFacts {
        notes.extend(self.undo_notes());
        let mut facts = JournalFacts {
            notes,
            ..JournalFacts::default()
        };
        // A mirror can fetch its images again.
        if view.is_mirror {
            return facts;
        }

        for entries in self
            .entries
            .chunk_by(|one, next| one.reference == next.reference)
        {
            for entry in entries {
                facts.events.extend(
                    entry
                        .new
                        .iter()
                        .map(|digest| entry.event(ImageEvent::Pushed, digest)),
                );
            }
            if let Some(tag) = entries[0].tag() {
                add_losses(&mut facts, tag, entries, &view.tags);
                add_tagged_periods(&mut facts, entries);
            } else {
                let deletions = entries
                    .iter()
                    .filter_map(|entry| Some(entry.event(ImageEvent::Deleted, entry.former()?)));
                facts.events.extend(deletions);
            }
        }

        self.add_present_tags(&mut facts, view);
        facts
    }

    /// A tag without an entry, as after a migration, has had its image from the beginning.
    fn add_present_tags(&self, facts: &mut JournalFacts, view: &RepositoryView) {
        let last_entries: BTreeMap<_, _> = self
            .entries
            .iter()
            .filter_map(|entry| Some((entry.tag()?.as_str(), entry)))
            .collect();

        for (tag, digest) in view.tags.iter() {
            facts.tagged.push(TaggedPeriod {
                digest: digest.clone(),
                from: last_entries.get(tag.as_str()).map(|entry| entry.began),
                until: None,
            });
        }
    }

    /// The tags that should exist.
    pub(crate) fn recorded_tags(&self) -> Vec<RecordedTag> {
        let references = self
            .entries
            .chunk_by(|one, next| one.reference == next.reference);
        let present = references.filter(|entries| latest(entries).all(|entry| entry.new.is_some()));
        present
            .filter_map(|entries| entries.last()?.recorded_tag())
            .collect()
    }
}

fn add_losses(
    facts: &mut JournalFacts,
    tag: &Tag,
    entries: &[JournalEntry],
    links: &BTreeMap<String, Digest>,
) {
    // An entry may not have seen the image of the one before it: after simultaneous pushes, or a change by another program.
    let mut before = None::<&Digest>;
    for entry in entries {
        let unseen = before.filter(|digest| entry.old.as_ref() != Some(digest));
        let lost = entry
            .old
            .iter()
            .chain(unseen)
            .filter(|digest| entry.new.as_ref() != Some(digest));
        facts
            .events
            .extend(lost.map(|digest| entry.event(ImageEvent::LostTag, digest)));
        before = entry.new.as_ref();
    }

    for (earlier, later) in entries.iter().zip(&entries[1..]) {
        if later.old.is_none() && later.new != earlier.new && earlier.at < later.began {
            let replaced = earlier.recorded_tag().map(|lost| RecordedTag {
                at: later.at,
                ..lost
            });
            facts.replaced.extend(replaced);
        }
    }

    let link = links.get(tag.as_str());
    if !latest(entries).any(|entry| entry.new.as_ref() == link) {
        facts
            .unexplained
            .extend(latest(entries).filter_map(JournalEntry::recorded_tag));
    }
}

/// Adds the periods that an entry has ended. An image that lost the tag without an entry gets none, since that time is unknown.
fn add_tagged_periods(facts: &mut JournalFacts, entries: &[JournalEntry]) {
    let mut before = None::<&JournalEntry>;
    for entry in entries {
        // A deletion, or a simultaneous push, may not have seen the image that it replaced.
        let is_blind_deletion = entry.old.is_none() && entry.new.is_none();
        let unseen = before
            .filter(|before| is_blind_deletion || entry.began <= before.at)
            .and_then(|before| before.new.as_ref());

        for digest in entry.old.iter().chain(unseen) {
            facts.tagged.push(TaggedPeriod {
                digest: digest.clone(),
                from: before.map(|before| before.began),
                until: Some(entry.at),
            });
        }
        before = Some(entry);
    }
}

impl JournalEntry {
    fn event(&self, event: ImageEvent, digest: &Digest) -> RecordedEvent {
        RecordedEvent {
            digest: digest.clone(),
            event,
            tag: self.tag().cloned(),
            at: self.at,
            undo: (self.cause != Cause::Retention).then(|| self.undo_period()),
        }
    }

    fn recorded_tag(&self) -> Option<RecordedTag> {
        Some(RecordedTag {
            digest: self.new.clone()?,
            tag: self.tag()?.clone(),
            at: self.at,
        })
    }
}
