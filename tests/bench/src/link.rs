//! 1 Gbit/s for each connection, in front of a server. nginx's `limit_rate` would send each second's bytes in one burst.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use tokio::time::Instant;

use crate::process::pause;
use crate::server::local;

/// The link makes up for a delay of its thread up to this time. The rest of a receiver's pause is lost, as on a wire.
const CATCHES_UP: Duration = Duration::from_millis(10);

/// Returns the address of the link, which stays until the program ends.
pub(crate) fn to(server: SocketAddr) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind(local(0))?;
    let addr = listener.local_addr()?;
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || connect(&client, server));
        }
    });
    Ok(addr)
}

fn connect(client: &TcpStream, server: SocketAddr) -> io::Result<()> {
    let server = &TcpStream::connect(server)?;
    std::thread::scope(|scope| {
        for (from, to) in [(client, server), (server, client)] {
            scope.spawn(move || {
                let _ended_or_broken = carry(from, to);
                to.shutdown(Shutdown::Write)
            });
        }
    });
    Ok(())
}

fn carry(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (mut buffer, mut free_at) = (vec![0; 256 << 10], Instant::now());
    loop {
        let bytes = from.read(&mut buffer)?;
        if bytes == 0 {
            return Ok(());
        }
        // A bit takes a nanosecond.
        free_at = free_at.max(Instant::now() - CATCHES_UP) + Duration::from_nanos(8 * bytes as u64);
        pause(free_at.saturating_duration_since(Instant::now()));
        to.write_all(&buffer[..bytes])?;
    }
}
