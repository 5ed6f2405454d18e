//! The order in which a peer's offers are worked on. Without I/O.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_util::Backoff;
use tokio::time::Instant;

use crate::offer::Offer;
use crate::record::ImageKey;

/// Copies at a time. The backlog leaves half of the slots to new pushes.
const SLOTS: usize = 32;
const BACKLOG_SLOTS: usize = 16;

/// A push counts as new for this long.
const NEW_FOR: Duration = Duration::from_secs(10);

const RETRIES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_mins(5));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Queued,
    Running,
    /// A tag waits for the referrers of its image.
    Waiting,
    Failed(Instant),
    /// A deletion is held by the deletion limit.
    Deleting,
    /// A referrer outside the rules' `tags` waits for its image, which may never come.
    Parked,
    /// A conflict is decided again when the tag changes at this site.
    Conflicting,
}

#[derive(Debug, Clone)]
pub(crate) struct Work {
    pub(crate) image: ImageKey,
    pub(crate) offer: Arc<Offer>,
    /// It is copied only if this manifest is here.
    pub(crate) needs: Option<Digest>,
    /// The peer did not have it at this time.
    pub(crate) after: Option<Timestamp>,
}

#[derive(Debug)]
struct Item {
    offer: Arc<Offer>,
    needs_subject: bool,
    stage: Stage,
    failures: u32,
    new_until: Option<Instant>,
    /// All that the peer had at this time was offered before.
    after: Option<Timestamp>,
}

/// The offers that belong to an image, and the tags that wait for them.
#[derive(Debug, Default)]
struct Attached {
    referrers: BTreeSet<ImageKey>,
    waiting: Vec<ImageKey>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) backlog: u64,
    pub(crate) failing: u64,
    pub(crate) deleting: u64,
    /// One of them is from this leader's first comparison, and so may be of any age.
    pub(crate) has_earlier_deletion: bool,
    /// Deletions are still being decided.
    pub(crate) has_undecided: bool,
    pub(crate) complete: Option<Timestamp>,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    items: HashMap<ImageKey, Item>,
    /// May have keys of items that are no longer queued.
    order: VecDeque<ImageKey>,
    attached: HashMap<(Name, Digest), Attached>,
    /// All that the peer had at this time has been offered.
    pub(crate) offered_until: Option<Timestamp>,
}

impl Queue {
    /// Replaces an earlier offer for the same tag or manifest.
    pub(crate) fn add(&mut self, image: ImageKey, offer: Offer, needs_subject: bool) {
        let earlier = self.items.get(&image);
        if earlier.is_some_and(|it| *it.offer == offer) {
            return;
        }
        let is_running = earlier.is_some_and(|it| it.stage == Stage::Running);
        let is_missing = |it: &&Item| !matches!(it.stage, Stage::Parked | Stage::Conflicting);
        let after = earlier
            .filter(is_missing)
            .map_or(self.offered_until, |it| it.after);
        self.remove(&image);
        if let Some(subject) = offer.subject() {
            let attached = self.attached.entry((image.0.clone(), subject));
            attached.or_default().referrers.insert(image.clone());
        }
        // A feed has the newest changes last. A first listing has no such order.
        let is_new = self.offered_until.is_some();
        if is_new || offer.state().is_some() {
            self.order.push_front(image.clone());
        } else {
            self.order.push_back(image.clone());
        }
        let item = Item {
            offer: Arc::new(offer),
            needs_subject,
            stage: if is_running {
                Stage::Running
            } else {
                Stage::Queued
            },
            failures: 0,
            new_until: is_new.then(|| Instant::now() + NEW_FOR),
            after,
        };
        self.items.insert(image, item);
        // While no copy begins, each change of a tag leaves a key behind.
        if self.order.len() > 2 * self.items.len() + SLOTS {
            let (items, mut seen) = (&self.items, HashSet::new());
            self.order
                .retain(|it| items.contains_key(it) && seen.insert(it.clone()));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn offer(&self, image: &ImageKey) -> Option<&Offer> {
        self.items.get(image).map(|it| &*it.offer)
    }

    /// Whether an offer is in the backlog.
    pub(crate) fn is_copying(&self, image: &ImageKey) -> bool {
        let item = self.items.get(image);
        item.is_some_and(|it| {
            !matches!(
                it.stage,
                Stage::Parked | Stage::Conflicting | Stage::Deleting
            )
        })
    }

    /// The offered images, except referrers whose subject may never come.
    pub(crate) fn awaited_images(&self) -> Vec<ImageKey> {
        let items = self.items.iter();
        let awaited = items.filter(|(_, item)| {
            !item.needs_subject && item.stage != Stage::Conflicting && item.offer.digest().is_some()
        });
        awaited.map(|(image, _)| image.clone()).collect()
    }

    pub(crate) fn remove(&mut self, image: &ImageKey) {
        if let Some(item) = self.items.remove(image) {
            self.release_tags(image, &item.offer, true);
        }
    }

    fn release_tags(&mut self, image: &ImageKey, offer: &Offer, is_gone: bool) {
        let Some(subject) = offer.subject().map(|it| (image.0.clone(), it)) else {
            return;
        };
        let Some(attached) = self.attached.get_mut(&subject) else {
            return;
        };
        let waiting = std::mem::take(&mut attached.waiting);
        if is_gone && attached.referrers.remove(image) && attached.referrers.is_empty() {
            self.attached.remove(&subject);
        }
        for tag in &waiting {
            self.requeue(tag, |stage| stage == Stage::Waiting);
        }
    }

    /// Moves an item to the front if its stage is meant.
    pub(crate) fn requeue(&mut self, image: &ImageKey, is_meant: impl Fn(Stage) -> bool) -> bool {
        let item = self.items.get_mut(image).filter(|it| is_meant(it.stage));
        let Some(item) = item else { return false };
        item.stage = Stage::Queued;
        self.order.push_front(image.clone());
        true
    }

    /// Lets the referrers of a manifest be copied next. Returns whether one is still to be tried.
    pub(crate) fn admit_referrers(
        &mut self,
        name: &Name,
        subject: &Digest,
        new_until: Option<Instant>,
    ) -> bool {
        let attached = self.attached.get(&(name.clone(), subject.clone()));
        let referrers = attached.map_or_default(|it| it.referrers.clone());
        let mut is_awaited = false;
        for referrer in &referrers {
            if let Some(item) = self.items.get_mut(referrer) {
                (item.needs_subject, item.new_until) = (false, item.new_until.max(new_until));
                let is_open = matches!(item.stage, Stage::Queued | Stage::Running | Stage::Parked);
                is_awaited |= is_open && item.failures == 0;
            }
            self.requeue(referrer, |stage| {
                matches!(stage, Stage::Queued | Stage::Parked)
            });
        }
        is_awaited
    }

    /// The next offer, if there is a slot for it beside so many copies.
    pub(crate) fn next(&mut self, running: usize) -> Option<Work> {
        loop {
            let image = self.order.pop_front()?;
            let Some(item) = self
                .items
                .get(&image)
                .filter(|it| it.stage == Stage::Queued)
            else {
                continue;
            };
            let (offer, new_until) = (Arc::clone(&item.offer), item.new_until);
            let is_new = new_until > Some(Instant::now());
            if running >= if is_new { SLOTS } else { BACKLOG_SLOTS } {
                self.order.push_front(image);
                return None;
            }
            let needs = offer.subject().filter(|_| item.needs_subject);
            let is_image = offer.key.tag().is_some() && offer.subject().is_none();
            let digest = offer.digest().filter(|_| is_image);
            let awaited = digest.filter(|it| self.admit_referrers(&image.0, it, new_until));
            let item = self.items.get_mut(&image)?;
            if let Some(digest) = awaited {
                item.stage = Stage::Waiting;
                let attached = self.attached.entry((image.0.clone(), digest.clone()));
                attached.or_default().waiting.push(image);
            } else {
                item.stage = Stage::Running;
                return Some(Work {
                    image,
                    offer,
                    needs,
                    after: item.after,
                });
            }
        }
    }

    /// Ends the work on an offer; `None` if nothing is left to do. Returns `false` if a newer offer has replaced it.
    pub(crate) fn finish(&mut self, work: &Work, stage: Option<Stage>) -> bool {
        let Some(item) = self.items.get_mut(&work.image) else {
            return false;
        };
        let is_current = Arc::ptr_eq(&item.offer, &work.offer);
        let is_admitted = stage == Some(Stage::Parked) && !item.needs_subject;
        match stage {
            _ if !is_current || is_admitted || stage == Some(Stage::Queued) => {
                self.requeue(&work.image, |it| {
                    matches!(it, Stage::Running | Stage::Deleting)
                });
            }
            None => self.remove(&work.image),
            Some(stage) => {
                item.stage = stage;
                if let Stage::Failed(at) = stage {
                    item.stage = Stage::Failed(at + RETRIES.delay(item.failures));
                    item.failures = item.failures.saturating_add(1);
                }
                self.release_tags(&work.image, &work.offer, false);
            }
        }
        is_current
    }

    pub(crate) fn failures(&self, image: &ImageKey) -> u32 {
        self.items.get(image).map_or(0, |it| it.failures)
    }

    /// Queues the failed offers whose pause ends by then, behind all others; without a time, all of them.
    pub(crate) fn retry(&mut self, until: Option<Instant>) {
        for (image, item) in &mut self.items {
            if matches!(item.stage, Stage::Failed(due) if until.is_none_or(|it| due <= it)) {
                tracing::debug!(target: "recovery", "retrying a failed copy from a peer");
                item.stage = Stage::Queued;
                self.order.push_back(image.clone());
            }
        }
    }

    pub(crate) fn deletions(&self) -> Vec<Work> {
        let deleting = self
            .items
            .iter()
            .filter(|(_, it)| it.stage == Stage::Deleting);
        let work = deleting.map(|(image, item)| Work {
            image: image.clone(),
            offer: Arc::clone(&item.offer),
            needs: None,
            after: item.after,
        });
        work.collect()
    }

    pub(crate) fn counts(&self) -> Counts {
        let mut counts = Counts {
            complete: self.offered_until,
            ..Counts::default()
        };
        for item in self.items.values() {
            match item.stage {
                Stage::Parked | Stage::Conflicting => {}
                Stage::Deleting => {
                    counts.deleting += 1;
                    counts.has_earlier_deletion |= item.after.is_none();
                }
                stage => {
                    counts.backlog += 1;
                    counts.failing += u64::from(item.failures > 0);
                    counts.has_undecided |=
                        stage == Stage::Running && item.offer.digest().is_none();
                    counts.complete = counts.complete.min(item.after);
                }
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests;
