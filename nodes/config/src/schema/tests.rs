//! The table of keys, and the resolution of paths.

use std::collections::HashSet;

use super::{
    KeyLevel, PathStep, Sensitivity, Status, UnknownPath, UnknownPathReason, follow, keys,
    settings, split_braces,
};
use crate::tests::bare_key;

fn path(text: &str) -> Vec<String> {
    text.split('.').map(str::to_owned).collect()
}

#[test]
fn each_key_has_one_row() {
    let mut seen = HashSet::new();
    for row in keys::KEYS {
        let (stem, names) = split_braces(row.pattern);
        for name in names {
            assert!(
                seen.insert(format!("{stem}{name}")),
                "{stem}{name} is repeated"
            );
        }
    }
}

#[test]
fn patterns_have_no_stray_characters() {
    for row in keys::KEYS {
        let plain =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._[]*{},".contains(c);
        assert!(row.pattern.chars().all(plain), "{}", row.pattern);
        let (open, closed) = (row.pattern.find('{'), row.pattern.find('}'));
        let at_the_end = closed.is_none_or(|at| at + 1 == row.pattern.len());
        assert!(open.is_some() == closed.is_some(), "{}", row.pattern);
        assert!(at_the_end, "{}", row.pattern);
    }
}

#[test]
fn every_top_level_key_of_the_format_is_known() {
    let known = [
        "access",
        "auth",
        "catalog",
        "cluster",
        "compatibility",
        "gateway",
        "gc",
        "health",
        "history",
        "http",
        "immutable",
        "limits",
        "log",
        "loglevel",
        "metadata",
        "middleware",
        "mirrors",
        "notifications",
        "policy",
        "probes",
        "proxies",
        "proxy",
        "quotas",
        "redis",
        "replication",
        "reporting",
        "retention",
        "storage",
        "tags",
        "ui",
        "validation",
        "verify",
        "version",
    ];
    let names: Vec<&str> = super::ROOT.names.keys().copied().collect();
    assert_eq!(names, known);
}

#[test]
fn a_row_for_all_keys_below_does_not_change_the_parent() {
    let level = KeyLevel::of(keys::KEYS);
    let swift = &level.names["storage"].names["swift"];
    assert!(swift.free);
    assert!(matches!(swift.status, Some(Status::Refused(_))));
}

#[test]
fn an_alias_has_every_key_of_the_original() {
    for name in ["s3", "s3aws"] {
        assert!(super::is_known(&format!("storage.{name}.bucket")), "{name}");
        assert!(
            super::is_secret(&format!("storage.{name}.secretkey")),
            "{name}"
        );
    }
}

#[test]
fn secrets_are_marked() {
    for key in [
        "http.secret",
        "http.previoussecret",
        "redis.password",
        "proxy.password",
        "storage.s3.secretkey",
        "cluster.secret",
        "log.hooks[0].options.smtp.password",
        "notifications.endpoints[3].headers.Authorization[0]",
        "notifications.endpoints[3].headers.X.Dotted[0]",
        "health.http[0].headers.Authorization",
        "storage.gcs.credentials.private_key",
        "mirrors.docker.io.password",
        "mirrors.docker.io",
    ] {
        assert!(super::is_secret(key), "{key}");
    }
    for key in [
        "http.addr",
        "http.headers.X.Dotted[0]",
        "mirrors.docker.io.exec.command",
        "mirrors.docker.io.pinned[0]",
    ] {
        assert!(!super::is_secret(key), "{key}");
    }
}

/// Tests that search all output for secrets rely on the mark `secret` in the table.
#[test]
fn keys_named_like_secrets_or_their_files_are_marked() {
    let names = [
        "password",
        "secret",
        "token",
        "key",
        "credential",
        "cert",
        "cacerts",
        "jwks",
        "bundle",
        "file",
        "cas",
        "ca",
    ];
    // Names and ids of keys, files whose content does not matter, public account keys, a number of days, and a switch.
    let plain = [
        "storage.s3.keyid",
        "http.tls.letsencrypt.eab.keyid",
        "gateway.tls.letsencrypt.eab.keyid",
        "middleware.storage[].options.keypairid",
        "health.file[].file",
        "ui.oidc.tokendays",
        "replication.peers.*.tokens",
    ];
    for setting in settings()
        .iter()
        .filter(|setting| setting.sensitivity == Sensitivity::Plain)
    {
        let key = setting.key.as_str();
        let last = bare_key(key).rsplit('.').next().unwrap().to_owned();
        let suspicious = names.iter().any(|name| match name.len() {
            2 | 3 => last.ends_with(name) && last.len() <= name.len() + 6,
            _ => last.contains(name),
        });
        assert!(
            !suspicious || plain.contains(&key),
            "{key} holds a secret, or names its file"
        );
    }
}

#[test]
fn a_path_resolves_through_maps_lists_and_free_form_maps() {
    let steps = follow(&path("http.headers.x-zone.0")).unwrap().steps;
    let key = |name: &str| PathStep::Key(name.to_owned());
    assert_eq!(
        steps,
        [
            key("http"),
            key("headers"),
            key("x-zone"),
            PathStep::Index(0)
        ]
    );
    let steps = follow(&path("storage.inmemory.peers.1")).unwrap().steps;
    let free = |name: &str| PathStep::Free(name.to_owned());
    assert_eq!(
        steps,
        [key("storage"), key("inmemory"), free("peers"), free("1")]
    );
}

#[test]
fn the_error_for_an_unknown_path_names_the_unknown_part() {
    let unknown = |at, reason, nearest| {
        Err(UnknownPath {
            at,
            reason,
            nearest,
        })
    };
    assert_eq!(
        follow(&path("http.adr")),
        unknown(1, UnknownPathReason::Unknown, Some("addr"))
    );
    assert_eq!(
        follow(&path("http.addr.more")),
        unknown(2, UnknownPathReason::Unknown, None)
    );
    let reason = UnknownPathReason::UnknownKind("access controller");
    assert_eq!(
        follow(&path("auth.htpassword.realm")),
        unknown(1, reason, Some("htpasswd"))
    );
    assert_eq!(
        follow(&path("log.hooks.first.type")),
        unknown(2, UnknownPathReason::NotAnIndex, None)
    );
}

#[test]
fn field_names_become_keys() {
    let key =
        |fields: &str| keys::key_of_variable(&fields.split('.').collect::<Vec<_>>()).join(".");
    assert_eq!(
        key("notifications.eventconfig.includereferences"),
        "notifications.events.includereferences"
    );
    assert_eq!(
        key("notifications.events.includereferences"),
        "notifications.events.includereferences"
    );
    assert_eq!(key("health.filecheckers.0.file"), "health.file.0.file");
    assert_eq!(key("health.httpcheckers.0.uri"), "health.http.0.uri");
    assert_eq!(key("health.tcpcheckers.1.addr"), "health.tcp.1.addr");
    assert_eq!(
        key("log.hooks.2.mailoptions.from"),
        "log.hooks.2.options.from"
    );
    assert_eq!(key("redis.options.addrs.0"), "redis.addrs.0");
    assert_eq!(key("redis.addrs.0"), "redis.addrs.0");
    assert_eq!(key("redis.addr"), "redis.addr");
}

#[test]
fn the_types_of_settings_without_effect_are_checked() {
    let load = |yaml: &str| crate::Config::load(&format!("version: 0.1\n{yaml}\n"), []);
    for (key, valid, invalid) in [
        ("redis: {maxretries: X}", "-1", "-2"),
        ("redis: {minretrybackoff: X}", "-1", "-2"),
        ("redis: {pooltimeout: X}", "0", "-1"),
        ("redis: {pool: {idletimeout: X}}", "-2", "-3"),
        ("redis: {pool: {maxidle: X}}", "-5", "4294967296"),
        ("redis: {poolfifo: X}", "yes", "1"),
        ("http: {h2c: {enabled: X}}", "on", "maybe"),
        ("compatibility: {schema1: {enabled: X}}", "no", "never"),
    ] {
        let with = |value| load(&format!("storage: inmemory\n{}", key.replace('X', value)));
        assert!(with(valid).is_ok(), "{key}");
        assert!(with(invalid).is_err(), "{key}");
    }
    assert!(load("storage: {inmemory: ~, tag: {concurrencylimit: -1}}").is_err());
    for (yaml, consequence) in [
        (
            "storage: {s3aws: {bucket: b, region: r, loglevel: all}}",
            "nothing is logged",
        ),
        (
            "storage: inmemory\npolicy: {repository: {classes: [chart]}}",
            "it is left out",
        ),
    ] {
        let warnings = load(yaml).unwrap().warnings;
        assert!(
            warnings
                .iter()
                .any(|it| it.to_string().ends_with(consequence)),
            "{warnings:?}"
        );
    }
}
