//! Groups the entries of a repository into the deletions that users made, without I/O.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::Digest;

use crate::change::Cause;
use crate::entry::JournalEntry;
use crate::history::History;

/// A client of the API sends a request for each tag or manifest. A longer pause than this ends its deletion.
const PAUSE: Duration = Duration::from_secs(10);

/// The tags and manifests that one form, or one series of a client's requests, has removed.
#[derive(Debug, Clone)]
pub struct Deletion {
    /// The [`JournalEntry::deletion_key`] of all its entries. Together with `times`, it identifies the deletion.
    pub key: String,
    pub times: RangeInclusive<Timestamp>,
    /// The oldest first. There is at least one.
    pub entries: Vec<JournalEntry>,
    /// The entries whose tag or manifest has not returned, according to the journal.
    pub outstanding: Vec<JournalEntry>,
}

impl JournalEntry {
    /// The request of a deletion if it is recorded, or else its cause and actor. `None` unless a user has deleted a link.
    pub fn deletion_key(&self) -> Option<String> {
        let is_by_user = matches!(
            self.cause,
            Cause::Deletion | Cause::WebDeletion | Cause::PeerDeletion
        );
        if !is_by_user || self.new.is_some() {
            return None;
        }

        let by_actor = || {
            format!(
                "{}/{}",
                self.cause.label(),
                self.actor().unwrap_or_default()
            )
        };
        Some(self.request.clone().unwrap_or_else(by_actor))
    }
}

impl Deletion {
    fn continues_with(&self, entry: &JournalEntry) -> bool {
        entry.request.is_some() || entry.began <= self.times.end().plus(PAUSE)
    }
}

impl History {
    /// The newest first.
    pub fn deletions(&self) -> Vec<Deletion> {
        let mut deletions = Vec::<Deletion>::new();
        let mut last_of_key = HashMap::<String, usize>::new();

        for (entry, is_outstanding) in self.removals() {
            let Some(key) = entry.deletion_key() else {
                continue;
            };

            let last = last_of_key.get(&key).copied();
            let continued = last.filter(|at| deletions[*at].continues_with(entry));
            let position = continued.unwrap_or(deletions.len());
            if continued.is_none() {
                last_of_key.insert(key.clone(), position);
                deletions.push(Deletion {
                    key,
                    times: entry.at..=entry.at,
                    entries: Vec::new(),
                    outstanding: Vec::new(),
                });
            }

            let deletion = &mut deletions[position];
            deletion.times = *deletion.times.start()..=entry.at;
            deletion.entries.push(entry.clone());
            if is_outstanding {
                deletion.outstanding.push(entry.clone());
            }
        }

        deletions.sort_by_key(|deletion| Reverse(*deletion.times.end()));
        deletions
    }

    /// The entries that removed a link, the oldest first, each with whether that link is still missing.
    fn removals(&self) -> Vec<(&JournalEntry, bool)> {
        let mut last_pushes = HashMap::<&Digest, Timestamp>::new();
        for entry in &self.entries {
            if let Some(digest) = &entry.new {
                let last = last_pushes.entry(digest).or_default();
                *last = entry.at.max(*last);
            }
        }

        let mut removals = Vec::new();
        for (position, entry) in self.entries.iter().enumerate() {
            if entry.new.is_some() {
                continue;
            }

            let next = self.entries.get(position + 1);
            let is_superseded = next.is_some_and(|next| next.reference == entry.reference);

            // A deleted manifest also returns with the push of any tag.
            let manifest = entry.former().filter(|_| entry.tag().is_none());
            let pushed = manifest.and_then(|digest| last_pushes.get(digest));
            let has_returned = pushed.is_some_and(|pushed| *pushed > entry.at);

            removals.push((entry, !is_superseded && !has_returned));
        }
        removals.sort_by_key(|(entry, _)| (entry.at, entry.serial));
        removals
    }
}

#[cfg(test)]
mod tests {
    use roadstead_oci::{Algorithm, Reference};

    use super::*;
    use crate::change::LinkChange;

    fn entry(cause: Cause, tag: &str, second: u64, request: Option<&str>) -> JournalEntry {
        let image = Some(Digest::of(Algorithm::Sha256, b"image"));
        let reference = Reference::Tag(tag.parse().unwrap());
        let change = match cause {
            Cause::Push => LinkChange::new(reference, None, image),
            _ => LinkChange::new(reference, image, None),
        };

        let at = Timestamp(second * 1000);
        JournalEntry {
            request: request.map(str::to_owned),
            ..JournalEntry::new(cause, change, at, at)
        }
    }

    /// The outstanding tags of each deletion.
    fn outstanding(entries: Vec<JournalEntry>) -> Vec<String> {
        let history = History::new(&"app".parse().unwrap(), entries);
        let tags = |deletion: &Deletion| {
            let tags = deletion.outstanding.iter().filter_map(JournalEntry::tag);
            tags.map(ToString::to_string).collect::<String>()
        };
        history.deletions().iter().map(tags).collect()
    }

    #[test]
    fn a_form_is_one_deletion_however_long_it_takes_and_whatever_happens_meanwhile() {
        let entries = vec![
            entry(Cause::WebDeletion, "a", 1, Some("one")),
            entry(Cause::WebDeletion, "b", 2, Some("two")),
            entry(Cause::Push, "x", 3, None),
            entry(Cause::WebDeletion, "c", 100, Some("one")),
        ];
        assert_eq!(outstanding(entries), ["ac", "b"]);
    }

    #[test]
    fn a_pause_ends_the_deletion_of_a_client_and_a_push_settles_its_tag() {
        let entries = vec![
            entry(Cause::Deletion, "a", 1, None),
            entry(Cause::Deletion, "b", 9, None),
            entry(Cause::Deletion, "c", 17, None),
            entry(Cause::Deletion, "d", 40, None),
            entry(Cause::Push, "b", 50, None),
            entry(Cause::Retention, "e", 60, None),
        ];
        assert_eq!(outstanding(entries), ["d", "ac"]);
    }
}
