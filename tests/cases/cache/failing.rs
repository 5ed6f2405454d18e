//! An unreachable, hanging or refusing Redis affects only the log, not clients.

use roadstead_tests::{Image, Kind, Redis, Registry, wait_until};

use super::{SOON, assert_can_be_deleted, wait_for_log_line, with_redis};

/// Pushes, pulls and deletions while Redis runs, is paused, is killed, and returns empty.
#[test]
fn deletions_are_visible_at_once_in_any_state_of_redis() {
    if Kind::under_test() == Kind::Reference {
        return; // Its deletions fail without Redis.
    }
    let mut redis = Redis::start();
    let registry = Registry::roadstead(with_redis(&redis));
    let repository = registry.repository("a/b");
    wait_for_log_line(&registry, "redis is used");
    assert_can_be_deleted(&repository, b"while it runs");
    redis.pause();
    assert_can_be_deleted(&repository, b"while it is paused");
    // After this many requests the registry must have noticed the failure.
    wait_for_log_line(&registry, "redis failed");
    assert_can_be_deleted(&repository, b"while it is given up");
    redis.resume();
    assert_can_be_deleted(&repository, b"while it comes back");
    wait_until("Redis is used again", SOON, || {
        registry.log().matches("redis is used").count() == 2
    });
    assert_can_be_deleted(&repository, b"after the pause");
    redis.kill();
    assert_can_be_deleted(&repository, b"while it is dead");
    let image = Image::new(5_100).build();
    repository.push("v1", &image);
    repository.assert_serves("v1", &image);
    redis.restart();
    assert_can_be_deleted(&repository, b"while it comes back from the dead");
    wait_until("Redis is used again", SOON, || {
        registry.log().matches("redis is used").count() == 3
    });
    assert_can_be_deleted(&repository, b"at last");
    repository.assert_serves("v1", &image);
    let log = registry.log();
    assert!(!log.contains("http.response.status=5"), "{log}");
    assert_eq!(
        log.matches("redis failed").count(),
        2,
        "once for each: {log}"
    );
}

#[test]
fn an_unreachable_redis_is_logged_as_a_warning() {
    let mut redis = Redis::start();
    redis.kill();
    let registry = Registry::roadstead(with_redis(&redis));
    wait_for_log_line(&registry, "redis cannot");
    let log = registry.log();
    let mut lines = log.lines();
    let line = lines.find(|line| line.contains("redis cannot"));
    let is_warning = line.is_some_and(|line| line.contains("level=warning"));
    assert!(is_warning, "{log}");
    assert_can_be_deleted(&registry.repository("a/b"), b"a layer");
    redis.restart();
    wait_for_log_line(&registry, "redis is used");
    assert_can_be_deleted(&registry.repository("a/b"), b"a layer");
}

#[test]
fn redis_passwords_are_used_and_not_logged() {
    let redis = Redis::with_password("of-the-tests");
    for (password, works) in [("of-the-tests", true), ("wrong-of-the-tests", false)] {
        let options = with_redis(&redis).env("REGISTRY_REDIS_PASSWORD", password);
        let registry = Registry::roadstead(options.env("REGISTRY_LOG_LEVEL", "debug"));
        let words = if works {
            "redis is used"
        } else {
            "redis cannot"
        };
        wait_for_log_line(&registry, words);
        assert_can_be_deleted(&registry.repository("a/b"), b"a layer");
        assert!(
            !registry.log().contains("of-the-tests"),
            "a password is in the log"
        );
    }
}
