//! Settings that do not work as they were meant.

use roadstead_tests::site::peer;
use roadstead_tests::{Options, Registry, Site};

use super::sites::{APP, image, status_when};

#[test]
fn sites_that_copy_each_others_copies_under_a_prefix_stop_and_say_so() {
    let (mut eu, mut us) = (Site::new("eu"), Site::new("us"));
    let rules = |prefix: &str| format!("pull: [{{repositories: ['**'], prefix: {prefix}}}]");
    eu.start(Options::default(), &[us.as_peer(&rules("us"))]);
    us.start(Options::default(), &[eu.as_peer(&rules("eu"))]);
    us.repository(APP).push("v1", &image(1));
    status_when(&eu, "the status names the circle", |peer| {
        peer["hints"].to_string().contains("circle") && peer["state"] == "current"
    });
    let tags: Vec<String> = eu.stored_tags().into_keys().collect();
    assert_eq!(tags, ["us/eu/us/team/app:v1", "us/team/app:v1"]);
    eu.command(&["replication", "verify"]).ok();
}

#[test]
fn the_status_names_a_repository_of_the_rules_that_the_peer_lacks() {
    for name in [APP, "team/**"] {
        assert_hint_until_the_first_push(name);
    }
}

fn assert_hint_until_the_first_push(name: &str) {
    let keys = &format!("interval: 1s\npull: [{{repositories: ['{name}']}}]");
    let (us, eu) = Site::one_way(keys);
    let (listed, mut other) = (Registry::roadstead(Options::default()), Site::new("other"));
    other.start(Options::default(), &[peer("old", &listed.url(), keys)]);
    for is_absent in [true, false] {
        for site in [&eu, &other] {
            status_when(site, "the hint agrees with the peer", |peer| {
                peer["hints"]
                    .to_string()
                    .contains(&format!("rules name {name},"))
                    == is_absent
            });
        }
        for source in [&*us, &listed] {
            source.repository(APP).push("v1", &image(1));
        }
    }
}

#[test]
fn check_tells_that_the_peer_refuses_its_access_tokens() {
    let (_us, eu) = Site::one_way("tokens: true");
    let check = roadstead_tests::registry::command().args(["check", "--connect"]);
    let printed = check.arg(eu.config()).fails().printed();
    assert!(printed.contains("tokens: true at both sites"), "{printed}");
}
