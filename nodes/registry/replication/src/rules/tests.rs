use roadstead_config::Config;
use roadstead_oci::Algorithm;

use super::*;

fn rules(pull: &str) -> PullRules {
    let text = format!(
        "version: 0.1\nstorage: inmemory\nmirrors: {{docker.io: {{}}}}\n\
         replication: {{site: eu, peers: {{us: {{remoteurl: 'http://us', pull: [{pull}]}}}}}}"
    );
    let config = Config::load(&text, []).unwrap().config;
    PullRules::new(&config.replication.unwrap().peers[0], &config.mirrors)
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn tag(text: &str) -> Tag {
    text.parse().unwrap()
}

fn local(rules: &PullRules, remote: &str) -> Option<String> {
    let selection = rules.of_remote(&name(remote))?;
    assert_eq!(rules.of_local(&selection.local)?.remote, name(remote));
    Some(selection.local.to_string())
}

#[test]
fn the_first_matching_rule_names_a_repository() {
    let rules = rules("{repositories: ['apps/**'], prefix: partner}, {repositories: ['**']}");
    assert_eq!(local(&rules, "apps/a").unwrap(), "partner/apps/a");
    assert_eq!(local(&rules, "team/a").unwrap(), "team/a");
    assert!(rules.of_local(&name("apps/a")).is_none());
    assert_eq!(local(&rules, &format!("apps/{}", "a".repeat(250))), None);
}

#[test]
fn two_repositories_never_get_one_name() {
    let rules = rules("{repositories: ['apps/**'], prefix: partner}, {repositories: ['**']}");
    assert_eq!(local(&rules, "partner/apps/a"), None);
    assert_eq!(local(&rules, "partner/b").unwrap(), "partner/b");
}

#[test]
fn a_name_that_has_the_prefix_twice_is_left_out_with_advice() {
    let rules = rules("{repositories: ['**'], prefix: us}");
    for ordinary in ["us/app", "us/us", "bus/us/app", "us/user/app"] {
        assert!(local(&rules, ordinary).is_some(), "{ordinary}");
    }
    assert!(rules.of_local(&name("us/us/us/app")).is_none());
    assert_eq!(rules.advice(None), None);
    for returned in ["us/us/app", "eu/us/eu/us/app"] {
        assert_eq!(local(&rules, returned), None);
    }
    assert!(rules.advice(None).unwrap().contains("circle"));
}

#[test]
fn the_names_of_mirrors_are_left_out() {
    let rules = rules("{repositories: ['**']}");
    assert_eq!(local(&rules, "docker.io/library/nginx"), None);
    assert!(rules.of_local(&name("docker.io/library/nginx")).is_none());
    assert!(local(&rules, "docker.iota/a").is_some());
}

#[test]
fn signatures_follow_their_image_in_spite_of_a_filter() {
    let rules = rules("{repositories: [a], tags: ['v*']}, {repositories: [a], tags: [latest]}");
    let selection = rules.of_remote(&name("a")).unwrap();
    assert!(!selection.has_all_tags());
    assert_eq!(selection.tag(&tag("v1")), TagChoice::Take);
    assert_eq!(selection.tag(&tag("latest")), TagChoice::Take);
    assert_eq!(selection.tag(&tag("dev")), TagChoice::Skip);
    let image = Digest::of(Algorithm::Sha256, b"an image");
    for ending in ["", ".sig", ".att", ".sbom"] {
        let attached = tag(&format!("sha256-{}{ending}", image.hex()));
        let expected = TagChoice::WithSubject(image.clone());
        assert_eq!(selection.tag(&attached), expected);
    }
}

#[test]
fn a_deletion_is_followed_only_if_all_its_rules_say_so() {
    let rules = rules(
        "{repositories: ['*'], tags: ['v*', dev], deletions: follow}, {repositories: [a], tags: ['v*']}",
    );
    let follows = |repository, deleted: Option<&str>| {
        let selection = rules.of_remote(&name(repository)).unwrap();
        selection.follows_deletion(deleted.map(tag).as_ref())
    };
    assert!(follows("a", Some("dev")) && follows("b", Some("v1")) && follows("b", None));
    assert!(!follows("a", Some("v1")) && !follows("a", None) && !follows("b", Some("other")));
}

#[test]
fn names_without_stars_need_no_catalog() {
    let literal = rules("{repositories: [b, a]}, {repositories: [a]}");
    assert_eq!(literal.literal_names(), [name("a"), name("b")]);
    assert!(!literal.needs_catalog());
    let wide = rules("{repositories: [b, 'a*']}");
    assert!(wide.needs_catalog());
}
