//! Undo from the history, after other changes; and the way to a deleted repository.

use roadstead_tests::registry::command;
use roadstead_tests::{Answer, Content, Family, Image, Options, Registry, wait_for};

use super::administration::decisions;
use super::{Guarded, Visitor, assert_in_order};
use crate::cluster::nodes::DEADLINE;

const HISTORY: &str = "/ui/-/history/blue/app";
const DELETE_REPOSITORY: [&str; 2] = ["Delete the repository"; 2];
const DELETE_IMAGE: [&str; 2] = ["Delete the image", "Delete 1 image"];

fn image(seed: u64) -> Content {
    Image::new(seed).layers(1).layer_size(100).build()
}

fn undo_buttons(visitor: &Visitor) -> usize {
    visitor.get(HISTORY).text().matches(">Undo<").count()
}

fn deleted_repositories(visitor: &Visitor) -> Answer {
    wait_for("the list is read", DEADLINE, || {
        Some(visitor.get("/ui/-/deleted")).filter(|page| !page.text().contains("being read"))
    })
}

#[test]
fn a_repository_returns_as_one_after_later_pushes_and_the_page_names_what_it_skipped() {
    let registry = Registry::roadstead(Options::default());
    let (app, visitor) = (
        registry.repository("blue/app"),
        Visitor::anonymous(registry.client()),
    );
    let index = Content::index(Family::Oci, &[image(1), image(2)]);
    for tag in ["latest", "v1", "v2"] {
        app.push(tag, &index);
    }
    visitor.click_through("/ui/blue/app", &DELETE_REPOSITORY);

    app.push("latest", &image(3));
    app.push("v3", &image(3));
    visitor.click_through(HISTORY, &[">Restore"]);

    let history = visitor.get(HISTORY);
    assert_in_order(
        &history,
        &["can be undone", "3 tags and 3 manifests: latest, v1, v2"],
    );
    let restored = visitor
        .press(&history, "Undo the deletion")
        .expect_status(200);
    assert_in_order(&restored, &["<h1>Restored", ">latest<", "pushed again"]);

    assert_eq!(app.tags(), ["latest", "v1", "v2", "v3"]);
    app.assert_serves("v1", &index);
    app.assert_serves("latest", &image(3));
    assert_eq!(undo_buttons(&visitor), 0);
}

#[test]
fn two_deletions_in_the_same_second_are_undone_apart() {
    let registry = Registry::roadstead(Options::default());
    let (app, visitor) = (
        registry.repository("blue/app"),
        Visitor::anonymous(registry.client()),
    );
    for (tag, seed) in [("a1", 1), ("a2", 1), ("b1", 2), ("b2", 2), ("c", 3)] {
        app.push(tag, &image(seed));
    }
    for tag in ["a1", "b1"] {
        visitor.click_through(&format!("/ui/blue/app:{tag}"), &DELETE_IMAGE);
    }
    assert_eq!(undo_buttons(&visitor), 2);

    visitor
        .click_through(&format!("{HISTORY}:a2"), &["Undo the deletion"])
        .expect_status(303);
    assert_eq!(app.tags(), ["a1", "a2", "c"]);
    assert_eq!(undo_buttons(&visitor), 1);
}

#[test]
fn a_deleted_repository_is_found_by_those_who_may_restore_it() {
    let guarded = Guarded::start();
    super::access::push(&guarded, &["shop/app", "shop/app/cache", "shop/old"]);
    let [ann, bob] =
        ["ann", "bob"].map(|user| Visitor::log_in(guarded.registry.client(), user, "secret"));
    for path in ["/ui/shop/app", "/ui/shop/old"] {
        ann.click_through(path, &DELETE_REPOSITORY);
    }

    assert_in_order(
        &ann.get("/ui/shop/app").expect_status(404),
        &["was deleted", "History"],
    );
    let list = deleted_repositories(&ann);
    assert_in_order(&list, &[">shop/app<", "by ann", ">Undo<", ">shop/old<"]);
    assert_in_order(
        &ann.get("/ui/?q=old"),
        &["Only deleted", "/ui/-/history/shop/old"],
    );

    for page in [deleted_repositories(&bob), bob.get("/ui/?q=old")] {
        assert!(!page.text().contains("shop/old"), "{}", page.text());
    }
    let history = bob.get("/ui/-/history/shop/old");
    assert_in_order(&history, &["Only users who may push", " UTC</small>"]);
    assert!(!history.text().contains("by ann") && !history.text().contains(">Undo<"));

    ann.press(&list, "of shop/old").expect_status(303);
    ann.get("/ui/shop/old:v1").expect_status(200);
}

#[test]
fn no_page_offers_to_restore_a_collected_image() {
    roadstead_tests::shorten_protocol_times();
    let settings = "gc: {grace: 0s, window: 1s}
retention: {interval: 0, rules: [{repositories: [blue/**], tags: ['*'], keep: {newest: 1}}]}";
    let registry = Registry::roadstead(Options::default().yaml(settings));
    let (app, visitor) = (
        registry.repository("blue/app"),
        Visitor::anonymous(registry.client()),
    );
    app.push("old", &image(1));
    app.push("recent", &image(2));

    let question = visitor.press(&decisions(&visitor), "Run now");
    visitor.press(&question, "Remove 1 tag").expect_status(200);
    let offering = wait_for("the tag is removed", DEADLINE, || {
        Some(decisions(&visitor)).filter(|page| page.text().contains("Restore blue/app:old"))
    });
    visitor.click_through(
        &format!("/ui/blue/app@{}", image(1).root().digest),
        &DELETE_IMAGE,
    );
    assert_eq!(undo_buttons(&visitor), 1);
    assert_in_order(&decisions(&visitor), &["There is no tag to restore"]);

    command()
        .args(["garbage-collect", "--now"])
        .arg(registry.config())
        .ok();
    assert_eq!(undo_buttons(&visitor), 0);
    assert_in_order(&decisions(&visitor), &["There is no tag to restore"]);

    let refused = visitor
        .press(&offering, "Restore blue/app:old")
        .expect_status(409);
    assert_in_order(
        &refused,
        &["<h1>Not restored", ">old<", "not known in blue/app"],
    );
}
