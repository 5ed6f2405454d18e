//! The model must forbid something: otherwise every history would pass.

use roadstead_seeded::chance;

use super::*;
use crate::settings::{Retention, SetUp};

const FIRST: ImageId = ImageId(0);
const SECOND: ImageId = ImageId(1);

fn hour(hour: u64) -> Time {
    Duration::from_hours(hour)
}

fn at(time: u64) -> Span {
    Span::at(hour(time))
}

/// Two images; an undo of 10 hours; pulls count for 40.
fn model_of(repository: Repository) -> Model {
    chance::begin(0);
    let mut model = Model::new(Settings {
        undo: Some(hour(10)),
        retention: Some(Retention {
            newest: 1,
            pulled_within: None,
            undo: hour(10),
            in_use: hour(40),
        }),
        ..Settings::smallest(SetUp::ClusterBucket)
    });
    model.may_collect_untagged = true;
    model.new_image(repository);
    model.new_image(repository);
    model
}

fn push(model: &mut Model, image: ImageId, tag: &Tag, time: u64, is_acknowledged: bool) {
    let tag = Some(tag.clone());
    let attempt = model
        .attempts
        .begin(Change::Push { image, tag }, hour(time));
    model.attempts.end(attempt, is_acknowledged, hour(time));
}

#[test]
fn only_an_acknowledged_move_outdates_the_former_image() {
    let mut model = model_of(Repository::App);
    let latest = Tag::new(Repository::App, "latest");

    push(&mut model, FIRST, &latest, 1, true);
    push(&mut model, SECOND, &latest, 2, false);
    assert_eq!(
        model.answers_for(&latest, at(3)),
        [Some(FIRST), Some(SECOND)].into()
    );

    model.attempts.settle(at(3));
    push(&mut model, FIRST, &latest, 4, true);
    assert_eq!(model.answers_for(&latest, at(5)), [Some(FIRST)].into());
}

#[test]
fn a_deleted_image_is_gone_with_its_tag_but_restorable_for_its_undo() {
    let mut model = model_of(Repository::App);
    let latest = Tag::new(Repository::App, "latest");
    push(&mut model, FIRST, &latest, 1, true);
    let deletion = model.attempts.begin(Change::DeleteImage(FIRST), hour(2));
    model.attempts.end(deletion, true, hour(2));

    assert_eq!(model.answers_for(&latest, at(3)), [None].into());
    assert!(model.is_deleted(FIRST, at(3)));
    assert!(model.is_restorable(FIRST, at(11)));
    assert!(!model.is_restorable(FIRST, at(12)));
}

#[test]
fn an_image_that_a_rule_removes_stays_for_its_undo_and_after_a_pull() {
    let mut model = model_of(Repository::Builds);
    let old = Tag::new(Repository::Builds, "old");
    let new = Tag::new(Repository::Builds, "new");
    push(&mut model, FIRST, &old, 1, true);
    push(&mut model, SECOND, &new, 2, true);

    assert_eq!(model.answers_for(&old, at(3)), [None, Some(FIRST)].into());
    assert_eq!(model.answers_for(&new, at(99)), [Some(SECOND)].into());
    assert!(model.why_pullable(FIRST, at(11)).is_some());
    assert!(model.why_pullable(FIRST, at(12)).is_none());

    model.saved_pulls.push(Pull {
        image: FIRST,
        tag: None,
        span: at(10),
    });
    assert!(model.why_pullable(FIRST, at(29)).is_some());
}

#[test]
fn a_signature_stays_for_as_long_as_the_push_that_preceded_it() {
    let mut model = model_of(Repository::App);
    let latest = Tag::new(Repository::App, "latest");
    push(&mut model, FIRST, &latest, 1, true);
    assert!(model.why_signed(FIRST, at(3)).is_none());

    model.signings.push((FIRST, at(2)));
    push(&mut model, SECOND, &latest, 3, true);
    assert!(model.why_signed(FIRST, at(12)).is_some());

    // The image may have been collected in between.
    push(&mut model, FIRST, &latest, 20, true);
    assert!(model.why_signed(FIRST, at(21)).is_none());
}
