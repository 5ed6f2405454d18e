//! The rows of the history, in the command and in the web UI.

use roadstead_tests::registry::command;
use roadstead_tests::{Content, Family, Options, Registry};

use crate::retention::untagged::{collect, digest, image, referrer};
use crate::web::{Visitor, between, delete_repository};

const PAGE: &str = "/ui/-/history/app";

#[track_caller]
fn printed(registry: &Registry, words: &str) -> String {
    let run = command().args(words.split(' ')).arg("--config");
    run.arg(registry.config()).ok().text()
}

fn short(content: &Content) -> String {
    content.root().digest.hex().chars().take(12).collect()
}

fn buttons(registry: &Registry) -> usize {
    let page = registry.client().get(PAGE).expect_status(200);
    page.text().matches(">Restore<").count()
}

#[test]
fn an_action_on_a_signed_image_is_one_row_and_a_repository_returns_at_once() {
    let mut registry = Registry::roadstead(Options::default());
    let (app, visitor) = (
        registry.repository("app"),
        Visitor::anonymous(registry.client()),
    );
    let index = Content::index(Family::Oci, &[1, 2].map(image));
    let sbom = referrer(3, &index);
    app.push("v1", &index);
    app.push(&digest(&sbom), &sbom);
    for (seed, signed) in [(4, &index), (5, &image(1))] {
        let tag = format!("sha256-{}.sig", signed.root().digest.hex());
        app.push(&tag, &image(seed));
    }
    app.push(&digest(&image(9)), &image(9));
    delete_repository(registry.client(), "app");
    let table = printed(&registry, "history app");
    // The untagged image is no part of `v1`.
    assert_eq!(table.matches("web UI").count(), 2, "{table}");
    assert!(table.contains("with 5 more manifests") && table.contains(&short(&image(9))));
    assert!(table.lines().all(|it| it.len() <= 100), "{table}");
    assert_eq!(buttons(&registry), 2);

    let page = visitor.get(PAGE);
    let [from, to] = ["from", "to"].map(|it| between(&page, &format!("\"{it}\" value=\""), '"'));
    let fields = [
        ("name", "app"),
        ("from", &from),
        ("to", &to),
        ("by", "anyone"),
    ];
    visitor
        .submit(&page, "/ui/-/restore", &fields)
        .expect_status(303);
    app.assert_serves("v1", &index);
    assert_eq!((app.tags().len(), buttons(&registry)), (3, 0));
    assert!(!visitor.get(PAGE).text().contains(">Undo<"));
    assert_eq!(
        printed(&registry, "history app")
            .matches("restored")
            .count(),
        2
    );

    delete_repository(registry.client(), "app");
    registry.stop();
    collect(&registry, &["-m"]);
    registry.restart();
    assert_eq!(
        printed(&registry, "history app").matches("deleted").count(),
        2
    );
    assert!(!registry.client().get(PAGE).text().contains(">Restore"));
}

#[test]
fn a_collected_image_is_marked_and_has_no_button() {
    let mut registry = Registry::roadstead(Options::default());
    for seed in [1, 2] {
        registry.repository("app").push("v1", &image(seed));
    }
    assert_eq!(buttons(&registry), 1);
    registry.stop();
    collect(&registry, &["-m"]);
    registry.restart();
    assert_eq!(buttons(&registry), 0);
    assert!(registry.client().get(PAGE).text().contains("(collected)"));
    assert!(printed(&registry, "history app").contains(&(short(&image(1)) + "*")));
    assert_eq!(
        super::history(&registry.config(), "app")[0]["collected"],
        true
    );
}

#[test]
fn commands_take_the_digests_and_times_that_the_history_prints() {
    let registry = Registry::roadstead(Options::default());
    let (app, [one, two]) = (
        registry.repository("app"),
        [1, 2].map(|it| short(&image(it))),
    );
    for (tag, seed) in [("v1", 1), ("other", 3), ("v1", 2)] {
        app.push(tag, &image(seed));
    }
    let table = printed(&registry, &format!("history app@{one}"));
    assert!(
        table.matches(" v1 ").count() == 2 && !table.contains("other"),
        "{table}"
    );
    let newest = printed(&registry, "history app --limit 1");
    assert!(newest.matches("pushed").count() == 1 && newest.contains("older"));
    let time = newest.split_whitespace().nth(6).expect("a time");
    assert_eq!(
        printed(&registry, &format!("restore app --since {time} --dry-run")).trim(),
        format!("app:v1 would be restored: {one}, replacing {two}")
    );
    printed(&registry, &format!("restore app --since {time}"));
    app.assert_serves("v1", &image(1));
    printed(&registry, &format!("restore app:v1 --digest {two}"));
    app.assert_serves("v1", &image(2));
}
