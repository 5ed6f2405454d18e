//! Which images must be there, which must not, and which pushes must succeed.

use std::time::Duration;

use super::{Attempt, Model, Outcome, Pull, Span};
use crate::image::{Blob, ImageId, Repository, Tag};
use crate::settings::Feature;
use crate::world::clock::Time;

/// `garbage-collect --now` spares a push until it pauses for this long.
const LONGEST_PAUSE: Duration = Duration::from_mins(10);

/// Without `retention`, a pull keeps an image without a tag for this long.
const DEFAULT_IN_USE: Duration = Duration::from_hours(720);

impl Model {
    /// The reason why a pull by digest must get the whole image, if there is one.
    pub(crate) fn why_pullable(&self, image: ImageId, read: Span) -> Option<&'static str> {
        let mut pushes = self.attempts.pushes_of(&image);
        if let Some(reason) = pushes.find_map(|push| self.why_push_lasts(push, image, read)) {
            return Some(reason);
        }

        match self.settings.retention {
            Some(retention) => self
                .is_kept_by_pull(image, None, retention.in_use, read)
                .then_some("it was pulled by digest within retention.inuse"),
            None => self
                .is_kept_by_untagged_pull(image, read)
                .then_some("it was pulled while it had no tag"),
        }
    }

    /// The reason why the image's signature must be there: the image has had to stay ever since it was signed.
    pub(crate) fn why_signed(&self, image: ImageId, read: Span) -> Option<&'static str> {
        let is_signed_after = |push: &&Attempt| {
            self.signings.iter().any(|(signed, signing)| {
                *signed == image && push.is_acknowledged_before(*signing) && signing.precedes(read)
            })
        };
        let mut pushes = self.attempts.pushes_of(&image).filter(is_signed_after);
        pushes.find_map(|push| self.why_push_lasts(push, image, read))
    }

    /// The reason why the image must have stayed from this push until the read.
    fn why_push_lasts(&self, push: &Attempt, image: ImageId, read: Span) -> Option<&'static str> {
        if !push.is_acknowledged_before(read)
            || self.attempts.deleted_from(&image, push.span) <= read.ended
        {
            return None;
        }

        let keeps = |tag| read.ended < self.untagged_from(push, image, tag);
        if push.tag().is_some_and(keeps) {
            Some("it has a tag")
        } else if read.ended < self.undo_until(push, image, read) {
            Some("the loss of its tag can still be undone")
        } else if !self.may_collect_untagged && self.rule_for(image).is_none() {
            Some("untagged images are not collected")
        } else {
            None
        }
    }

    fn is_kept_by_untagged_pull(&self, image: ImageId, read: Span) -> bool {
        let by_digest = |pull: &&Pull| pull.image == image && pull.tag.is_none();
        self.saved_pulls.iter().filter(by_digest).any(|pull| {
            let around = self.widened(pull.span);
            let has_lost_tag = |push: &Attempt| {
                let may_have = |tag| self.answers_for(tag, around).contains(&Some(image));
                push.span.precedes(around) && !push.tag().is_some_and(may_have)
            };

            self.attempts.pushes_of(&image).all(has_lost_tag)
                && read.ended < self.end_of(pull.span.began, DEFAULT_IN_USE / 2)
                && read.ended < self.attempts.deleted_from(&image, pull.span)
        })
    }

    /// Whether the image may stay for the default period, which is longer than a history. That takes a request by digest that the
    /// registry cannot tell from one without a tag: a fault may cost it a part of its journal, and a second push hides earlier pulls.
    pub(crate) fn may_be_in_use(&self, image: ImageId, now: Time) -> bool {
        if self.settings.retention.is_some() {
            return false;
        }

        let requests = self.digest_requests.iter();
        requests.filter(|pull| pull.image == image).any(|pull| {
            let around = self.widened(pull.span);
            let is_under_tag = |push: &Attempt| {
                let since_push = Span {
                    began: push.span.began,
                    ended: now,
                };
                let keeps = |tag| around.ended < self.untagged_from(push, image, tag);

                push.is_acknowledged_before(around)
                    && push.tag().is_some_and(keeps)
                    && around.ended < self.attempts.deleted_from(&image, push.span)
                    && !self.faults.overlap(since_push)
            };
            !self.attempts.pushes_of(&image).all(is_under_tag)
        })
    }

    /// The span as the clocks of the nodes may have seen it.
    fn widened(&self, span: Span) -> Span {
        Span {
            began: span.began.saturating_sub(self.tolerance()),
            ended: span.ended.saturating_add(self.tolerance()),
        }
    }

    /// Whether all bytes of the image must be there for a restoration, even if it was deleted.
    pub(crate) fn is_restorable(&self, image: ImageId, read: Span) -> bool {
        self.attempts.pushes_of(&image).any(|push| {
            push.is_acknowledged_before(read) && read.ended < self.undo_until(push, image, read)
        })
    }

    /// Whether a pull by digest must get 404.
    pub(crate) fn is_deleted(&self, image: ImageId, read: Span) -> bool {
        self.attempts
            .pushes_of(&image)
            .all(|push| self.attempts.is_deleted_between(&image, push.span, read))
    }

    /// Whether the tag may still lead to its deleted image. That takes a request that has failed, or was interrupted and repeated.
    pub(crate) fn may_leave_tag(&self, tag: &Tag, image: ImageId) -> bool {
        let mut changes = self
            .attempts
            .changes_of(tag)
            .chain(self.attempts.deletions_of(&image));
        changes.any(|change| {
            change.outcome != Outcome::Acknowledged
                || self.faults.overlap(change.span)
                || self.restarts.overlap(change.span)
        })
    }

    pub(crate) fn was_ever_deleted(&self, image: ImageId) -> bool {
        self.attempts.deletions_of(&image).next().is_some()
    }

    /// Whether a collection may have taken this blob from a push that has paused for at most `pause`.
    pub(crate) fn may_lose(
        &self,
        image: ImageId,
        blob: &Blob,
        is_first_push: bool,
        push: Span,
        pause: Duration,
    ) -> bool {
        if self.end_of(push.began, self.settings.gc.window) <= push.ended {
            return true;
        }

        // `--now` takes a push for ended once a manifest names its layer, and what a node knows of pushes ends with its process.
        let is_spared = is_first_push
            && !blob.is_base_layer()
            && !self.is_named_by_other(image, blob, self.widened(push))
            && pause + self.tolerance() < LONGEST_PAUSE
            && !self.faults.overlap(push)
            && !self.restarts.overlap(push);
        self.immediate_collections.overlap(push) && !is_spared
    }

    /// Whether another image with this blob may have been pushed during that time.
    fn is_named_by_other(&self, image: ImageId, blob: &Blob, during: Span) -> bool {
        let attempts = self.attempts.all().iter();
        let pushed = attempts
            .filter(|attempt| attempt.span.overlaps(during))
            .filter_map(Attempt::pushed);
        let mut blobs = pushed
            .filter(|other| *other != image)
            .flat_map(|other| self.images[other.0].blobs());
        blobs.any(|other| other.digest == blob.digest)
    }

    /// A gateway then passes on that node's refusal. It learns of the other nodes within some seconds after their start.
    pub(crate) fn may_have_only_read_only_node(&self, request: Span) -> bool {
        let recently = Span {
            began: request.began.saturating_sub(Duration::from_mins(1)),
            ..request
        };
        self.settings.has_read_only_node
            && self.settings.has(Feature::Gateway)
            && (self.faults.overlap(recently) || self.restarts.overlap(recently))
    }

    /// The bytes that the images of [`Repository::Library`] must not exceed. A restoration may exceed them.
    pub(crate) fn enforced_quota(&self) -> Option<u64> {
        let mut restored = self
            .restorations
            .iter()
            .filter_map(|number| self.attempts.all()[*number].tag());
        let is_exceeded = restored.any(|tag| tag.repository == Repository::Library);
        self.settings.quota.filter(|_| !is_exceeded)
    }

    /// False while all images that clients have begun to push fit into the quota together.
    pub(crate) fn may_exceed_quota(&self, repository: Repository) -> bool {
        let images = self
            .images
            .iter()
            .filter(|image| image.repository == repository);
        let bytes: usize = images
            .flat_map(|image| image.blobs().chain(image.signature_blobs()))
            .map(|blob| blob.content.len())
            .sum();
        repository == Repository::Library
            && self
                .settings
                .quota
                .is_some_and(|limit| bytes as u64 >= limit)
    }

    /// The earliest end of the undo that follows when this push's image loses its tag.
    fn undo_until(&self, push: &Attempt, image: ImageId, read: Span) -> Time {
        let Some(tag) = push.tag() else {
            return Time::ZERO;
        };
        let untagged = self.untagged_from(push, image, tag);
        let deleted = self.attempts.deleted_from(&image, push.span);

        // A node without `history` gives no undo for a change that it makes.
        let is_loss_without_undo = |change: &Attempt| {
            !change.span.precedes(push.span)
                && !read.precedes(change.span)
                && self.rollbacks.overlap(change.span)
        };
        let of_tag = self
            .attempts
            .all()
            .iter()
            .filter(|change| change.tag() == Some(tag));
        let of_clients = if of_tag
            .chain(self.attempts.deletions_of(&image))
            .any(is_loss_without_undo)
        {
            Duration::ZERO
        } else {
            self.settings.undo.unwrap_or_default()
        };

        let may_be_moved = self.may_have_other_image(tag, image);
        let of_untagging = match self.rule_for(image) {
            Some(rule) if may_be_moved => rule.undo.min(of_clients),
            Some(rule) => rule.undo,
            None => of_clients,
        };
        self.end_of(untagged, of_untagging)
            .min(self.end_of(deleted, of_clients))
    }
}
