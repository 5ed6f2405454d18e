//! A door before the object store: it makes the store distant, counts what one registry asks of it, and can fail.

use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::link::{self, Direction};
use crate::process::pause;

/// Added to each request: the time to the first byte of a small object in a cloud's bucket.
const DISTANCE: Duration = Duration::from_millis(20);

const UNAVAILABLE: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: 46\r\n\r\n\
    <Error><Code>ServiceUnavailable</Code></Error>";

/// A proxy with 1 Gbit/s for each connection. It stays until the program ends.
#[derive(Debug)]
pub(crate) struct Door {
    pub(crate) addr: SocketAddr,
    state: Arc<DoorState>,
}

#[derive(Debug, Default)]
struct DoorState {
    is_distant: AtomicBool,
    fails: AtomicBool,
    requests: AtomicU64,
    bytes: AtomicU64,
}

/// The requests to the store, and the bytes of its responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) requests: u64,
    pub(crate) bytes: u64,
}

impl Door {
    /// It adds no delay yet.
    pub(crate) fn before(store: SocketAddr) -> io::Result<Self> {
        let state = Arc::new(DoorState::default());
        let shared = Arc::clone(&state);
        let addr = link::relay(store, move |direction| {
            let state = Arc::clone(&shared);
            move |client: &TcpStream, bytes: &[u8]| state.pass(client, direction, bytes)
        })?;
        Ok(Self { addr, state })
    }

    pub(crate) fn set_distant(&self, is_distant: bool) {
        self.state.is_distant.store(is_distant, Ordering::Relaxed);
    }

    /// While it fails, each request gets 503.
    pub(crate) fn set_failing(&self, fails: bool) {
        self.state.fails.store(fails, Ordering::Relaxed);
    }

    pub(crate) fn traffic(&self) -> Traffic {
        Traffic {
            requests: self.state.requests.load(Ordering::Relaxed),
            bytes: self.state.bytes.load(Ordering::Relaxed),
        }
    }
}

impl DoorState {
    fn pass(&self, mut client: &TcpStream, direction: Direction, bytes: &[u8]) -> io::Result<()> {
        if direction == Direction::ToClient {
            self.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        } else if begins_request(bytes) {
            self.requests.fetch_add(1, Ordering::Relaxed);
            if self.is_distant.load(Ordering::Relaxed) {
                pause(DISTANCE);
            }
            if self.fails.load(Ordering::Relaxed) {
                client.write_all(UNAVAILABLE)?;
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
        }
        Ok(())
    }
}

/// Clients of stores wait for a response before their next request, so each request begins a read.
fn begins_request(bytes: &[u8]) -> bool {
    let starts = ["GET /", "HEAD /", "PUT /", "POST /", "DELETE /"];
    starts.iter().any(|it| bytes.starts_with(it.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpListener;

    use super::*;
    use crate::http::{Connection, Target};
    use crate::server::local;

    #[test]
    fn a_door_counts_requests_and_fails_on_open_connections() {
        const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
        let store = TcpListener::bind(local(0)).unwrap();
        let door = Door::before(store.local_addr().unwrap()).unwrap();
        std::thread::spawn(move || {
            let (mut socket, _) = store.accept().unwrap();
            while socket.read(&mut [0; 1024]).is_ok_and(|read| read > 0) {
                socket.write_all(RESPONSE).unwrap();
            }
        });
        let mut connection = Connection::open(&Target::plain(door.addr)).unwrap();
        let mut status = || connection.call("GET", "/a", "", b"").unwrap().status;
        assert_eq!([status(), status()], [200, 200]);
        door.set_failing(true);
        assert_eq!(status(), 503);
        let (requests, bytes) = (3, 2 * RESPONSE.len() as u64);
        assert_eq!(door.traffic(), Traffic { requests, bytes });
    }
}
