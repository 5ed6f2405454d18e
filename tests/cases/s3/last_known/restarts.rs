//! A single registry in outages that are long, or that it starts in.

use std::process::Command;

use roadstead_tests::process::Process;
use roadstead_tests::{Fault, Image, MockUpstream, ProxyFault, Seaweed, registry, wait_until};

use super::{SOON, Site, assert_unavailable, digest_of, rewrite, wait_until_saved};

#[test]
fn a_restart_serves_what_retention_and_a_waiting_collection_keep() {
    let seaweed = Seaweed::start();
    let yaml = "gc: {grace: 0s, window: 1h, untagged: true}
retention: {rules: [{repositories: [app], tags: [kept], keep: {always: true}}, {repositories: [app], tags: ['*'], keep: {pushedwithin: 1ms}}]}";
    let mut site = Site::start(&seaweed, Some(""), yaml);
    let [kept, untagged] = [1, 2].map(|seed| Image::new(seed).layers(1).build());
    for (tag, content) in [("kept", &untagged), ("kept", &kept), ("expired", &kept)] {
        site.app().push(tag, content);
    }
    site.wait_until_cached(&kept);
    wait_until_saved(&site.links_file(), "tag expired");
    let retention = registry::command().args(["retention", "run", "--config"]);
    retention.arg(site.registry.config()).ok();
    let saved = std::fs::read_to_string(site.links_file()).expect("a file");
    assert!(!saved.contains("tag expired"));
    let mut collect = Command::new(registry::program());
    collect
        .args(["garbage-collect", "-m"])
        .arg(site.registry.config());
    collect.env_clear().current_dir(site.home.path());
    let mut asking = Process::start(collect, &site.home.path().join("command.log"));
    wait_until("an image is condemned", SOON, || {
        let log = site.registry.log();
        log.contains("garbage collection: condemned")
    });
    asking.kill();
    site.registry.kill();
    site.proxy.set(ProxyFault::Down);
    site.registry.restart();
    site.app().assert_serves("kept", &kept);
    assert_unavailable(&site.app(), &["expired", &digest_of(&untagged)]);
}

#[test]
fn official_images_keep_their_short_names_over_a_restart() {
    let (seaweed, hub) = (Seaweed::start(), MockUpstream::start());
    let image = Image::new(1).layers(1).build();
    hub.push("library/alpine", "v1", &image);
    let url = hub.url();
    let yaml = format!("mirrors: {{hub: {{remoteurl: '{url}', ns: [docker.io]}}}}");
    let mut site = Site::start(&seaweed, Some(""), &yaml);
    let short = |site: &Site| site.registry.repository("hub/alpine");
    short(&site).assert_serves("v1", &image);
    site.wait_until_cached(&image);
    for blob in image.blobs() {
        wait_until_saved(&site.links_file(), &format!("blob {}", blob.digest));
    }
    wait_until(
        "the tag is noted, and all notes are confirmed",
        SOON,
        || {
            short(&site).manifest("v1");
            let links_file = std::fs::read_to_string(site.links_file()).expect("a file");
            links_file.contains("tag v1") && !links_file.contains("\n0 ")
        },
    );
    site.fail(ProxyFault::Down);
    hub.fail(Fault::Status(503));
    site.crash_in_outage();
    short(&site).assert_serves("v1", &image);
}

#[test]
fn nothing_is_served_after_the_stale_time() {
    let seaweed = Seaweed::start();
    let (site, image) = (
        Site::start(&seaweed, Some("stale: 1s"), ""),
        Image::new(1).build(),
    );
    site.app().push("v1", &image);
    site.fail(ProxyFault::Down);
    wait_until("the tag is too old", SOON, || {
        site.app().manifest("v1").status == 503
    });
}

#[test]
fn a_restart_does_not_begin_the_stale_time_again() {
    let seaweed = Seaweed::start();
    let mut site = Site::start(&seaweed, Some("stale: 100s"), "");
    let image = Image::new(1).layers(1).build();
    site.app().push("v1", &image);
    site.wait_until_cached(&image);
    site.fail(ProxyFault::Down);
    site.crash_in_outage();
    site.app().manifest("v1").expect_status(200);
    site.registry.kill();
    let earlier = |word: &str| match word.trim_end_matches([' ', ',']).parse::<u64>() {
        Ok(time) if time > 1 << 30 => word.replace(&time.to_string(), &(time - 110).to_string()),
        _ => word.to_owned(),
    };
    rewrite(&site.links_file(), |line| {
        line.split_inclusive([' ', ':', ',']).map(earlier).collect()
    });
    for _ in 0..2 {
        site.registry.restart();
        assert_unavailable(&site.app(), &["v1"]);
        site.registry.kill();
    }
}

#[test]
fn a_crash_right_after_a_move_does_not_bring_the_former_image_back() {
    let seaweed = Seaweed::start();
    let mut site = Site::start(&seaweed, Some(""), "");
    let [old, new] = [1, 2].map(|seed| Image::new(seed).layers(1).build());
    let (app, tags) = (site.app(), ["a", "b", "c", "d", "e", "f"]);
    app.push("kept", &new);
    for tag in tags {
        app.push(tag, &old);
    }
    site.wait_until_cached(&new);
    site.wait_until_cached(&old);
    wait_until_saved(&site.links_file(), "tag f");
    // The disk as a crash would leave it after each answer.
    let files = tags.map(|tag| {
        app.push_manifest(tag, new.root()).expect_status(201);
        std::fs::read(site.links_file()).expect("a file")
    });
    site.proxy.set(ProxyFault::Down);
    for (tag, file) in tags.into_iter().zip(files).skip(3) {
        site.registry.kill();
        std::fs::write(site.links_file(), file).expect("a file");
        site.registry.restart();
        site.app().manifest("kept").expect_status(200);
        let answer = site.app().manifest(tag);
        let is_current = answer.status == 503 || answer.body == new.root().bytes;
        assert!(is_current, "{tag} has its former image");
    }
}

#[test]
fn an_evicted_image_leaves_the_saved_links_before_the_command_ends() {
    let (seaweed, hub) = (Seaweed::start(), MockUpstream::start());
    hub.push("team/app", "withdrawn", &Image::new(1).layers(1).build());
    let yaml = format!("mirrors: {{hub: {{remoteurl: '{}'}}}}", hub.url());
    let site = Site::start(&seaweed, Some(""), &yaml);
    let is_known = || {
        let links_file = std::fs::read_to_string(site.links_file());
        links_file.is_ok_and(|links_file| links_file.contains("tag withdrawn"))
    };
    wait_until("the tag is noted", SOON, || {
        site.registry
            .repository("hub/team/app")
            .manifest("withdrawn");
        is_known()
    });
    let evict = registry::command().args(["mirror", "evict", "hub/team/app:withdrawn", "--config"]);
    evict.arg(site.registry.config()).ok();
    assert!(!is_known());
}
