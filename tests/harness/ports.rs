//! Free ports, for programs that accept a port number but no open socket.

use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU16, Ordering};

/// Below the system's ephemeral ports: an outgoing connection could take one of those before the program binds it.
const FIRST: u16 = 20_000;
const COUNT: u16 = 12_000;

/// Ports of the loopback address at which no program listens.
#[track_caller]
pub fn free_ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| free_port())
}

/// Each process starts its search at a different port, since several processes search at the same time.
#[track_caller]
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let process = u16::try_from(std::process::id() * 37 % u32::from(COUNT)).unwrap_or_default();
    let port = (0..COUNT).find_map(|_| {
        let port = FIRST + (process + NEXT.fetch_add(1, Ordering::Relaxed) % COUNT) % COUNT;
        (reserve(port) && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()).then_some(port)
    });
    port.expect("a free port")
}

/// Keeps other cases from the port until this process ends: its program may not have started yet, or may be restarting.
fn reserve(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("roadstead-tests/port/{port}"));
    let held = name.and_then(|name| UnixDatagram::bind_addr(&name));
    held.map(|socket| Box::leak(Box::new(socket))).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_reserved_while_no_program_listens() {
        assert!(!reserve(free_port()));
    }
}
