//! `redis`, key by key.

use super::RedisServers;
use crate::Config;

/// The mistakes of a configuration with a cache in Redis and this map, or else its warnings.
fn reported(yaml: &str) -> Vec<String> {
    reported_for("{inmemory: ~, cache: {blobdescriptor: redis}}", yaml)
}

fn reported_for(storage: &str, yaml: &str) -> Vec<String> {
    let text = format!("version: 0.1\nstorage: {storage}\n{yaml}\n");
    match Config::load(&text, []) {
        Ok(loaded) => loaded.warnings.iter().map(ToString::to_string).collect(),
        Err(refused) => refused.to_string().lines().map(str::to_owned).collect(),
    }
}

#[test]
fn without_an_address_redis_is_not_configured() {
    let expected = "redis (line 3): has no effect without redis.addrs";
    assert_eq!(reported_for("inmemory", "redis: {db: 1}"), [expected]);
}

#[test]
fn an_unused_redis_causes_a_warning() {
    let expected = "redis (line 3): has no effect without storage.cache.blobdescriptor: redis";
    let yaml = "redis: {addrs: ['a:1']}";
    for storage in [
        "inmemory",
        "{inmemory: ~, cache: {blobdescriptor: inmemory}}",
    ] {
        assert_eq!(reported_for(storage, yaml), [expected]);
    }
    assert_eq!(reported(yaml), Vec::<String>::new());
}

#[test]
fn the_newer_name_of_the_address_wins() {
    let expected = "redis.addr (line 3): not used: redis.addrs takes precedence";
    assert_eq!(reported("redis: {addr: 'a:1', addrs: ['b:1']}"), [expected]);
    assert_eq!(reported("redis: {addr: 'a:1', addrs: ['a:1']}").len(), 0);
}

#[test]
fn variables_of_every_release_set_addresses() {
    for (name, value) in [
        ("REGISTRY_REDIS_ADDR", "a:6379"),
        ("REGISTRY_REDIS_ADDRS", "['a:6379']"),
        ("REGISTRY_REDIS_ADDRS_0", "a:6379"),
        ("REGISTRY_REDIS_OPTIONS_ADDRS", "[a:6379]"),
        ("REGISTRY_REDIS_OPTIONS_ADDRS_0", "a:6379"),
    ] {
        let variable = (name.to_owned(), value.to_owned());
        let config = Config::load("version: 0.1\nstorage: inmemory\n", [variable])
            .unwrap()
            .config;
        let servers = config.redis.unwrap().servers;
        assert_eq!(
            servers,
            RedisServers::Single("a:6379".parse().unwrap()),
            "{name}"
        );
    }
}

#[test]
fn an_invalid_address_is_ignored_and_never_printed() {
    for wrong in ["unix://me:hunter2@a:1", "a:", "a:http", "a:65536", "a b"] {
        let reported = reported(&format!("redis: {{addrs: ['{wrong}']}}"));
        let expected = "redis.addrs[0] (line 3): is not an address; write for example redis.example:6379; it is not used";
        assert_eq!(reported, [expected]);
    }
}

#[test]
fn an_address_may_be_a_url_or_lack_its_port() {
    let read = |given: &str| {
        let text = format!("version: 0.1\nstorage: inmemory\nredis: {{addr: '{given}'}}\n");
        let loaded = Config::load(&text, []).unwrap();
        let reported = loaded.warnings[0].to_string();
        assert!(!reported.contains("hunter2"), "{reported}");
        (loaded.config.redis.unwrap(), reported)
    };
    for (given, server, meant) in [
        ("a", "a:6379", "a:6379"),
        ("[::1]", "[::1]:6379", "[::1]:6379"),
        (
            "redis://user:@a:1",
            "a:1",
            "a:1; write that, and username beside it",
        ),
        ("redis://a", "a:6379", "a:6379"),
    ] {
        let (redis, reported) = read(given);
        assert_eq!(redis.servers, RedisServers::Single(server.parse().unwrap()));
        assert_eq!(reported, format!("redis.addr (line 3): is read as {meant}"));
    }
    let (redis, reported) = read("rediss://me:hunter2%21@a:1/3");
    assert_eq!(redis.credentials.username.as_deref(), Some("me"));
    assert_eq!(redis.credentials.password.unwrap().expose(), "hunter2!");
    assert_eq!((redis.db, redis.tls.is_some()), (3, true));
    assert!(
        reported.ends_with("username, password, db, tls.enabled beside it"),
        "{reported}"
    );
}

#[test]
fn values_out_of_range_are_mistakes() {
    for (yaml, reason) in [
        ("protocol: 4", "write 2 or 3"),
        ("db: -1", "must not be negative"),
        ("readtimeout: -3", "must not be negative"),
        ("dialtimeout: -1s", "must not be negative"),
        ("readtimeout: 3", "did you mean 3s?"),
        ("maxretries: -2", "must not be negative"),
        ("poolsize: many", "is not a whole number"),
        ("addrs: {a: 1}", "expected a list"),
    ] {
        let reported = reported(&format!("redis: {{{yaml}}}"));
        assert!(
            reported.iter().any(|line| line.contains(reason)),
            "{reported:?}"
        );
    }
}

#[test]
fn a_certificate_and_its_key_belong_together() {
    for (yaml, key) in [("certificate: /c", "key"), ("key: /k", "certificate")] {
        let reported = reported(&format!("redis: {{tls: {{{yaml}}}}}"));
        assert!(
            reported[0].starts_with(&format!("redis.tls.{key} (line 3): is missing")),
            "{reported:?}"
        );
    }
    let reported = reported("redis: {tls: {enabled: false, rootcas: [/ca]}}");
    assert!(
        reported[0].starts_with("redis.tls.enabled (line 3): is false, but"),
        "{reported:?}"
    );
}
