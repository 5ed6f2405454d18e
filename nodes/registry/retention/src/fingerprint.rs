//! Fingerprints of the settings on which retention depends: two processes compare them.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_admin::RetentionFingerprint;
use roadstead_config::Config;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};
use serde_json::json;

use crate::identity::{identity, immutable_identity};

/// Hex digits for a setting.
const DIGITS: usize = 16;

pub fn retention_fingerprint(config: &Config) -> RetentionFingerprint {
    let own = config.retention.as_ref();
    let ignored = own.map(|it| it.ignore_pulls.iter().collect::<BTreeSet<_>>());
    let immutable: Vec<_> = config.immutable.iter().map(immutable_identity).collect();
    let mirrors = config.mirrors.iter().filter_map(|it| it.prefix.as_ref());
    let mirrors: BTreeSet<&str> = mirrors.map(Name::as_str).collect();
    let millis = |period: Option<Duration>| json!(period.map(|it| Timestamp(0).plus(it)));
    let settings = [
        ("retention.rules", json!(own.map(|it| identity(it, &[])))),
        ("retention.interval", millis(own.and_then(|it| it.interval))),
        ("retention.undo", millis(own.map(|it| it.undo))),
        ("retention.inuse", millis(own.map(|it| it.in_use))),
        ("retention.ignorepulls", json!(ignored)),
        ("gc.window", millis(own.map(|_| config.gc.window))),
        ("immutable", json!(immutable)),
        ("mirrors", json!(mirrors)),
        ("proxy", json!(config.proxy.is_some())),
    ];
    let hashes = settings.into_iter().map(|(key, value)| {
        let hash = Digest::of(Algorithm::Sha256, value.to_string().as_bytes());
        (key.to_owned(), hash.hex().chars().take(DIGITS).collect())
    });
    RetentionFingerprint(hashes.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::settings;

    fn of_rule_for(tags: &str) -> RetentionFingerprint {
        let mut settings = settings(1);
        settings.rules[0].tags = vec![tags.to_owned()];
        retention_fingerprint(&Config {
            retention: Some(settings),
            ..Config::default()
        })
    }

    /// Processes of two releases compare it.
    #[test]
    fn the_fingerprint_has_a_frozen_format() {
        let all_tags = include_str!("../tests/golden/retention-fingerprint-all-tags-1.txt");
        let some_tags = include_str!("../tests/golden/retention-fingerprint-2.txt");
        for (tags, golden) in [("*", all_tags), ("v*", some_tags)] {
            let own = of_rule_for(tags);
            assert_eq!(own.to_string(), golden.trim_end());
            assert_eq!(golden.trim_end().parse(), Ok(own));
        }
    }

    #[test]
    fn a_release_that_removes_unmatched_tags_has_other_rules() {
        let golden = include_str!("../tests/golden/retention-fingerprint-1.txt").trim_end();
        let earlier: RetentionFingerprint = golden.parse().unwrap();
        assert_eq!(of_rule_for("v*").differences(&earlier), ["retention.rules"]);
    }
}
