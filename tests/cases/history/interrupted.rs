//! A registry is killed between the change of a link and its entry. The next start completes the change.

use std::fs;
use std::path::Path;

use roadstead_tests::registry::command;
use roadstead_tests::site::FOLLOWING;
use roadstead_tests::{Options, Registry, Site, scratch, wait_until};
use roadstead_util::{parse_time, system_clock};
use serde_json::{Value, json};

use super::{digest, history};
use crate::cluster::nodes::DEADLINE;
use crate::operations::Receiver;
use crate::replication::sites::{APP, image};

const REPOSITORY: &str = "docker/registry/v2/repositories/team/app/_manifests";

/// `prod` gets the images 1 and 2. Then `change` runs while no entry can be saved, and the registry is killed.
fn killed_before_the_entry(root: &Path, change: impl FnOnce(&Registry)) {
    let mut registry = Registry::roadstead(Options::default().root(root));
    for seed in [1, 2] {
        registry.repository(APP).push("prod", &image(seed));
    }
    registry.stop();

    let batches = root.join("roadstead/replication/notes");
    fs::remove_dir(&batches).expect("the stop has compacted all batches");
    registry.restart();
    fs::write(&batches, "no directory").expect("a file");

    change(&registry);
    registry.kill();
    fs::remove_file(&batches).expect("the file");
}

/// The killed registry had no endpoint, so each event stems from the completion.
fn start_with(receiver: &Receiver, root: &Path) -> Registry {
    let settings = receiver.endpoint_settings();
    Registry::roadstead(Options::default().root(root).yaml(&settings))
}

fn last_changes(registry: &Registry, count: usize) -> Value {
    let changes = history(&registry.config(), APP).into_iter().take(count);
    changes
        .map(|change| json!([change["cause"], change["tag"], change["old"], change["new"]]))
        .collect()
}

fn restore(registry: &Registry, arguments: &[&str]) {
    let run = command().arg("restore").args(arguments).arg("--config");
    run.arg(registry.config()).ok();
}

#[test]
fn an_interrupted_push_gets_its_entry_its_event_and_its_undo() {
    let (receiver, root) = (Receiver::start(), scratch());
    killed_before_the_entry(root.path(), |registry| {
        registry.repository(APP).push("prod", &image(3));
    });

    let restarted = system_clock()();
    let registry = start_with(&receiver, root.path());
    let event = receiver.next();
    let time = event["timestamp"].as_str().and_then(parse_time);
    assert!(time.is_some_and(|time| time < restarted), "{event:#}");
    assert_eq!(event["action"], "push");
    assert_eq!(event["request"]["method"], "PUT");
    assert_eq!(event["target"]["tag"], "prod");
    assert_eq!(event["target"]["digest"], digest(3));
    assert_eq!(event["target"]["previousDigest"], digest(2));
    assert_eq!(event["target"]["size"], image(3).root().bytes.len());

    registry.repository(APP).push("prod", &image(3));
    let expected = json!([
        ["push", "prod", digest(2), digest(3)],
        ["push", "prod", digest(1), digest(2)],
    ]);
    assert_eq!(last_changes(&registry, 2), expected);

    restore(&registry, &["team/app:prod"]);
    registry.repository(APP).assert_serves("prod", &image(2));

    let intents = root.path().join("roadstead/intents");
    wait_until("no intent is left", DEADLINE, || {
        fs::read_dir(&intents).expect("a directory").count() == 0
    });
}

#[test]
fn an_interrupted_deletion_takes_a_late_tag_along_and_can_be_undone() {
    let (receiver, root) = (Receiver::start(), scratch());
    killed_before_the_entry(root.path(), |registry| {
        let deletion = registry.repository(APP).delete_manifest(&digest(2));
        deletion.expect_status(202);
    });

    // As if another node had tagged the image just before its link went.
    let late = root.path().join(REPOSITORY).join("tags/late/current");
    fs::create_dir_all(&late).expect("a directory");
    fs::write(late.join("link"), digest(2)).expect("a link");

    let registry = start_with(&receiver, root.path());
    let targets = [(); 3].map(|()| {
        let event = receiver.next();
        assert_eq!(event["action"], "delete");
        json!([event["target"]["digest"], event["target"]["tag"]])
    });
    let expected = [
        json!([digest(2), null]),
        json!([null, "prod"]),
        json!([null, "late"]),
    ];
    assert_eq!(targets, expected);
    assert!(registry.repository(APP).tags().is_empty());

    restore(&registry, &[APP, "--since", "1h", "--deletions"]);
    registry.repository(APP).assert_serves("prod", &image(2));
}

#[test]
fn a_change_that_never_reached_its_link_leaves_no_entry() {
    let (receiver, root) = (Receiver::start(), scratch());
    killed_before_the_entry(root.path(), |registry| {
        registry.repository(APP).push("prod", &image(3));
    });
    let link = root.path().join(REPOSITORY).join("tags/prod/current/link");
    fs::write(link, digest(2)).expect("a link");

    let registry = start_with(&receiver, root.path());
    let expected = json!([["push", "prod", digest(1), digest(2)]]);
    assert_eq!(last_changes(&registry, 1), expected);

    let deletion = registry.repository(APP).delete_manifest("prod");
    deletion.expect_status(202);
    assert_eq!(receiver.next()["action"], "delete");
}

/// The comparison at the start would take the tag for lost, and fetch it from the peer again.
#[test]
fn a_peer_follows_an_interrupted_deletion() {
    let (mut source, peer) = Site::pair(FOLLOWING);
    source.repository(APP).push("prod", &image(1));
    peer.wait_for_tag(APP, "prod", &image(1));

    let batches = source.root().join("roadstead/replication/notes");
    wait_until("the batches are compacted", DEADLINE, || {
        fs::remove_dir(&batches).is_ok()
    });
    fs::write(&batches, "no directory").expect("a file");

    let deletion = source.repository(APP).delete_manifest("prod");
    deletion.expect_status(202);
    source.kill();
    fs::remove_file(&batches).expect("the file");

    source.restart();
    peer.wait_for_no_tag(APP, "prod");
    assert_eq!(source.stored_tag(APP, "prod"), None);
}
