//! Which images a read of a tag may return.

use std::collections::{BTreeMap, BTreeSet};

use super::{Attempt, Model, Span};
use crate::image::{ImageId, Repository, Tag};
use crate::settings::Retention;
use crate::world::clock::Time;

impl Model {
    pub(crate) fn tags(&self) -> BTreeSet<Tag> {
        self.attempts
            .iter()
            .filter_map(Attempt::tag)
            .cloned()
            .collect()
    }

    /// The right answers to a read. `None` stands for "no such tag".
    pub(crate) fn answers_for(&self, tag: &Tag, read: Span) -> BTreeSet<Option<ImageId>> {
        let acknowledged = self
            .changes_of(tag)
            .filter(|change| change.is_acknowledged_before(read));
        let newest = acknowledged
            .map(|change| change.span)
            .max_by_key(|span| span.began);

        let mut answers = BTreeSet::new();
        if newest.is_none() {
            answers.insert(None);
        }
        for change in self.changes_of(tag) {
            if newest.is_some_and(|newest| change.span.precedes(newest)) {
                continue;
            }
            let Some(image) = change.pushed() else {
                answers.insert(None);
                continue;
            };

            if !self.is_deleted_between(image, change.span, read) {
                answers.insert(Some(image));
            }
            if self.deleted_from(image, change.span) <= read.ended
                || self.may_be_removed_by_rule(image, tag, read)
            {
                answers.insert(None);
            }
        }
        answers
    }

    /// Whether another change of this attempt's tag or image may have taken effect during it.
    pub(crate) fn is_contended(&self, attempt: usize, during: Span) -> bool {
        let own = &self.attempts[attempt];
        let of_tag = own.tag().into_iter().flat_map(|tag| self.changes_of(tag));
        let deletions = own
            .pushed()
            .into_iter()
            .flat_map(|image| self.deletions_of(image));
        of_tag
            .chain(deletions)
            .any(|other| !std::ptr::eq(other, own) && other.span.overlaps(during))
    }

    /// Whether so many of the `tagged` images are certainly newer that the rule must remove this image's tag.
    pub(crate) fn is_displaced(
        &self,
        image: ImageId,
        tagged: impl Iterator<Item = ImageId>,
    ) -> bool {
        let Some(rule) = self.rule_for(image) else {
            return false;
        };
        let last_push = self.pushes_of(image).map(|push| push.span.ended).max();
        let certainly_later = last_push
            .unwrap_or(Time::MAX)
            .saturating_add(self.tolerance());

        // Retention does not trust a time in the future, so such a tag displaces no other one.
        let is_later = |push: &Attempt| {
            push.span.began > certainly_later && !self.fast_clocks.overlap(push.span)
        };
        let is_newer = |other: &ImageId| {
            self.rule_for(*other).is_some() && self.pushes_of(*other).all(is_later)
        };
        tagged.filter(is_newer).count() >= rule.newest
    }

    /// The earliest time at which another change of the tag, or a rule, may have taken it from this push's image.
    pub(super) fn untagged_from(&self, push: &Attempt, image: ImageId, tag: &Tag) -> Time {
        let others = self
            .changes_of(tag)
            .filter(|change| change.pushed() != Some(image));
        let later = others.filter(|change| !change.span.precedes(push.span));
        later
            .map(|change| change.span.began)
            .fold(self.kept_by_rule_until(image), Time::min)
    }

    pub(super) fn rule_for(&self, image: ImageId) -> Option<Retention> {
        match self.images[image.0].repository {
            Repository::Builds => self.settings.retention,
            Repository::App | Repository::Library => None,
        }
    }

    fn changes_of(&self, tag: &Tag) -> impl Iterator<Item = &Attempt> {
        self.attempts
            .iter()
            .filter(move |attempt| attempt.tag() == Some(tag))
    }

    fn may_be_removed_by_rule(&self, image: ImageId, tag: &Tag, read: Span) -> bool {
        let pulled_within = self.rule_for(image).and_then(|rule| rule.pulled_within);
        let is_pulled = pulled_within
            .is_some_and(|period| self.is_kept_by_pull(image, Some(tag), period, read));
        !is_pulled && self.kept_by_rule_until(image) <= read.ended
    }

    /// Without regard to pulls.
    fn kept_by_rule_until(&self, image: ImageId) -> Time {
        let (Some(rule), Some(first_push)) = (self.rule_for(image), self.pushes_of(image).next())
        else {
            return Time::MAX;
        };
        let pushed = first_push.span.began;

        let mut newer_images = BTreeMap::new();
        for attempt in &self.attempts {
            if let Some(other) = attempt.pushed()
                && other != image
                && self.rule_for(other).is_some()
                && attempt.span.ended.saturating_add(self.tolerance()) >= pushed
            {
                newer_images.entry(other).or_insert(attempt.span.began);
            }
        }
        let mut arrivals: Vec<Time> = newer_images.into_values().collect();
        arrivals.sort_unstable();

        let displaced = arrivals.get(rule.newest - 1).copied().unwrap_or(Time::MAX);
        displaced.max(self.end_of(pushed, rule.pulled_within.unwrap_or_default()))
    }
}
