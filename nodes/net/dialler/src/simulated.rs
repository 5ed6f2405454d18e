//! The network of a simulation, which replaces that of the machine for the whole process.

use std::io;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use tokio::io::DuplexStream;

/// Ends with a connection that carries plain HTTP/1.1.
pub type SimulatedConnecting = BoxFuture<'static, io::Result<DuplexStream>>;

static CONNECT: OnceLock<fn(&str) -> SimulatedConnecting> = OnceLock::new();

/// From now on, `connect` stands for DNS, proxies, TCP and TLS. It gets the name of a host. Only the first call counts.
pub fn simulate_network(connect: fn(&str) -> SimulatedConnecting) {
    let _set_before = CONNECT.set(connect);
}

/// `None` outside a simulation.
pub fn connect_in_simulation(host: &str) -> Option<SimulatedConnecting> {
    CONNECT.get().map(|connect| connect(host))
}
