//! Which images a read of a tag may return.

use std::collections::{BTreeMap, BTreeSet};

use super::{Attempt, Change, Model, Span};
use crate::image::{ImageId, Repository, Tag};
use crate::settings::Retention;
use crate::world::clock::Time;

impl Model {
    /// The right answers to a read. `None` stands for "no such tag".
    pub(crate) fn answers_for(&self, tag: &Tag, read: Span) -> BTreeSet<Option<ImageId>> {
        let mut answers = self.attempts.answers_for(tag, read);

        let changes = self.attempts.visible_changes(tag, read);
        let mut images = changes.filter_map(Attempt::pushed);
        if images.any(|image| self.may_be_removed_by_rule(image, tag, read)) {
            answers.insert(None);
        }

        for image in self.immutable_images(tag, read) {
            answers.retain(|answer| *answer == Some(image));
        }
        answers
    }

    /// The images that an immutable tag must still have. Two mean that it was overwritten.
    fn immutable_images(&self, tag: &Tag, read: Span) -> Vec<ImageId> {
        let may_be_deleted = |push: &Attempt, image: ImageId| {
            let mut deletions = self
                .attempts
                .changes_of(tag)
                .filter(|change| matches!(change.change, Change::DeleteTag(_)));
            deletions.any(|deletion| !deletion.span.precedes(push.span))
                || self.attempts.deleted_from(&image, push.span) <= read.ended
        };

        let changes = self.attempts.changes_of(tag);
        changes
            .filter(|change| tag.is_release() && change.is_acknowledged_before(read))
            .filter_map(|change| {
                change
                    .pushed()
                    .filter(|image| !may_be_deleted(change, *image))
            })
            .collect()
    }

    /// Whether a client has tried to give another image to the tag.
    pub(crate) fn may_have_other_image(&self, tag: &Tag, image: ImageId) -> bool {
        let mut pushed = self.attempts.changes_of(tag).filter_map(Attempt::pushed);
        pushed.any(|other| other != image)
    }

    /// Whether a client has tried to give this image to the tag.
    pub(crate) fn has_had(&self, tag: &Tag, image: ImageId) -> bool {
        self.attempts
            .changes_of(tag)
            .any(|change| change.pushed() == Some(image))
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
        let last_push = self
            .attempts
            .pushes_of(&image)
            .map(|push| push.span.ended)
            .max();
        let certainly_later = last_push
            .unwrap_or(Time::MAX)
            .saturating_add(self.tolerance());

        // Retention does not trust a time in the future, so such a tag displaces no other one.
        let is_later = |push: &Attempt| {
            push.span.began > certainly_later && !self.fast_clocks.overlap(push.span)
        };
        let is_newer = |other: &ImageId| {
            self.rule_for(*other).is_some() && self.attempts.pushes_of(other).all(is_later)
        };
        tagged.filter(is_newer).count() >= rule.newest
    }

    /// The earliest time at which another change of the tag, or a rule, may have taken it from this push's image.
    pub(super) fn untagged_from(&self, push: &Attempt, image: ImageId, tag: &Tag) -> Time {
        let others = self
            .attempts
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
            Repository::App | Repository::Library | Repository::Shared => None,
        }
    }

    fn may_be_removed_by_rule(&self, image: ImageId, tag: &Tag, read: Span) -> bool {
        let pulled_within = self.rule_for(image).and_then(|rule| rule.pulled_within);
        let is_pulled = pulled_within
            .is_some_and(|period| self.is_kept_by_pull(image, Some(tag), period, read));
        !is_pulled && self.kept_by_rule_until(image) <= read.ended
    }

    /// Without regard to pulls.
    fn kept_by_rule_until(&self, image: ImageId) -> Time {
        let (Some(rule), Some(first_push)) =
            (self.rule_for(image), self.attempts.pushes_of(&image).next())
        else {
            return Time::MAX;
        };
        let pushed = first_push.span.began;

        let mut newer_images = BTreeMap::new();
        for attempt in self.attempts.all() {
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
