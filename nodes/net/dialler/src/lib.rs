//! Opens TCP connections by host name, also while DNS is slow or some addresses of the host do not answer.
//!
//! A connection takes two steps, each with its own time: [`look_up`], and [`Addresses::connect`].

mod addresses;
mod resolver;
mod simulated;

use std::net::ToSocketAddrs as _;
use std::sync::LazyLock;

pub use addresses::Addresses;
use resolver::Resolver;
pub use resolver::{DnsError, HostKind};
pub use simulated::{SimulatedConnecting, connect_in_simulation, simulate_network};

static RESOLVER: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));

/// The addresses of a host name. An IP address may stand in brackets.
pub async fn look_up(host: &str, port: u16, kind: HostKind) -> Result<Addresses, DnsError> {
    RESOLVER.look_up(host, port, kind).await
}

/// Adds the cause to the message of a caller's own timeout, if the host still has no address.
pub fn explain_timeout(message: &str, host: &str) -> String {
    if RESOLVER.is_waiting_for(host) {
        format!("{message}: DNS has not resolved its name yet")
    } else {
        message.to_owned()
    }
}
