//! The pull-through mirror: images of other registries, which this one serves and keeps.

mod attestations;
mod bucket;
mod bytes;
mod clients;
mod cluster;
mod credentials;
mod delay;
mod doubtful;
mod looking;
mod migration;
mod moved_tags;
mod operators;
mod outages;
mod private;
mod profiles;
mod pushed;
mod quirks;
mod ranges;
mod registries;
mod several;
mod signatures;
mod space;
mod streaming;
mod tags;
mod upstream_traffic;
mod visibility;
mod whole_images;
mod withdrawn_tags;

use std::fmt::Write as _;
use std::time::Duration;

use roadstead_tests::{Content, Family, Image, MockUpstream, Options, Registry};

/// Longer than the mirror waits before it asks an upstream again that failed.
const RECOVERS_WITHIN: Duration = Duration::from_mins(1);

/// The limit for a cached image while its upstream fails.
const CACHED_WITHIN: Duration = Duration::from_secs(5);

/// `proxy` for this upstream, with more settings in lines.
fn proxy(upstream: &str, settings: &str) -> String {
    let mut yaml = format!("proxy:\n  remoteurl: {upstream}\n");
    for line in settings.lines() {
        let _written = writeln!(yaml, "  {line}");
    }
    yaml
}

/// `mirrors` with these prefixes and upstreams, each with more settings in lines.
fn mirrors(entries: &[(&str, &str, &str)]) -> String {
    let mut yaml = "mirrors:\n".to_owned();
    for (prefix, upstream, settings) in entries {
        let _written = writeln!(yaml, "  {prefix}:\n    remoteurl: {upstream}");
        for line in settings.lines() {
            let _written = writeln!(yaml, "    {line}");
        }
    }
    yaml
}

/// The tested registry with these settings. The reference has only `proxy`.
#[track_caller]
fn registry(yaml: &str) -> Registry {
    Registry::under_test(Options::default().yaml(yaml))
}

/// An upstream that serves `content` as `library/alpine:3`.
#[track_caller]
fn hub(content: &Content) -> MockUpstream {
    let hub = MockUpstream::start();
    hub.push("library/alpine", "3", content);
    hub
}

/// An index over two platforms with a common layer.
fn platforms(seed: u64) -> Content {
    let image = |architecture: &str| Image::new(seed).architecture(architecture).build();
    Content::index(Family::Oci, &[image("amd64"), image("arm64")])
}
