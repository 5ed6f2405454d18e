//! Which changes must have an entry in the history, and which an event.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Attempt, Change, Model, Outcome, Span};
use crate::image::{ImageId, Tag};
use crate::world::clock::Time;

/// A node copies its waiting events to the storage within three seconds.
pub(crate) const EVENTS_COPIED_WITHIN: Duration = Duration::from_secs(5);

const MOMENT: Duration = Duration::from_millis(1);

impl Model {
    /// The tags that were certainly changed during a time without faults, each with its new image and the time of its request.
    pub(crate) fn changes_with_entry(&self, quiet: Span) -> Vec<(Tag, Option<ImageId>, Time)> {
        let numbered = self.attempts.all().iter().enumerate();
        let changes = numbered.filter_map(|(number, attempt)| {
            let tag = attempt.tag()?;
            let is_certain = attempt.outcome == Outcome::Acknowledged
                && attempt.span.began >= quiet.began
                && !self.attempts.is_contended(number, attempt.span)
                && !self.may_change_nothing(attempt);
            is_certain.then(|| (tag.clone(), attempt.pushed(), attempt.span.began))
        });
        changes.collect()
    }

    pub(crate) fn changes_with_event(&self) -> impl Iterator<Item = &Attempt> {
        let attempts = self.attempts.all().iter().enumerate();
        let promised = attempts.filter(|(number, attempt)| {
            let is_contended = || self.attempts.is_contended(*number, attempt.span);
            let sends_event = match attempt.change {
                Change::Push { .. } if !self.restorations.contains(number) => true,
                // A restoration of the present image sends nothing.
                Change::Push { .. } => !self.may_change_nothing(attempt) && !is_contended(),
                // A gateway confirms a repeated deletion that finds nothing, whether or not its first attempt has deleted it.
                Change::DeleteTag(_) if self.may_be_repeated(attempt.span) => {
                    !self.was_full && !self.may_change_nothing(attempt) && !is_contended()
                }
                Change::DeleteTag(_) | Change::DeleteImage(_) => {
                    !self.may_be_repeated(attempt.span)
                }
            };
            attempt.outcome == Outcome::Acknowledged
                && sends_event
                && !self.may_lose_queue(attempt.span)
        });
        promised.map(|(_, attempt)| attempt)
    }

    /// Whether the tag may have had this attempt's result before.
    fn may_change_nothing(&self, attempt: &Attempt) -> bool {
        let before = Span::at(attempt.span.began.saturating_sub(MOMENT));
        let answers: BTreeSet<_> = attempt
            .tag()
            .map_or_default(|tag| self.answers_for(tag, before));
        answers.contains(&attempt.pushed())
    }

    /// Whether a gateway or a relay may have sent a request twice.
    fn may_be_repeated(&self, request: Span) -> bool {
        !self.settings.set_up.is_single()
            && (self.faults.overlap(request) || self.restarts.overlap(request))
    }

    /// Whether a node has lost its disk before it could copy the event of this change to the storage.
    fn may_lose_queue(&self, change: Span) -> bool {
        let mut later_losses = self
            .lost_queues
            .iter()
            .filter(|lost| **lost >= change.began);
        later_losses.any(|lost| {
            let until_loss = Span {
                began: change.began,
                ended: lost.saturating_sub(MOMENT),
            };
            change.ended.saturating_add(EVENTS_COPIED_WITHIN) > *lost
                || self.faults.overlap(until_loss)
        })
    }
}
