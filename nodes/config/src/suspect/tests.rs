//! Each kind of doubtful setting, and settings that only look like one.

use std::time::Duration;

use crate::{Config, LoadedConfig};

const RULE: &str = "{repositories: [team/**], tags: [v*], keep: {newest: 1}}";

/// A file in which every section removes content.
const ALL: &str = "version: 0.1
storage:
  inmemory:
  maintenance:
    uploadpurging:
      enabled: true
      age: 2d
      interval: 1h
      dryrun: false
gc:
  interval: 1w
  grace: 3d
immutable:
  - repositories: [base/**]
    tags: [v1.*]
mirrors:
  a.example:
    ttl: 30d
    maxsize: 50GB
    pinned: [library/*]
  a.example.org:
    username:
retention:
  undo: 2w
  rules:
    - repositories: [team/**]
      tags: [v*]
      keep:
        newest: 5
        pushedwithin: 7 days
http:
  addr: :5000
";

fn load(text: &str, variables: &[(&str, &str)]) -> LoadedConfig {
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Config::load(text, variables).unwrap_or_else(|mistakes| panic!("{text}{mistakes}"))
}

/// The parts of [`ALL`] that remove nothing.
fn switched_off(config: &Config) -> String {
    let retention = config.retention.as_ref();
    let mut parts = vec![
        ("purge".to_owned(), config.storage.upload_purging.enabled),
        ("gc".to_owned(), config.gc.interval.is_some()),
        (
            "retention".to_owned(),
            retention.is_some_and(|it| it.interval.is_some()),
        ),
    ];
    for mirror in &config.mirrors {
        let removes = mirror.ttl.is_some() || mirror.max_size.is_some();
        parts.push((mirror.prefix.as_ref().unwrap().to_string(), removes));
    }
    let off = parts.into_iter().filter(|(_, removes)| !removes);
    off.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

/// Replaces a text in [`ALL`], and expects these parts to be off, and these words in the check.
#[track_caller]
fn assert_suspects(cases: &[(&str, &str, &str, &str)]) {
    for (from, to, off, words) in cases {
        assert!(ALL.contains(from), "{from}");
        let loaded = load(&ALL.replacen(from, to, 1), &[]);
        assert_eq!(switched_off(&loaded.config), *off, "{to}");
        let mistakes = loaded.without_suspects().expect_err(to).to_string();
        assert!(mistakes.contains(words), "{to}: {mistakes}");
    }
}

#[test]
fn proper_settings_switch_nothing_off() {
    let anchors = "version: 0.1\nretention-defaults: &keep {newest: 1}\nttl: &ttl 1h\n";
    for text in [
        ALL.to_owned(),
        ALL.replace("version: 0.1\n", anchors),
        format!(
            "{ALL}  ttl: 1h\n  addr: :5001\nlog: {{retention: 30d}}\nowner: me\n---\nnote: a\n"
        ),
        format!("{ALL}proxy: {{remoteurl: '', ttl: ''}}\n"),
        ALL.replace("storage:\n", "storage: filesystem\nstorage:\n"),
        ALL.replace("[v*]", "[nightly.*]")
            .replace("v1.*", "release.*"),
        ALL.replace("30d", "604800000000000"),
        ALL.replace(" 30d", "")
            .replace(" false", "")
            .replace("3d", "~"),
        ALL.replace("undo: 2w", "undo: 0\n  ignorepulls: []"),
    ] {
        let loaded = load(&text, &[]).without_suspects();
        let loaded = loaded.unwrap_or_else(|mistakes| panic!("{text}{mistakes}"));
        assert_eq!(switched_off(&loaded.config), "");
    }
}

#[test]
fn an_unknown_key_switches_its_section_off() {
    assert_suspects(&[
        (
            "undo: 2w",
            "dryrun: true",
            "retention",
            "retention.dryrun (line 24): is not a setting; write interval: 0",
        ),
        (
            "undo: 2w",
            "enabled: false",
            "retention",
            "retention preview",
        ),
        ("undo: 2w", "Undo: 2w", "retention", "did you mean undo?"),
        (
            "tags: [v*]",
            "tags: [v*]\n      exclude: [v1]",
            "retention",
            "always: true",
        ),
        ("grace", "grase", "gc", "gc.grase (line 12)"),
        ("dryrun", "dry-run", "purge", "did you mean dryrun?"),
        ("pinned", "pined", "a.example", "did you mean pinned?"),
        (
            "username:",
            "tll: 0",
            "a.example.org",
            "mirrors.a.example.org.tll",
        ),
        (
            "tags: [v1.*]",
            "tags: [v1.*]\n    tag: [v2]",
            "retention",
            "immutable[0].tag",
        ),
    ]);
}

#[test]
fn a_misplaced_or_misspelt_key_switches_its_section_off() {
    assert_suspects(&[
        (
            "        pushedwithin",
            "      pushedwithin",
            "retention",
            "indent it below the keep",
        ),
        (
            "        pushedwithin",
            "pushedwithin",
            "retention",
            "pushedwithin (line 30)",
        ),
        ("  grace", "grace", "gc", "indent it below its section"),
        (
            "      dryrun: false",
            "    dryrun: true",
            "purge",
            "storage.maintenance.dryrun",
        ),
        (
            "    pinned: [library/*]\n  a.example.org:\n    username:",
            "pinned: [a]",
            "a.example",
            "pinned (line 20)",
        ),
        ("addr: :5000", "undo: 90d", "retention", "http.undo"),
        (
            "addr: :5000",
            "immutable: [{tags: [a]}]",
            "retention",
            "its path is immutable",
        ),
        (
            "addr: :5000",
            "addr: :5000\ngc.window: 9d",
            "gc",
            "gc.window (line 33)",
        ),
        (
            "addr: :5000",
            "addr: :5000\nmaintenance: {uploadpurging: {enabled: false}}",
            "purge",
            "is misplaced",
        ),
        (
            "addr: :5000",
            "addr: :5000\n---\nimmutable: []",
            "retention",
            "immutable (line 34): is in a second document",
        ),
        (
            "retention:",
            "retension:",
            "retention",
            "did you mean retention?",
        ),
        (
            "immutable:",
            "immutabletags:",
            "retention",
            "did you mean immutable?",
        ),
        (
            "uploadpurging",
            "upload_purge",
            "purge",
            "upload_purge (line 5)",
        ),
        (
            "gc:",
            "garbagecollection:",
            "gc",
            "garbagecollection (line 10)",
        ),
        ("mirrors:", "mirror:", "", "did you mean mirrors?"),
    ]);
}

#[test]
fn a_repeated_key_switches_its_section_off() {
    let rules = format!("rules: [{RULE}]");
    assert_suspects(&[
        (
            "undo: 2w",
            &rules,
            "retention",
            "retention.rules (line 25): is repeated (first on line 24)",
        ),
        (
            "tags: [v*]",
            "tags: [v*]\n      tags: [a]",
            "retention",
            "with a dash",
        ),
        (
            "http:",
            "gc: {window: 1h}\nhttp:",
            "gc",
            "gc (line 31): is repeated",
        ),
        (
            "http:",
            "storage: inmemory\nhttp:",
            "purge",
            "storage (line 31): is repeated",
        ),
        (
            "ttl: 30d",
            "ttl: 0\n    ttl: 30d",
            "a.example",
            "a.example.ttl (line 19)",
        ),
        (
            "http:",
            "mirrors: {}\nhttp:",
            "a.example a.example.org",
            "mirrors (line 31)",
        ),
    ]);
}

#[test]
fn an_empty_key_for_images_to_keep_switches_its_section_off() {
    assert_suspects(&[
        (
            " 7 days",
            "",
            "retention",
            "keep.pushedwithin (line 30): is empty",
        ),
        ("[library/*]", "['']", "a.example", "pinned[0]"),
    ]);
}

#[test]
fn a_number_without_its_unit_switches_its_section_off() {
    assert_suspects(&[
        (
            "2w",
            "1209600",
            "retention",
            "(line 24): \"1209600\" has no unit; if it counts seconds, write 14d",
        ),
        ("7 days", "2592000", "retention", "write 30d"),
        ("3d", "30", "gc", "30d or 30h"),
        ("age: 2d", "age: 6048000", "purge", "write 70d"),
        ("30d", "2592000", "a.example", "write 30d"),
        ("30d", "2592000000", "a.example", "has no unit"),
        ("30d", "2592000000000", "a.example", "has no unit"),
        ("50GB", "51200", "a.example", "51200MB"),
    ]);
}

#[test]
fn a_pattern_that_matches_nothing_switches_its_section_off() {
    assert_suspects(&[
        (
            "[v*]",
            "['.*']",
            "retention",
            "tags[0] (line 27): \".*\" matches no tag",
        ),
        ("[v*]", "[v-.*]", "retention", "write \"v-*\""),
        ("[team/**]", "[team/]", "retention", "write \"team/**\""),
        (
            "[base/**]",
            "[base/.*]",
            "retention",
            "immutable[0].repositories[0]",
        ),
        (
            "[library/*]",
            "[Library/*]",
            "a.example",
            "write \"library/*\"",
        ),
    ]);
}

#[test]
fn variables_are_doubted_like_keys() {
    for (name, value, off) in [
        ("RETENTION_DRYRUN", "true", "retention"),
        ("RETENTION_UNDO", "", ""),
        ("RETENTION_RULES_0_KEEP_PUSHED_WITHIN", "1h", "retention"),
        (
            "RETENTION_RULES_0_KEEP",
            "{newest: 9, newest: 1}",
            "retention",
        ),
        ("RETENSION_UNDO", "9d", "retention"),
        ("GC_GRACE", "86400", "gc"),
        ("MIRRORS_A_EXAMPLE_MAX_SIZE", "1TB", "a.example"),
        (
            "STORAGE_MAINTENANCE_UPLOAD_PURGING_ENABLED",
            "false",
            "purge",
        ),
        ("MAINTENANCE_UPLOADPURGING_ENABLED", "false", "purge"),
        ("GC_SERVICE_HOST", "10.0.0.1", ""),
        ("GC_CRON_PORT_80_TCP", "tcp://10.0.0.1:80", ""),
        ("MIRROR_USERNAME", "me", ""),
        ("PASSWORD", "hunter2", ""),
    ] {
        let name = format!("REGISTRY_{name}");
        let loaded = load(ALL, &[(&name, value)]);
        assert_eq!(switched_off(&loaded.config), off, "{name}");
        let named = loaded
            .without_suspects()
            .err()
            .map(|it| it.to_string().contains(&name));
        assert_eq!(named, (!off.is_empty()).then_some(true), "{name}");
    }
    let filled = load(
        &ALL.replace(" 2w", ""),
        &[("REGISTRY_RETENTION_UNDO", "2w")],
    );
    assert_eq!(switched_off(&filled.config), "");
}

#[test]
fn a_doubtful_proxy_keeps_its_content() {
    let text = "version: 0.1\nstorage: inmemory\nproxy: {remoteurl: 'https://a.example', username: '', password: ''}\n";
    let config = load(text, &[]).config;
    assert!(config.proxy.unwrap().ttl.is_some());
    let config = load(text, &[("REGISTRY_PROXY_TTL", "168")]).config;
    assert_eq!(config.proxy.unwrap().ttl, None);
    assert!(config.suspects.eviction(&"a/b".parse().unwrap()).is_some());
}

#[test]
fn doubtful_retention_still_protects_images_in_use() {
    let text = ALL.replace("undo: 2w", "inuse: 90d\n  undo: 1209600");
    let retention = load(&text, &[]).config.retention.unwrap();
    assert_eq!(retention.in_use, Duration::from_hours(90 * 24));
    assert_eq!(retention.undo, Duration::from_hours(72));
    assert_eq!(retention.rules[0].repositories, ["**"]);
    assert!(retention.rules[0].keep.always);
}

#[test]
fn sections_that_remove_nothing_get_warnings() {
    let access = "auth: {htpasswd: {realm: a, path: /a}}\naccess: {rules: [{repositories: [team/], users: [a], actions: [pull]}]}";
    for (yaml, words) in [
        (access, "\"team/\" matches no repository"),
        ("quotas: [{prefix: a, limit: 50}]", "50MB or 50GB"),
        ("quotas: [{prefix: a, limit: 0}]", "refuses every push"),
        ("limits: {bodyidle: 3600000}", "counts nanoseconds: 3.6ms"),
    ] {
        let loaded = load(&format!("version: 0.1\nstorage: inmemory\n{yaml}\n"), &[]);
        let warnings = loaded.without_suspects().unwrap().warnings;
        assert!(
            warnings.iter().any(|it| it.to_string().contains(words)),
            "{warnings:?}"
        );
    }
}

#[test]
fn a_star_without_quotes_gets_a_hint() {
    for tags in ["[*]", "[**]", "[a, *-rc]", "\n        - *"] {
        let mistakes = Config::load(&ALL.replace("[v*]", tags), []).unwrap_err();
        assert!(
            mistakes.to_string().contains("needs quotes"),
            "{tags}: {mistakes}"
        );
    }
}
