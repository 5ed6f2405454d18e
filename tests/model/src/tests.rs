//! The model must forbid something: otherwise every history would pass.

use std::ops::RangeInclusive;

use super::*;

const TAG: &str = "latest";

type Name = &'static str;

fn span(seconds: RangeInclusive<u64>) -> Span {
    Span {
        began: Time::from_secs(*seconds.start()),
        ended: Time::from_secs(*seconds.end()),
    }
}

fn push(image: Name) -> Change<Name, Name> {
    let tag = Some(TAG);
    Change::Push { image, tag }
}

/// The changes of one tag, with times in seconds.
#[derive(Default)]
struct History(Attempts<Name, Name>);

impl History {
    fn acknowledged(self, change: Change<Name, Name>, seconds: RangeInclusive<u64>) -> Self {
        self.attempted(change, span(seconds), true)
    }

    fn failed(self, change: Change<Name, Name>, seconds: RangeInclusive<u64>) -> Self {
        self.attempted(change, span(seconds), false)
    }

    fn attempted(mut self, change: Change<Name, Name>, span: Span, is_acknowledged: bool) -> Self {
        let attempt = self.0.begin(change, span.began);
        self.0.end(attempt, is_acknowledged, span.ended);
        self
    }

    fn answers(&self, seconds: RangeInclusive<u64>) -> Vec<Option<Name>> {
        let answers = self.0.answers_for(&TAG, span(seconds));
        answers.into_iter().collect()
    }
}

#[test]
fn the_newest_acknowledged_image_is_read() {
    let history = History::default()
        .acknowledged(push("one"), 1..=2)
        .acknowledged(push("two"), 3..=4);

    assert_eq!(history.answers(5..=6), [Some("two")]);
}

#[test]
fn during_a_push_both_images_may_be_read() {
    let history = History::default()
        .acknowledged(push("one"), 1..=2)
        .acknowledged(push("two"), 5..=8);

    assert_eq!(history.answers(3..=4), [Some("one")]);
    assert_eq!(history.answers(6..=7), [Some("one"), Some("two")]);
    assert_eq!(history.answers(7..=9), [Some("one"), Some("two")]);
}

#[test]
fn of_two_simultaneous_pushes_either_may_stay() {
    let history = History::default()
        .acknowledged(push("one"), 1..=3)
        .acknowledged(push("two"), 2..=4);

    assert_eq!(history.answers(5..=6), [Some("one"), Some("two")]);
    assert!(history.0.is_contended(0, span(1..=3)));
    assert!(!history.0.is_contended(0, span(1..=1)));
}

#[test]
fn before_the_first_push_there_is_no_tag() {
    assert_eq!(History::default().answers(1..=2), [None]);

    let history = History::default().acknowledged(push("one"), 3..=5);
    assert_eq!(history.answers(1..=2), [None]);
    assert_eq!(history.answers(4..=6), [None, Some("one")]);
    assert_eq!(history.answers(6..=7), [Some("one")]);
}

#[test]
fn a_failed_push_may_take_effect_late_but_not_early() {
    let history = History::default()
        .acknowledged(push("one"), 1..=1)
        .failed(push("late"), 3..=4)
        .acknowledged(push("two"), 5..=6);

    assert_eq!(history.answers(2..=2), [Some("one")]);
    assert_eq!(history.answers(7..=8), [Some("late"), Some("two")]);
}

#[test]
fn a_failed_push_takes_no_effect_after_a_time_without_faults() {
    let mut history = History::default().failed(push("late"), 1..=2);
    history.0.settle(span(3..=4));
    assert_eq!(history.answers(5..=5), [None, Some("late")]);

    let history = history.acknowledged(push("two"), 6..=7);
    assert_eq!(history.answers(8..=9), [Some("two")]);
}

#[test]
fn a_deleted_tag_is_not_read_until_the_next_push() {
    let history = History::default()
        .acknowledged(push("one"), 1..=2)
        .acknowledged(Change::DeleteTag(TAG), 3..=4)
        .acknowledged(push("two"), 7..=8);

    assert_eq!(history.answers(5..=6), [None]);
    assert_eq!(history.answers(9..=9), [Some("two")]);
}

#[test]
fn the_deletion_of_an_image_takes_only_its_own_tag() {
    let history = History::default()
        .acknowledged(push("one"), 1..=2)
        .acknowledged(Change::DeleteImage("two"), 3..=4)
        .acknowledged(Change::DeleteImage("one"), 6..=8);

    assert_eq!(history.answers(5..=5), [Some("one")]);
    assert_eq!(history.answers(7..=7), [None, Some("one")]);
    assert_eq!(history.answers(9..=9), [None]);
}

#[test]
fn a_second_push_of_an_image_is_a_change_of_its_own() {
    let history = History::default()
        .acknowledged(push("one"), 1..=2)
        .acknowledged(push("two"), 3..=4)
        .acknowledged(push("one"), 5..=6);

    assert_eq!(history.answers(7..=8), [Some("one")]);
}
