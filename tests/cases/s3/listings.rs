//! A listing that says it is incomplete is followed, or fails.

use roadstead_mock_http::MockServer;
use roadstead_tests::{Image, Options, Registry, Run, Seaweed, registry, seaweed, short_pages};

use super::{SOON, serve};
use crate::cluster::nodes::Cluster;

const TAGS: [&str; 6] = ["build1", "build2", "build3", "build4", "build5", "prod"];

/// Each tag has an image of its own.
fn filled() -> Seaweed {
    let seaweed = Seaweed::start();
    let mut registry = serve(&seaweed, "root");
    for (seed, tag) in (1..).zip(TAGS) {
        registry
            .repository("app")
            .push(tag, &Image::new(seed).build());
    }
    registry.stop();
    seaweed
}

fn storage(gate: &MockServer) -> String {
    seaweed::storage(&gate.addr().to_string(), "root")
}

fn collection(registry: &mut Registry) -> Run {
    registry.stop();
    let config = registry.config();
    let command = registry::command()
        .args(["garbage-collect", "-m"])
        .arg(&config);
    command
        .dir(config.parent().expect("a directory"))
        .deadline(SOON)
}

#[test]
fn a_listing_without_a_token_is_followed() {
    let seaweed = filled();
    let gate = short_pages::before(seaweed.addr(), 3, "");
    let mut registry = Registry::roadstead(Options::default().storage(storage(&gate)));
    collection(&mut registry).ok();

    let gate = short_pages::before(seaweed.addr(), 2, "<NextContinuationToken/><NextMarker/>");
    let mut cluster = Cluster::start(0);
    cluster.store_in(storage(&gate));
    cluster.add();
    let app = cluster.node(0).repository("app");
    app.assert_serves("prod", &Image::new(6).build());
    assert_eq!(app.tags(), TAGS);
    let page = app.client().get("/v2/app/tags/list?n=4&last=build2");
    assert_eq!(page.json()["tags"], serde_json::json!(TAGS[2..]));
}

#[test]
fn a_listing_that_does_not_continue_fails_the_collection() {
    let seaweed = filled();
    for gate in [
        short_pages::cut_before(seaweed.addr()),
        short_pages::before(seaweed.addr(), 0, ""),
        short_pages::before(
            seaweed.addr(),
            2,
            "<NextContinuationToken>a</NextContinuationToken>",
        ),
    ] {
        let mut registry = Registry::roadstead(Options::default().storage(storage(&gate)));
        let output = collection(&mut registry).fails().printed();
        assert!(output.contains("is incomplete"), "{output}");
    }
    serve(&seaweed, "root")
        .repository("app")
        .assert_serves("prod", &Image::new(6).build());
}
