use roadstead_oci::Algorithm;

use super::*;
use crate::offer::Offered;
use crate::record::Key;

fn digest(text: &str) -> Digest {
    Digest::of(Algorithm::Sha256, text.as_bytes())
}

fn add(queue: &mut Queue, key: Key, change: Offered, needs_subject: bool) {
    let remote: Name = "app".parse().unwrap();
    let image = (remote.clone(), key.clone());
    queue.add(
        image,
        Offer {
            remote,
            key,
            change,
        },
        needs_subject,
    );
}

fn add_tag(queue: &mut Queue, tag: &str, image: &str) {
    add(
        queue,
        tag.parse().unwrap(),
        Offered::Listed(digest(image)),
        false,
    );
}

fn add_referrer(queue: &mut Queue, image: &str, needs_subject: bool) {
    let key = Key::Manifest(digest("referrer"));
    add(queue, key, Offered::Referrer(digest(image)), needs_subject);
}

#[test]
fn a_new_push_overtakes_a_backlog_that_has_all_its_slots() {
    let mut queue = Queue::default();
    add_tag(&mut queue, "old", "a");
    queue.offered_until = Some(Timestamp(5));
    assert!(queue.next(BACKLOG_SLOTS).is_none());
    add_tag(&mut queue, "new", "b");
    assert_eq!(
        queue.next(BACKLOG_SLOTS).unwrap().image.1.to_string(),
        "new"
    );
    assert!(queue.next(BACKLOG_SLOTS).is_none());
    assert_eq!(queue.next(0).unwrap().image.1.to_string(), "old");
}

#[test]
fn a_failing_image_holds_the_lag_and_no_other_image() {
    let mut queue = Queue::default();
    queue.offered_until.replace(Timestamp(5));
    add_tag(&mut queue, "bad", "a");
    let bad = queue.next(0).unwrap();
    queue.finish(&bad, Some(Stage::Failed(Instant::now())));
    queue.offered_until = Some(Timestamp(9));
    add_tag(&mut queue, "good", "b");
    let good = queue.next(0).unwrap();
    queue.finish(&good, None);
    assert!(queue.next(0).is_none());
    let counts = queue.counts();
    assert_eq!((counts.failing, counts.complete), (1, Some(Timestamp(5))));

    queue.retry(None);
    let again = queue.next(0).unwrap();
    queue.finish(&again, None);
    assert_eq!(queue.counts().complete, Some(Timestamp(9)));
}

#[test]
fn an_offer_that_comes_during_a_copy_is_worked_on_afterwards() {
    let mut queue = Queue::default();
    add_tag(&mut queue, "latest", "a");
    let first = queue.next(0).unwrap();
    add_tag(&mut queue, "latest", "b");
    assert!(queue.next(1).is_none());
    assert!(!queue.finish(&first, None));
    assert_eq!(queue.next(0).unwrap().offer.digest(), Some(&digest("b")));
}

#[test]
fn a_tag_waits_for_its_referrers_unless_they_fail() {
    for stage in [None, Some(Stage::Failed(Instant::now()))] {
        let mut queue = Queue::default();
        add_tag(&mut queue, "v1", "a");
        add_referrer(&mut queue, "a", true);
        let referrer = queue.next(0).unwrap();
        assert_eq!((referrer.image.1.tag(), &referrer.needs), (None, &None));
        assert!(queue.next(1).is_none());
        queue.finish(&referrer, stage);
        assert_eq!(queue.next(0).unwrap().image.1.to_string(), "v1");
    }
}

#[test]
fn a_referrer_without_its_image_is_no_backlog_and_comes_with_the_image() {
    let mut queue = Queue::default();
    add_referrer(&mut queue, "a", true);
    let referrer = queue.next(0).unwrap();
    assert_eq!(referrer.needs, Some(digest("a")));
    queue.finish(&referrer, Some(Stage::Parked));
    assert_eq!(queue.counts().backlog, 0);
    add_tag(&mut queue, "v1", "a");
    assert_eq!(queue.next(0).unwrap().image, referrer.image);
}

#[test]
fn endless_changes_of_one_tag_take_no_more_memory() {
    let mut queue = Queue::default();
    for number in 0..1000 {
        add_tag(&mut queue, "latest", &number.to_string());
    }
    assert!(queue.order.len() < 100, "{}", queue.order.len());
    assert_eq!(queue.next(0).unwrap().offer.digest(), Some(&digest("999")));
}
