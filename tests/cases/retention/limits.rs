//! A repository that waits or fails does not stall the others.

use roadstead_tests::registry::command;
use roadstead_tests::{Content, Family, Options, Registry, wait_until};

use super::runs::{DEADLINE, retention};
use super::untagged::{digest, image};

fn serve(stopped: &Registry, interval: &str) -> Registry {
    let rule = "{repositories: ['**'], tags: [latest], keep: {always: true}, removeuntagged: true}, {repositories: ['**'], tags: ['*'], keep: {pushedwithin: 1ms}}";
    let keys = format!("gc: {{window: 0s}}\nretention: {{interval: {interval}, rules: [{rule}]}}");
    Registry::roadstead(Options::default().root(stopped.root()).yaml(&keys))
}

fn push_two_tags(registry: &Registry, name: &str) {
    for tag in ["latest", "old"] {
        registry.repository(name).push(tag, &image(1));
    }
}

/// Pushes 101 indexes without a tag.
fn push_untagged(registry: &Registry, seed: u64) {
    let (cache, part) = (registry.repository("cache"), image(seed));
    cache.push("latest", &part);
    for entries in 1..=101 {
        let index = Content::index(Family::Oci, &vec![part.clone(); entries]);
        cache
            .push_manifest(&digest(&index), index.root())
            .expect_status(201);
    }
}

#[test]
fn many_untagged_images_wait_alone_and_only_once() {
    let mut plain = Registry::roadstead(Options::default());
    push_untagged(&plain, 1);
    push_two_tags(&plain, "web");
    plain
        .repository("branch")
        .push(&digest(&image(1)), &image(1));
    plain.stop();
    let mut registry = serve(&plain, "1s");
    wait_until("the last repository is cleaned", DEADLINE / 6, || {
        registry.repository("web").tags() == ["latest"]
    });
    wait_until("the web UI counts as the run does", DEADLINE, || {
        let page = registry.client().get("/ui/-/retention").text();
        page.contains("102 untagged images wait")
    });
    let printed = retention(&registry.config(), &["run", "--include-digest-only"]);
    assert!(
        printed.contains("0 tags") && printed.contains("102 untagged images"),
        "{printed}"
    );
    registry.stop();

    plain.restart();
    push_untagged(&plain, 2);
    plain.stop();
    let registry = serve(&plain, "1s");
    wait_until("as many go without a confirmation", DEADLINE, || {
        registry.log().matches("removed an untagged").count() >= 101
    });
}

#[test]
fn an_unreadable_repository_is_skipped_and_reported() {
    let mut plain = Registry::roadstead(Options::default());
    for name in ["a", "web"] {
        push_two_tags(&plain, name);
    }
    plain.stop();
    let hash_of_a = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb";
    let records = plain
        .root()
        .join("roadstead/retention/restored")
        .join(hash_of_a);
    std::fs::create_dir_all(&records).expect("a directory");
    std::fs::write(records.join("1"), "torn").expect("a file");
    let registry = serve(&plain, "0");
    for action in ["preview", "run"] {
        let command = command().args(["retention", action, "--config"]);
        let printed = command.arg(registry.config()).fails().printed();
        assert!(
            printed.contains("a skipped: ") && printed.contains("web"),
            "{printed}"
        );
    }
    assert_eq!(registry.repository("a").tags(), ["latest", "old"]);
    assert_eq!(registry.repository("web").tags(), ["latest"]);
}
