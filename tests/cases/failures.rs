//! The cost of failures: a whole cluster under a steady load, whose processes, network and storage fail one after the
//! other. Acknowledged content stays, clients see only the documented errors, and the cluster recovers.
//!
//! `ROADSTEAD_SOAK=N` makes the long cases N times as long. `ROADSTEAD_SEED=N` repeats a failed upload seed.

mod clients;
mod cost;
mod drill;
mod fleet;
mod gateways;
mod machine;
mod machines;
mod members;
mod nodes;
mod record;
pub(crate) mod rng;
pub(crate) mod session;
mod sessions;
mod store;
mod upgrades;
mod upload;

use std::time::Duration;

use roadstead_oci::{Algorithm, Digest};
use tokio::time::Instant;

fn digest(bytes: &[u8]) -> Digest {
    Digest::of(Algorithm::Sha256, bytes)
}

/// Prints a figure to the test log.
pub(crate) fn report(words: &str) {
    eprintln!("{words}");
}

/// A number from the environment.
pub(crate) fn number(name: &str) -> Option<u64> {
    std::env::var_os(name)?.to_str()?.parse().ok()
}

/// The factor by which `ROADSTEAD_SOAK` lengthens a case.
pub(crate) fn soak() -> u64 {
    number("ROADSTEAD_SOAK").unwrap_or(1).max(1)
}

/// Pauses a client for as long as its last round took. These cases last as long as leases and collections do, so clients
/// that never pause only take the processors from other cases. A soak has no pauses.
pub(crate) fn rest_after(round_began: Instant) {
    /// A round that a fault has held up is no reason to pause for long.
    const LONGEST: Duration = Duration::from_millis(500);
    if soak() == 1 {
        session::pause(round_began.elapsed().min(LONGEST));
    }
}
