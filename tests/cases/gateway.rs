//! The gateway: clients never notice the loss of a node.
//!
//! Two single-node registries cannot share a store. So the cases in which a transfer continues at another node use two
//! registries with the same content, and in the upload cases the same node comes back.

mod bursts;
mod cluster;
mod degraded;
mod downloads;
mod entry;
mod foreign;
mod health;
mod passing;
mod readiness;
mod slow;
mod soak;
mod tokens;
mod uploads;
mod wire;

use std::net::SocketAddr;
use std::time::Duration;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::{Options, Registry};

/// The longest wait of any case, even on a busy machine.
const SOON: Duration = Duration::from_mins(1);

/// A registry without a login, at a fixed address.
fn node() -> (Registry, SocketAddr) {
    let addr = unused_address();
    (Registry::roadstead(Options::default().at(addr)), addr)
}

/// The path of a `Location`.
fn path_of(location: &str) -> &str {
    let rest = location
        .split_once("://")
        .map_or(location, |(_, rest)| rest);
    rest.find('/').and_then(|at| rest.get(at..)).unwrap_or(rest)
}
