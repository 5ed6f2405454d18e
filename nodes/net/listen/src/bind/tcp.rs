//! TCP listeners.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use tokio::net::lookup_host;

use crate::listener::Listener;

/// Every address at once: on machines with IPv6, an IPv6 socket accepts IPv4 connections too.
const EVERYWHERE: [IpAddr; 2] = [
    IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    IpAddr::V4(Ipv4Addr::UNSPECIFIED),
];

/// Connections waiting to be accepted. The system limits this to `net.core.somaxconn`, 4096 by default.
const BACKLOG: i32 = 4096;

/// Attempts to find one free port for both loopback addresses, where the system chooses the port.
const PORT_ATTEMPTS: usize = 16;

/// Without a host, listens on all addresses; for `localhost`, on both loopback addresses; else on the first resolved
/// address that the machine has.
pub(super) async fn bind(host: Option<&str>, port: u16) -> io::Result<Vec<Listener>> {
    let listener = match host {
        None => first_of(EVERYWHERE.map(|address| SocketAddr::new(address, port))),
        Some("localhost") => return both(port),
        Some(host) => first_of(lookup_host((host.trim_matches(['[', ']']), port)).await?),
    };
    Ok(vec![listener?])
}

/// The first address that can be bound, or the error of the first one.
fn first_of(choices: impl IntoIterator<Item = SocketAddr>) -> io::Result<Listener> {
    let mut refused = None;
    for choice in choices {
        match listen(choice) {
            Err(error) if is_absent(&error) => refused = refused.or(Some(error)),
            bound => return bound,
        }
    }
    Err(refused.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
}

/// Both loopback addresses on the same port, as far as the machine has them.
fn both(port: u16) -> io::Result<Vec<Listener>> {
    for _again in 0..PORT_ATTEMPTS {
        match pair(port) {
            Err(error) if port == 0 && error.kind() == io::ErrorKind::AddrInUse => {}
            bound => return bound,
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

fn pair(port: u16) -> io::Result<Vec<Listener>> {
    let [first, second]: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    let first = match listen(SocketAddr::new(first, port)) {
        Err(error) if is_absent(&error) => return Ok(vec![listen((second, port).into())?]),
        bound => bound?,
    };
    let port = first.local_addr().map_or(port, |address| address.port());
    match listen(SocketAddr::new(second, port)) {
        Ok(second) => Ok(vec![first, second]),
        Err(error) if is_absent(&error) => Ok(vec![first]),
        Err(error) => Err(error),
    }
}

fn listen(address: SocketAddr) -> io::Result<Listener> {
    let family = match address {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(family, SocketType::STREAM, flags, None)?;
    // Allows a restart on the same port while connections of the previous process are in TIME_WAIT.
    sockopt::set_socket_reuseaddr(&socket, true)?;
    if address.is_ipv6() {
        // Set explicitly, so that `net.ipv6.bindv6only` does not matter: `:5000` is every address on every machine.
        sockopt::set_ipv6_v6only(&socket, !address.ip().is_unspecified())?;
    }
    rustix::net::bind(&socket, &address)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Listener::tcp(socket.into())
}

/// Whether the machine lacks this address, or its address family.
fn is_absent(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || Errno::from_io_error(error) == Some(Errno::AFNOSUPPORT)
}
