mod last_pulls;

use roadstead_config::{AnonymousPulls, MirrorCredentials, MirrorSettings};
use roadstead_util::system_clock;

use super::plan::KeepRules;
use super::*;

pub(super) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// Of a registry without requests.
fn settings(prefix: Option<&str>, rules: KeepRules) -> MirrorSettings {
    MirrorSettings {
        prefix: prefix.map(name),
        namespaces: Vec::new(),
        remote_url: "http://127.0.0.1:1".parse().unwrap(),
        credentials: MirrorCredentials::Anonymous,
        repositories: Vec::new(),
        anonymous: AnonymousPulls::All,
        freshness: Duration::ZERO,
        delay: Duration::ZERO,
        ttl: rules.ttl,
        cache_write_timeout: Duration::from_mins(1),
        max_size: rules.max_size,
        pinned: vec!["library/post*".to_owned()],
        bandwidth: None,
        realms: Vec::new(),
        ca_cert: None,
        identity: None,
    }
}

/// With the mirror `hub`.
pub(super) fn config(ttl: Option<Duration>, max_size: Option<u64>) -> Config {
    let rules = KeepRules { ttl, max_size };
    Config {
        mirrors: vec![settings(Some("hub"), rules)],
        ..Config::default()
    }
}

fn hours(ttl: u64) -> KeepRules {
    KeepRules {
        ttl: Some(Duration::from_hours(ttl)),
        max_size: None,
    }
}

#[test]
fn pins_are_written_for_names_of_the_mirrored_registry() {
    let is_pinned = |prefix: Option<&str>, repository: &str| {
        let mirror = MirrorCache::new(&settings(prefix, KeepRules::default()));
        mirror.is_pinned(&name(repository))
    };
    assert!(is_pinned(Some("hub"), "hub/library/postgres"));
    assert!(!is_pinned(Some("hub"), "hub/library/redis"));
    assert!(is_pinned(None, "library/postgres"));
    assert!(!is_pinned(None, "hub/library/postgres"));
}

#[test]
fn the_rules_of_the_longest_prefix_apply() {
    let config = Config {
        mirrors: vec![
            settings(Some("hub"), hours(1)),
            settings(Some("hub/slow"), hours(100)),
        ],
        ..Config::default()
    };
    let caches = MirrorCaches::new(&config, system_clock());
    let ttl = |repository| caches.mirror(&name(repository)).unwrap().rules.ttl;
    assert_eq!(ttl("hub/slow/a"), hours(100).ttl);
    assert_eq!(ttl("hub/other/a"), hours(1).ttl);
}
