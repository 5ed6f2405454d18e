//! An administrator frees a full disk from the pages.

use std::time::Duration;

use roadstead_tests::{
    Answer, Image, Options, Registry, shorten_protocol_times, wait_for, wait_until,
};

use super::{Guarded, Visitor, assert_in_order};
use crate::cluster::nodes::DEADLINE;
use crate::collecting::full::SmallDisk;
use crate::failures::session::pause;

const USAGE: &str = "/ui/-/usage";

fn usage(visitor: &Visitor) -> Answer {
    wait_for("the space is counted", DEADLINE, || {
        Some(visitor.get(USAGE)).filter(|page| page.text().contains("Counted "))
    })
}

#[test]
fn a_full_disk_is_freed_by_giving_up_the_undo_of_a_deleted_repository() {
    shorten_protocol_times();
    let disk = SmallDisk::with_inodes(1000);
    let settings = "history: {undo: 72h}\ngc: {grace: 0s, window: 1s}";
    let registry = Registry::roadstead(Options::default().root(disk.root()).yaml(settings));
    let sized = |seed, megabytes: usize| {
        Image::new(seed)
            .layers(1)
            .layer_size(megabytes * 1_000_000)
            .build()
    };

    let (kept, former) = (sized(1, 1), sized(2, 2));
    let app = registry.repository("app");
    app.push("v1", &former);
    app.push("v1", &kept);
    registry.repository("old").push("v1", &sized(3, 8));
    disk.fill();
    // Within `gc.window`, a layer may belong to a push in progress.
    pause(Duration::from_secs(3));

    let visitor = Visitor::anonymous(registry.client());
    visitor
        .click_through("/ui/old", &["Delete the repository"; 2])
        .expect_status(200);
    let page = usage(&visitor);
    assert_in_order(
        &page,
        &[
            "2 repositories take 11",
            "becomes free",
            "in 3 days",
            ">8.0 MB<",
            ">10",
        ],
    );
    assert_in_order(
        &page,
        &[
            "Largest repositories",
            ">old<",
            ">deleted<",
            ">8.0 MB<",
            ">app<",
            ">3.0 MB<",
        ],
    );

    let question = visitor.press(&page, "Give up undo in old");
    assert_in_order(
        &question,
        &["Give up 1 image of old?", "cannot be undone", "8.0 MB"],
    );
    assert_in_order(
        &visitor.press(&question, "Give up 1 image"),
        &["Gave up 1 image of old"],
    );

    let page = usage(&visitor);
    let freed = visitor.press(&page, "Free space now");
    assert_in_order(&freed, &["Give up undo…", "Freed 8.0 MB"]);
    assert!(!freed.text().contains('`'), "{}", freed.text());
    assert_in_order(
        &visitor.press(&page, "Free space now"),
        &["already sent", "Freed 8.0 MB"],
    );

    wait_until("pushes work", DEADLINE, || {
        let layer = sized(4, 1);
        let blob = &layer.blobs()[0];
        app.push_blob(&blob.bytes, &blob.digest).status == 201
    });
    app.assert_serves("v1", &kept);
    app.assert_serves(former.root().digest.as_str(), &former);
}

#[test]
fn an_undo_is_given_up_only_by_its_administrator_and_only_for_the_images_of_the_question() {
    let rules = "
    - {users: [ann], repositories: ['shop/**'], actions: [admin]}
    - {anonymous: true, repositories: ['**'], actions: [pull, push]}";
    let guarded = Guarded::with_rules(Options::default().yaml("history: {undo: 72h}"), rules);
    let push = |name: &str, seed| {
        guarded
            .registry
            .repository(name)
            .push("v1", &Image::new(seed).build());
    };
    for name in ["shop/app", "other/app"] {
        push(name, 1);
        push(name, 2);
    }

    let ann = Visitor::log_in(guarded.registry.client(), "ann", "secret");
    let page = usage(&ann);
    ann.submit(&page, USAGE, &[("forget", "other/app")])
        .expect_status(403);
    ann.submit(&page, USAGE, &[("forget", "**")])
        .expect_status(404);
    let bob = Visitor::log_in(guarded.registry.client(), "bob", "secret");
    bob.submit(&bob.get("/ui/"), USAGE, &[("forget", "shop/app")])
        .expect_status(405);

    let question = ann.press(&page, "Give up undo in shop/app");
    push("shop/app", 3);
    let again = ann.press(&question, "Give up 1 image");
    assert_in_order(&again, &["Give up 2 images", "have changed"]);
    assert_in_order(
        &ann.press(&again, "Give up 2 images"),
        &["Gave up 2 images"],
    );
}
