//! Migration to Roadstead and back: it and the reference (Debian's docker-registry) serve one directory in turn.

mod collect;
mod layout;
mod referrer_tags;
mod starts;
mod stock;
mod switch;

use roadstead_tests::{Kind, Registry};

/// Stops a registry before the other uses the directory. Roadstead drains and exits; the signal kills the reference.
#[track_caller]
fn leave(registry: &mut Registry) {
    let status = registry.stop();
    assert!(
        status.success() || registry.kind() == Kind::Reference,
        "{status}"
    );
}
