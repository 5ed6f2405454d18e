//! Fingerprints of the settings on which retention depends: two processes compare them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use roadstead_config::Config;
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Algorithm, Digest, Name};
use serde_json::json;

use super::command::InvalidRetentionCommand;
use super::state::identity;

/// Hex digits for a setting.
const DIGITS: usize = 16;

/// A hash for each setting, as text: `immutable=4f53…,retention.rules=0b9c…`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetentionFingerprint(BTreeMap<String, String>);

impl RetentionFingerprint {
    pub fn of(config: &Config) -> Self {
        let own = config.retention.as_ref();
        let ignored = own.map(|it| it.ignore_pulls.iter().collect::<BTreeSet<_>>());
        let immutable = config.immutable.iter();
        let immutable: Vec<_> = immutable
            .map(|it| (&it.repositories, &it.tags, it.deletable))
            .collect();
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
        Self(hashes.collect())
    }

    /// The keys of the settings that differ.
    pub fn differences<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let keys: BTreeSet<&String> = self.0.keys().chain(other.0.keys()).collect();
        let keys = keys.into_iter().map(String::as_str);
        keys.filter(|key| self.0.get(*key) != other.0.get(*key))
            .collect()
    }
}

impl fmt::Display for RetentionFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = self.0.iter().map(|(key, hash)| format!("{key}={hash}"));
        f.write_str(&settings.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for RetentionFingerprint {
    type Err = InvalidRetentionCommand;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '=');
        let settings = text.split(',').map(|setting| {
            let parts = setting.split_once('=');
            let (key, hash) = parts.filter(|_| setting.chars().all(is_plain))?;
            Some((key.to_owned(), hash.to_owned()))
        });
        let settings = settings.collect::<Option<_>>().map(Self);
        settings.ok_or_else(|| InvalidRetentionCommand(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retention::tests::settings;

    /// Processes of two releases compare it.
    #[test]
    fn the_fingerprint_has_a_frozen_format() {
        let config = Config {
            retention: Some(settings(1)),
            ..Config::default()
        };
        let own = RetentionFingerprint::of(&config);
        let golden = include_str!("../../tests/golden/retention-fingerprint-1.txt").trim_end();
        assert_eq!(own.to_string(), golden);
        assert_eq!(golden.parse(), Ok(own));
    }
}
