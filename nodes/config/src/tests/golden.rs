//! Every sample in `samples/`, with its settings, mistakes and warnings.
//!
//! One for each kind of sample in the documentation of the CNCF registry, rewritten, and some for Roadstead's sections.

mod guards;
mod others;
mod stores;

use super::samples::plain;
use crate::findings::Findings;
use crate::mistake::ValueOrigin;
use crate::{Config, node};

/// Every sample, for tests that need many configurations.
pub(super) const ALL: &[&str] = &[
    include_str!("../../samples/access.yml"),
    include_str!("../../samples/azure.yml"),
    include_str!("../../samples/filesystem.yml"),
    include_str!("../../samples/gcs.yml"),
    include_str!("../../samples/health.yml"),
    include_str!("../../samples/htpasswd.yml"),
    include_str!("../../samples/http.yml"),
    include_str!("../../samples/inmemory.yml"),
    include_str!("../../samples/letsencrypt.yml"),
    include_str!("../../samples/log.yml"),
    include_str!("../../samples/middleware.yml"),
    include_str!("../../samples/mirrors.yml"),
    include_str!("../../samples/notifications.yml"),
    include_str!("../../samples/policy.yml"),
    include_str!("../../samples/proxy.yml"),
    include_str!("../../samples/redis-cluster.yml"),
    include_str!("../../samples/redis-sentinel.yml"),
    include_str!("../../samples/redis-v2.yml"),
    include_str!("../../samples/redis-v3.yml"),
    include_str!("../../samples/replication.yml"),
    include_str!("../../samples/s3.yml"),
    include_str!("../../samples/silly.yml"),
    include_str!("../../samples/tls.yml"),
    include_str!("../../samples/token.yml"),
    include_str!("../../../../deploy/samples/config.yml"),
];

/// The settings, even of a refused configuration; then mistakes and warnings.
fn read(text: &str) -> (Config, Vec<String>) {
    let document = node::parse(text, &ValueOrigin::Line).unwrap();
    let (config, found) = Config::with_findings(document.root, [], None, Findings::default());
    let mistakes = found.mistakes.iter().map(ToString::to_string);
    let warnings = found
        .warnings
        .iter()
        .map(|warning| format!("warning: {warning}"));
    (config, mistakes.chain(warnings).collect())
}

/// The settings of a configuration with storage in memory and nothing else.
fn in_memory() -> Config {
    let mut config = plain();
    config.storage.driver = crate::DriverKind::InMemory;
    config.storage.delete_enabled = false;
    config
}

#[test]
fn secrets_of_samples_are_never_printed() {
    for text in ALL {
        let (config, reported) = read(text);
        let printed = format!("{config:?} {reported:?}");
        assert!(!printed.contains("hunter"), "{printed}");
    }
}

#[test]
fn the_commented_sample_is_valid() {
    let text = include_str!("../../../../deploy/samples/config.yml");
    let (_, reported) = read(text);
    assert_eq!(reported, Vec::<String>::new());
}

#[test]
fn the_commented_sample_is_valid_with_every_suggestion() {
    let text = include_str!("../../../../deploy/samples/config.yml");
    let (suggested, reported) = read(&text.replace("#- ", ""));
    assert_eq!(reported, Vec::<String>::new());
    assert!(matches!(
        suggested.auth,
        crate::AuthSettings::Htpasswd { .. }
    ));
    assert!(suggested.http.tls.is_some() && suggested.http.host.is_some());
    assert_eq!(suggested.access.map(|access| access.rules.len()), Some(2));
    assert_eq!(suggested.notifications.endpoints.len(), 1);
    assert_eq!(suggested.mirrors.len(), 2);
}
