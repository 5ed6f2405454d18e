//! Free ports, for programs that accept a port number but no open socket.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU16, Ordering};

use parking_lot::Mutex;

/// Below the system's ephemeral ports: an outgoing connection could take one of those before the program binds it.
const FIRST: u16 = 20_000;
const COUNT: u16 = 12_000;

/// More than a case uses. The benchmark starts thousands of servers in one process, and would run out of ports.
const MOST_RESERVED: usize = 256;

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

/// Keeps other cases from the port: its program may not have started yet, or may be restarting.
fn reserve(port: u16) -> bool {
    static RESERVED: Mutex<VecDeque<UnixDatagram>> = Mutex::new(VecDeque::new());

    let name = SocketAddr::from_abstract_name(format!("roadstead-tests/port/{port}"));
    let Ok(socket) = name.and_then(|name| UnixDatagram::bind_addr(&name)) else {
        return false;
    };

    let mut reserved = RESERVED.lock();
    reserved.push_front(socket);
    reserved.truncate(MOST_RESERVED);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_reserved_while_no_program_listens() {
        assert!(!reserve(free_port()));
    }
}
