use super::*;
use crate::Config;
use crate::LoadedConfig;

fn load_with(yaml: &str, variables: &[(&str, &str)]) -> Result<LoadedConfig, String> {
    let text = format!("version: 0.1\nstorage: inmemory\n{yaml}\n");
    let variables = variables.iter();
    let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Config::load(&text, variables).map_err(|mistakes| mistakes.to_string())
}

/// A section whose only peer has these keys beside `remoteurl`.
fn with_peer(keys: &str) -> String {
    format!("replication: {{site: eu, peers: {{us: {{remoteurl: 'https://us.example', {keys}}}}}}}")
}

fn peer(keys: &str) -> Result<PeerSettings, String> {
    let loaded = load_with(&with_peer(keys), &[])?;
    Ok(loaded.config.replication.unwrap().peers.remove(0))
}

const ALL: &str = "pull: [{repositories: ['**']}]";

#[test]
fn peers_have_logins_and_rules() {
    let loaded = Config::load(include_str!("../../samples/replication.yml"), []).unwrap();
    assert_eq!(loaded.warnings, []);
    let settings = loaded.config.replication.unwrap();
    assert_eq!(settings.site, "eu");
    assert_eq!(settings.max_records, 2_000_000);
    let [us, old, partner] = &settings.peers[..] else {
        panic!("{settings:?}");
    };
    assert_eq!(us.remote.bandwidth, Some(50_000_000));
    assert!(matches!(
        us.remote.credentials,
        MirrorCredentials::Password { .. }
    ));
    assert_eq!(us.pull[0].deletions, Deletions::Follow);
    assert_eq!(old.listing_interval(), Duration::from_mins(5));
    assert_eq!(old.comparison_interval(), Duration::from_mins(5));
    let rule = PullRule {
        repositories: vec!["apps/**".to_owned()],
        tags: vec!["v*".to_owned()],
        prefix: Some("partner".parse().unwrap()),
        deletions: Deletions::Ignore,
    };
    assert_eq!(partner.pull, [rule]);
    assert_eq!(partner.listing_interval(), LISTING_INTERVAL);
    assert!(settings.shares_tokens_with("us"));
    assert!(!settings.shares_tokens_with("old") && !settings.shares_tokens_with("eu"));
}

#[test]
fn a_site_needs_no_peers() {
    assert_eq!(load_with("", &[]).unwrap().config.replication, None);
    let loaded = load_with("replication: {site: eu}", &[]).unwrap();
    assert_eq!(loaded.config.replication.unwrap().peers, []);
}

#[test]
fn only_the_named_account_gets_tokens() {
    let keys = "username: eu, password: x, tokens: true, account: site-us";
    let loaded = load_with(&with_peer(keys), &[]).unwrap();
    let settings = loaded.config.replication.unwrap();
    assert!(settings.shares_tokens_with("site-us") && !settings.shares_tokens_with("us"));
}

#[test]
fn values_are_read_as_people_write_them() {
    for (text, bytes) in [
        ("50MB/s", Some(50_000_000)),
        ("50 MBps", Some(50_000_000)),
        ("1Mi", Some(1 << 20)),
        ("0", None),
    ] {
        let peer = peer(&format!("bandwidth: {text}, {ALL}")).unwrap();
        assert_eq!(peer.remote.bandwidth, bytes, "{text}");
    }
    let peer = peer("pull: {repositories: team/app, tags: v1, prefix: a/b/}").unwrap();
    assert_eq!(peer.pull[0].prefix, Some("a/b".parse().unwrap()));
    assert_eq!(peer.pull[0].tags, ["v1"]);
}

#[test]
fn a_mistake_of_a_peer_names_cause_and_remedy() {
    for (keys, expected) in [
        ("bandwidth: 100Mbit", "100 Mbit/s is 12.5MB"),
        ("bandwidth: 100Mbps", "counts bits"),
        ("bandwidth: 100Mb/s", "counts bits"),
        ("bandwidth: 50", "write for example 50MB"),
        ("bandwith: 50MB", "did you mean"),
        ("interval: 600", "30s, 10m or 24h"),
        ("interval: 0", "longer than zero"),
        ("username: eu", "password (line 3): is missing"),
        ("push: [a]", "under pull at the peer"),
        ("deletions: follow", "in a rule under a peer's pull"),
        ("insecure: true", "cacert"),
    ] {
        let mistakes = peer(&format!("{keys}, {ALL}")).unwrap_err();
        assert!(mistakes.contains(expected), "{keys}: {mistakes}");
    }
}

#[test]
fn a_rule_that_would_copy_other_images_than_meant_is_a_mistake() {
    for (rule, expected) in [
        ("", "pull (line 3): is missing"),
        ("team/app", "write a rule in place of the pattern"),
        ("{tags: [v1]}", "repositories (line 3): is missing"),
        ("{repositories: ['team/.*']}", "write \"team/**\""),
        ("{repositories: [a], tags: ['v.*']}", "write \"v*\""),
        ("{repositories: [a], tags: []}", "tags (line 3): is empty"),
        ("{repositories: [a], prefix: ''}", "is empty"),
        ("{repositories: [a], prefix: 'b/*'}", "without stars"),
        ("{repositories: [a], prefx: b}", "did you mean"),
        ("{repositories: [a], deletions: true}", "follow"),
    ] {
        let mistakes = peer(&format!("pull: [{rule}]")).unwrap_err();
        assert!(mistakes.contains(expected), "{rule}: {mistakes}");
    }
}

#[test]
fn a_mistake_of_the_section_names_cause_and_remedy() {
    for (yaml, expected) in [
        ("replication: {peers: {}}", "site (line 3): is missing"),
        ("replication: {site: EU West}", "such as eu-west"),
        ("replication: {site: eu, peers: {US: {}}}", "such as us"),
        ("replication: {site: eu, peers: {eu: {}}}", "this site"),
        ("replication: {site: eu, peers: {us: {}}}", "peer's URL"),
        ("replication: {site: eu, peers: [us]}", "under its name"),
        ("replication: {site: eu, pull: [a]}", "name of a peer"),
        (
            "replication: {site: eu}\nproxy: {remoteurl: 'https://a.example'}",
            "move proxy under mirrors",
        ),
    ] {
        let mistakes = load_with(yaml, &[]).unwrap_err();
        assert!(mistakes.contains(expected), "{yaml}: {mistakes}");
    }
}

#[test]
fn a_rule_must_not_copy_into_a_mirror() {
    for (rule, is_refused) in [
        ("repositories: ['docker.io/**']", true),
        ("repositories: ['**'], prefix: docker.io", true),
        ("repositories: [app], prefix: docker.io/team", true),
        ("repositories: ['**']", false),
        ("repositories: ['docker.io/**'], prefix: us", false),
        ("repositories: ['docker.iota/**']", false),
    ] {
        let section = with_peer(&format!("pull: [{{{rule}}}]"));
        let loaded = load_with(&format!("{section}\nmirrors: {{docker.io: {{}}}}"), &[]);
        let refusal = loaded.err().unwrap_or_default();
        assert_eq!(refusal.contains("a mirror's cache"), is_refused, "{rule}");
    }
}

#[test]
fn variables_set_peers() {
    let variables = [
        ("REGISTRY_REPLICATION_SITE", "eu"),
        ("REGISTRY_REPLICATION_PEERS_US_EAST_PASSWORD", "#S3cret"),
        ("REGISTRY_REPLICATION_PEERS_US_EAST_PULL_0_PREFIX", "us"),
        (
            "REGISTRY_REPLICATION_PEERS_US_EAST_PULL_0_REPOSITORIES",
            "**",
        ),
        ("REGISTRY_REPLICATION_PEERS_US_EAST_REMOTEURL", "http://us"),
        ("REGISTRY_REPLICATION_PEERS_US_EAST_USERNAME", "eu"),
    ];
    let loaded = load_with("", &variables).unwrap();
    let settings = loaded.config.replication.unwrap();
    let peer = settings.peer("us-east").unwrap();
    assert_eq!(peer.pull[0].repositories, ["**"]);
    let login = MirrorCredentials::Password {
        username: "eu".to_owned(),
        password: crate::Secret::from("#S3cret".to_owned()).into(),
    };
    assert_eq!(peer.remote.credentials, login);

    let mistyped = [("REGISTRY_REPLICATION_PEERS_US_PASWORD", "hunter2")];
    let mistakes = load_with(&with_peer(ALL), &mistyped).unwrap_err();
    assert!(mistakes.contains("PEERS_US_PASSWORD"), "{mistakes}");
    assert!(!mistakes.contains("hunter2"), "{mistakes}");
}

#[test]
fn a_peer_under_the_name_of_this_site_causes_a_warning() {
    let yaml = format!("{}\nhttp: {{host: 'https://us.example'}}", with_peer(ALL));
    let warnings = load_with(&yaml, &[]).unwrap().warnings;
    assert!(warnings[0].to_string().contains("may ask itself"));
}
