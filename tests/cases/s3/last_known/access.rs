//! Logins, access rules and mirrors during an outage of the bucket.

use std::path::Path;

use roadstead_tests::{
    Fault, Image, MockUpstream, ProxyFault, Seaweed, UpstreamAuth, scratch, tools, wait_until,
};

use super::{SOON, STALE, Site, assert_unavailable, wait_until_saved};
use crate::auth::access_tokens::token;
use crate::blocked::{assert_blocked, block, platforms};

/// Ann and Bob, with the password `secret`.
fn users(directory: &Path) -> String {
    let (file, hash) = (
        directory.join("htpasswd"),
        bcrypt::hash("secret", 4).expect("a hash"),
    );
    std::fs::write(&file, format!("ann:{hash}\nbob:{hash}\n")).expect("a file");
    format!(
        "auth: {{htpasswd: {{realm: a, path: '{}'}}}}\n",
        file.display()
    )
}

fn status(site: &Site, login: &str, path: &str) -> u16 {
    let url = format!("{}/v2/{path}", site.registry.url());
    tools::curl(&["-u", login, &url]).answer.status
}

fn login_by_token(config: &Path, name: &str) -> String {
    let create =
        format!("create {name} --owner ann --repositories app --actions pull --expires 1d");
    let secret = token(config, &create.split(' ').collect::<Vec<_>>()).ok();
    format!("ann:{}", secret.text())
}

#[test]
fn passwords_tokens_and_access_rules_hold_during_an_outage_and_after_a_restart() {
    let (seaweed, home) = (Seaweed::start(), scratch());
    let rules = "access: {rules: [
  {repositories: [app], users: [ann], actions: [pull]},
  {repositories: [app], anonymous: true, actions: [push, pull]},
  {repositories: [bobs], users: [bob], actions: [pull]}]}";
    let yaml = users(home.path()) + rules;
    let (mut site, image) = (
        Site::start(&seaweed, Some(""), &yaml),
        Image::new(1).build(),
    );
    site.app().push("v1", &image);
    site.wait_until_cached(&image);
    let config = site.registry.config();
    let text = std::fs::read_to_string(&config).expect("a file");
    let closed = text.replace(
        "anonymous: true, actions: [push, pull]",
        "users: [ann], actions: [push]",
    );
    std::fs::write(&config, closed).expect("a file");
    site.registry.restart();
    let [kept, revoked, late] =
        ["kept", "revoked", "late"].map(|name| login_by_token(&config, name));
    token(&config, &["revoke", "revoked"]).ok();
    site.fail(ProxyFault::Down);
    // It may report that the storage lacks the revocation.
    token(&config, &["revoke", "late"]).output();
    let layer = format!("blobs/{}", image.blobs()[1].digest);
    for is_restarted in [false, true] {
        if is_restarted {
            site.crash_in_outage();
        }
        for content in ["manifests/v1", &layer] {
            let path = format!("app/{content}");
            let logins = [
                "ann:secret",
                &kept,
                &revoked,
                &late,
                "ann:wrong",
                "bob:secret",
            ];
            let statuses = logins.map(|login| status(&site, login, &path));
            assert_eq!(statuses, [200, 200, 401, 401, 401, 403], "{is_restarted}");
            site.registry
                .client()
                .get(&format!("/v2/{path}"))
                .expect_status(401);
            assert_eq!(status(&site, "bob:secret", &format!("bobs/{content}")), 503);
        }
    }
}

#[test]
fn tokens_hold_in_an_outage_that_follows_a_crash_right_after_the_start() {
    let (seaweed, home) = (Seaweed::start(), scratch());
    let mut site = Site::start(&seaweed, Some(""), &users(home.path()));
    let login = login_by_token(&site.registry.config(), "kept");
    // Sooner than the periodic save.
    wait_until("the notes name the tokens", SOON * 2 / 3, || {
        let links_file = std::fs::read_to_string(site.links_file());
        links_file.is_ok_and(|links_file| links_file.contains("\"token_files\":["))
    });
    site.registry.kill();
    site.proxy.set(ProxyFault::Down);
    site.registry.restart();
    assert_eq!(status(&site, &login, ""), 200);
}

#[test]
fn a_mirror_serves_its_cached_and_public_images_without_its_bucket_and_its_upstream() {
    let (seaweed, home, hub) = (Seaweed::start(), scratch(), MockUpstream::start());
    let [open, private, newer] = [1, 2, 3].map(|seed| Image::new(seed).build());
    hub.push("team/open", "v1", &open);
    hub.push("team/open", "moved", &open);
    hub.push("team/private", "v1", &private);
    hub.make_private("team/private");
    hub.require(UpstreamAuth::Bearer);
    let yaml = format!(
        "{}access: {{rules: [{{repositories: ['**'], anonymous: true, users: ['*'], actions: [pull]}}]}}
mirrors: {{hub: {{remoteurl: '{}', username: mirror, password: upstream-secret, anonymous: public, freshness: 0}}}}",
        users(home.path()),
        hub.url()
    );
    let mut site = Site::start(&seaweed, Some(""), &yaml);
    let mirrored = |site: &Site| site.registry.repository("hub/team/open");
    mirrored(&site).manifest("moved").expect_status(200);
    mirrored(&site).assert_serves("v1", &open);
    assert_eq!(
        status(&site, "ann:secret", "hub/team/private/manifests/v1"),
        200
    );
    site.wait_until_cached(&open);
    for blob in open.blobs() {
        wait_until_saved(&site.links_file(), &format!("blob {}", blob.digest));
    }
    wait_until_saved(&site.links_file(), &private.root().digest.to_string());
    wait_until("all notes are confirmed", SOON, || {
        !std::fs::read_to_string(site.links_file())
            .expect("a file")
            .contains("\n0 ")
    });

    // The upstream is newer than the known links.
    site.fail(ProxyFault::Down);
    hub.push("team/open", "moved", &newer);
    let answer = mirrored(&site).manifest("moved").expect_status(200);
    assert!(answer.body == newer.root().bytes && answer.header(STALE).is_none());
    assert_unavailable(&mirrored(&site), &["never"]);

    hub.fail(Fault::Status(503));
    site.registry.restart();
    mirrored(&site).assert_serves("v1", &open);
    mirrored(&site).manifest("v1").expect_header(STALE);
    assert_unavailable(&mirrored(&site), &["moved"]);
    assert_unavailable(&site.registry.repository("hub/team/private"), &["v1"]);
    assert_eq!(
        status(&site, "ann:secret", "hub/team/private/manifests/v1"),
        200
    );

    let config = site.registry.config();
    let text = std::fs::read_to_string(&config).expect("a file");
    let without_login = text.replace("username: mirror, password: upstream-secret, ", "");
    assert_ne!(text, without_login);
    std::fs::write(&config, without_login).expect("a file");
    site.registry.restart();
    mirrored(&site).manifest("v1").expect_header(STALE);
    assert_unavailable(&site.registry.repository("hub/team/private"), &["v1"]);
}

#[test]
fn an_index_that_is_blocked_during_an_outage_is_refused_with_its_platforms() {
    let (seaweed, index) = (Seaweed::start(), platforms(1));
    let mut site = Site::start(&seaweed, Some(""), "");
    site.app().push("v1", &index);
    site.wait_until_cached(&index);
    let platform = index.root_and_children().1[0].digest.as_str();
    site.fail(ProxyFault::Down);
    site.app().manifest(platform).expect_status(200);
    block(&mut site.registry, index.root());
    site.crash_in_outage();
    assert_blocked(site.app().manifest(platform));
    assert_blocked(site.app().manifest("v1"));
}

#[test]
fn an_idle_registry_finds_a_revocation_that_another_machine_has_left_in_the_bucket() {
    let (seaweed, home) = (Seaweed::start(), scratch());
    let site = Site::start(&seaweed, None, &users(home.path()));
    let login = login_by_token(&site.registry.config(), "leaked");
    assert_eq!(status(&site, &login, ""), 200);
    site.proxy.seen();
    let revoke = token(&site.registry.config(), &["revoke", "leaked"]);
    revoke
        .env("REGISTRY_METADATA_DIR", home.path().as_os_str())
        .ok();
    let is_wakeup = |it: &String| it.starts_with("PUT") && it.contains("/for-the-leader");
    assert!(site.proxy.seen().iter().any(is_wakeup));
    wait_until("the token is refused", SOON, || {
        status(&site, &login, "") == 401
    });
}
