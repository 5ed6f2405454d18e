//! What clients may expect, by the manual. The model knows only the settings, the requests with their answers, and the times of
//! faults. It calls no code of the program.
//!
//! [`roadstead_model`] judges the changes of clients. This module adds what the registry removes by itself.

mod images;
mod records;
mod tags;
#[cfg(test)]
mod tests;

use std::rc::Rc;
use std::time::Duration;

pub(crate) use records::EVENTS_COPIED_WITHIN;
use roadstead_model::{Attempts, Outcome};
pub(crate) use roadstead_model::{Periods, Span};

use crate::image::{Image, ImageId, Repository, Tag};
use crate::settings::Settings;
use crate::world::clock::Time;

/// A bucket's times have whole seconds, and so have some records.
const PRECISION: Duration = Duration::from_secs(3);

pub(crate) type Change = roadstead_model::Change<Tag, ImageId>;
pub(crate) type Attempt = roadstead_model::Attempt<Tag, ImageId>;

/// A successful request for a manifest.
#[derive(Debug, Clone)]
pub(crate) struct Pull {
    pub(crate) image: ImageId,
    /// `None` for a pull by digest.
    pub(crate) tag: Option<Tag>,
    pub(crate) span: Span,
}

#[derive(Debug)]
pub(crate) struct Model {
    settings: Settings,
    pub(crate) images: Vec<Rc<Image>>,
    pub(crate) attempts: Attempts<Tag, ImageId>,
    /// A pull protects its image only once the node has had some quiet seconds to save it.
    pub(crate) new_pulls: Vec<Pull>,
    pub(crate) saved_pulls: Vec<Pull>,
    /// All requests for a manifest by its digest, also those for platforms and those without an answer.
    pub(crate) digest_requests: Vec<Pull>,
    /// The acknowledged pushes of signatures.
    pub(crate) signings: Vec<(ImageId, Span)>,
    /// The numbers of the attempts that `restore` has made.
    pub(crate) restorations: Vec<usize>,
    /// The times at which a node has lost its queue of events.
    pub(crate) lost_queues: Vec<Time>,
    /// A full storage takes deletions without their records.
    pub(crate) was_full: bool,
    pub(crate) faults: Periods,
    /// Orderly stops of nodes.
    pub(crate) restarts: Periods,
    /// Some node runs without `retention` and `history`.
    pub(crate) rollbacks: Periods,
    /// `garbage-collect --now`.
    pub(crate) immediate_collections: Periods,
    pub(crate) may_collect_untagged: bool,
    /// The largest error of a clock so far. Periods may be wrong by as much at both ends.
    pub(crate) clock_error: Duration,
    /// A clock is more than a minute ahead, so pushes may be dated in the future.
    fast_clocks: Periods,
}

impl Model {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            may_collect_untagged: settings.gc.untagged,
            settings,
            images: Vec::new(),
            attempts: Attempts::default(),
            new_pulls: Vec::new(),
            saved_pulls: Vec::new(),
            digest_requests: Vec::new(),
            signings: Vec::new(),
            restorations: Vec::new(),
            lost_queues: Vec::new(),
            was_full: false,
            faults: Periods::default(),
            restarts: Periods::default(),
            rollbacks: Periods::default(),
            immediate_collections: Periods::default(),
            clock_error: Duration::ZERO,
            fast_clocks: Periods::default(),
        }
    }

    /// From now on, the only wrong clock is so many seconds ahead.
    pub(crate) fn set_wrong_clock(&mut self, seconds: i64, now: Time) {
        let error = Duration::from_secs(seconds.unsigned_abs());
        self.clock_error = self.clock_error.max(error);

        self.fast_clocks.end_all(now);
        if seconds > 60 {
            self.fast_clocks.begin(now);
        }
    }

    pub(crate) fn new_image(&mut self, repository: Repository) -> Rc<Image> {
        self.add_image(|id| Image::draw(id, repository))
    }

    pub(crate) fn add_image(&mut self, with_id: impl FnOnce(ImageId) -> Image) -> Rc<Image> {
        let image = Rc::new(with_id(ImageId(self.images.len())));
        self.images.push(Rc::clone(&image));
        image
    }

    pub(crate) fn image_with(&self, digest: &str) -> Option<Rc<Image>> {
        let hex = digest.strip_prefix("sha256:")?;
        self.images
            .iter()
            .find(|image| image.top.digest.hex() == hex)
            .cloned()
    }

    /// The acknowledged pushes, each with its tag.
    pub(crate) fn pushes(&self) -> Vec<(Rc<Image>, Option<Tag>)> {
        let acknowledged = self
            .attempts
            .all()
            .iter()
            .filter(|attempt| attempt.outcome == Outcome::Acknowledged);
        acknowledged
            .filter_map(|attempt| {
                Some((
                    Rc::clone(&self.images[attempt.pushed()?.0]),
                    attempt.tag().cloned(),
                ))
            })
            .collect()
    }

    /// The earliest time at which a period from `start` on may count as over.
    fn end_of(&self, start: Time, period: Duration) -> Time {
        start.saturating_add(period.saturating_sub(self.tolerance()))
    }

    pub(crate) fn tolerance(&self) -> Duration {
        PRECISION + self.clock_error * 2
    }

    /// Whether a saved pull keeps the image or this tag of it. Within the first half of a period, a further pull may stay
    /// unsaved for minutes; so half of it is certain.
    fn is_kept_by_pull(
        &self,
        image: ImageId,
        tag: Option<&Tag>,
        period: Duration,
        read: Span,
    ) -> bool {
        self.saved_pulls.iter().any(|pull| {
            pull.image == image
                && pull.tag.as_ref() == tag
                && read.ended < self.end_of(pull.span.began, period / 2)
                && read.ended < self.attempts.deleted_from(&image, pull.span)
        })
    }
}
