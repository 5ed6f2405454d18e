//! Decides whether an interrupted change has happened. Without I/O.

use std::time::Duration;

use roadstead_machine::Timestamp;
use roadstead_oci::Digest;

use crate::change::{ChangeContext, LinkChange};
use crate::entry::JournalEntry;
use crate::history::{History, latest};

/// The resolution of times.
const STEP: Duration = Duration::from_millis(1);

/// A node uses its own clock while that is this close to the cluster's.
const CLOCKS_DIFFER: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The history has the change already.
    Reported,
    /// It belongs at this time among the entries. If its write came after other changes, `old` is the image of the last one.
    Happened { at: Timestamp, old: Option<Digest> },
    /// Nothing shows it, although its write may still arrive.
    Unseen,
    /// The entry of a later change will tell.
    Awaited,
}

impl History {
    /// A change has happened if its link was seen in the new state, and no other change explains that.
    ///
    /// `link` is the digest in the link, whose reading began at `read`. `rivals` are the unfinished changes of that link which began
    /// later. Read the link first, then the rivals, and then the history: the writer of the link is then in one of the two.
    pub fn judge(
        &self,
        context: &ChangeContext,
        change: &LinkChange,
        link: Option<&Digest>,
        read: Timestamp,
        rivals: &[&LinkChange],
    ) -> Verdict {
        if self.has_entry(context, change) {
            return Verdict::Reported;
        }
        // A push of the same image leaves no trace, and changes nothing that a client sees.
        if change.tag().is_some() && change.old == change.new {
            return Verdict::Unseen;
        }

        let entries = self.of(&change.reference);
        let since = &entries[entries.partition_point(|entry| entry.at < context.began)..];
        let explains = |entry: &JournalEntry| entry.new == change.new && !entry.is_repetition();

        let happened = |before: &[JournalEntry], at: Timestamp| {
            let last = before.last().filter(|last| last.tag().is_some());
            Verdict::Happened {
                at: before.last().map_or(at, |last| at.max(last.at.plus(STEP))),
                old: last.map_or(&change.old, |last| &last.new).clone(),
            }
        };

        // Each later change of a tag has read the link.
        for (index, entry) in since.iter().enumerate() {
            if entry.tag().is_some() && entry.old == change.new {
                return happened(&since[..index], entry.began.minus(STEP).max(context.began));
            }
            if explains(entry) {
                break;
            }
        }

        // The link may have changed again since it was read.
        let earliest_read = read.minus(CLOCKS_DIFFER);
        let (before, meanwhile) =
            since.split_at(since.partition_point(|entry| entry.at < earliest_read));
        let mut writers = latest(before).chain(meanwhile);

        if link != change.new.as_ref() || writers.any(|entry| entry.new == change.new) {
            return if rivals.is_empty() {
                Verdict::Unseen
            } else {
                Verdict::Awaited
            };
        }

        let is_same = |rival: &&LinkChange| {
            rival.new == change.new && (rival.tag().is_none() || rival.old != rival.new)
        };
        if rivals.iter().any(is_same) {
            return Verdict::Awaited;
        }
        happened(since, context.began)
    }

    /// Whether this change of a record has its entry.
    pub fn has_entry(&self, context: &ChangeContext, change: &LinkChange) -> bool {
        let entries = self.of(&change.reference);
        entries.iter().any(|entry| entry.is_of(context))
    }
}
