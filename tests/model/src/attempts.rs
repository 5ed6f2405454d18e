//! The changes that clients have attempted, and the answers to a read that follow from them.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Span, Time};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change<T, I> {
    /// Also a restoration.
    Push {
        image: I,
        tag: Option<T>,
    },
    DeleteTag(T),
    DeleteImage(I),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Waiting,
    Acknowledged,
    /// An error or no answer. Neither tells whether the change took effect.
    Failed {
        at: Time,
    },
}

#[derive(Debug)]
pub struct Attempt<T, I> {
    pub change: Change<T, I>,
    /// When it may have taken effect.
    pub span: Span,
    pub outcome: Outcome,
}

impl<T, I: Clone> Attempt<T, I> {
    pub fn is_acknowledged_before(&self, read: Span) -> bool {
        self.outcome == Outcome::Acknowledged && self.span.precedes(read)
    }

    pub fn pushed(&self) -> Option<I> {
        match &self.change {
            Change::Push { image, .. } => Some(image.clone()),
            Change::DeleteTag(_) | Change::DeleteImage(_) => None,
        }
    }

    pub fn tag(&self) -> Option<&T> {
        match &self.change {
            Change::Push { tag, .. } => tag.as_ref(),
            Change::DeleteTag(tag) => Some(tag),
            Change::DeleteImage(_) => None,
        }
    }
}

/// The attempts of all clients of one registry.
#[derive(Debug)]
pub struct Attempts<T, I> {
    all: Vec<Attempt<T, I>>,
    /// Positions in `all`, so that judging a read does not take longer with each change of another tag.
    by_tag: BTreeMap<T, Vec<usize>>,
    by_deleted_image: BTreeMap<I, Vec<usize>>,
}

impl<T, I> Default for Attempts<T, I> {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            by_tag: BTreeMap::new(),
            by_deleted_image: BTreeMap::new(),
        }
    }
}

impl<T: Clone + Ord, I: Clone + Ord> Attempts<T, I> {
    /// Returns the attempt's number, for [`end`](Self::end).
    pub fn begin(&mut self, change: Change<T, I>, now: Time) -> usize {
        let number = self.all.len();
        let attempt = Attempt {
            change,
            span: Span::open(now),
            outcome: Outcome::Waiting,
        };

        if let Some(tag) = attempt.tag() {
            self.by_tag.entry(tag.clone()).or_default().push(number);
        }
        if let Change::DeleteImage(image) = &attempt.change {
            let deletions = self.by_deleted_image.entry(image.clone()).or_default();
            deletions.push(number);
        }

        self.all.push(attempt);
        number
    }

    pub fn end(&mut self, attempt: usize, is_acknowledged: bool, now: Time) {
        let attempt = &mut self.all[attempt];
        if is_acknowledged {
            attempt.outcome = Outcome::Acknowledged;
            attempt.span.ended = now;
        } else {
            attempt.outcome = Outcome::Failed { at: now };
        }
    }

    /// Takes note of a time without faults: a change that had failed before it has no effect after it.
    pub fn settle(&mut self, quiet: Span) {
        for attempt in &mut self.all {
            if matches!(attempt.outcome, Outcome::Failed { at } if at <= quiet.began) {
                attempt.span.ended = attempt.span.ended.min(quiet.ended);
            }
        }
    }

    pub fn all(&self) -> &[Attempt<T, I>] {
        &self.all
    }

    pub fn tags(&self) -> BTreeSet<T> {
        self.by_tag.keys().cloned().collect()
    }

    pub fn changes_of(&self, tag: &T) -> impl Iterator<Item = &Attempt<T, I>> {
        let numbers = self.by_tag.get(tag).into_iter().flatten();
        numbers.map(|number| &self.all[*number])
    }

    pub fn pushes_of(&self, image: &I) -> impl Iterator<Item = &Attempt<T, I>> {
        self.all
            .iter()
            .filter(move |attempt| attempt.pushed().as_ref() == Some(image))
    }

    pub fn deletions_of(&self, image: &I) -> impl Iterator<Item = &Attempt<T, I>> {
        let numbers = self.by_deleted_image.get(image).into_iter().flatten();
        numbers.map(|number| &self.all[*number])
    }

    /// The earliest time at which a deletion may have undone a request that found or stored the image.
    pub fn deleted_from(&self, image: &I, request: Span) -> Time {
        self.deletions_of(image)
            .filter(|deletion| !deletion.span.precedes(request))
            .map(|deletion| deletion.span.began)
            .min()
            .unwrap_or(Time::MAX)
    }

    /// Whether the image was certainly deleted after the push and before the read.
    pub fn is_deleted_between(&self, image: &I, push: Span, read: Span) -> bool {
        self.deletions_of(image)
            .any(|deletion| push.precedes(deletion.span) && deletion.is_acknowledged_before(read))
    }

    /// Whether another change of this attempt's tag or image may have taken effect during it.
    pub fn is_contended(&self, attempt: usize, during: Span) -> bool {
        let own = &self.all[attempt];
        let image = own.pushed();

        let of_tag = own.tag().into_iter().flat_map(|tag| self.changes_of(tag));
        let deletions = image.iter().flat_map(|image| self.deletions_of(image));
        of_tag
            .chain(deletions)
            .any(|other| !std::ptr::eq(other, own) && other.span.overlaps(during))
    }

    /// The changes whose effect a read of the tag may see: all that had begun, and that no acknowledged change had replaced.
    pub fn visible_changes(&self, tag: &T, read: Span) -> impl Iterator<Item = &Attempt<T, I>> {
        let newest = self
            .changes_of(tag)
            .filter(|change| change.is_acknowledged_before(read))
            .map(|change| change.span)
            .max_by_key(|span| span.began);

        self.changes_of(tag).filter(move |change| {
            let is_replaced = newest.is_some_and(|newest| change.span.precedes(newest));
            !is_replaced && !read.precedes(change.span)
        })
    }

    /// The right answers to a read, if only clients remove tags. `None` stands for "no such tag".
    pub fn answers_for(&self, tag: &T, read: Span) -> BTreeSet<Option<I>> {
        let mut answers = BTreeSet::new();

        let mut changes = self.changes_of(tag);
        if !changes.any(|change| change.is_acknowledged_before(read)) {
            answers.insert(None);
        }

        for change in self.visible_changes(tag, read) {
            let Some(image) = change.pushed() else {
                answers.insert(None);
                continue;
            };

            if self.deleted_from(&image, change.span) <= read.ended {
                answers.insert(None);
            }
            if !self.is_deleted_between(&image, change.span, read) {
                answers.insert(Some(image));
            }
        }
        answers
    }
}
