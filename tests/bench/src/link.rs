//! 1 Gbit/s for each connection, in front of a server, and partitions in one direction. nginx's `limit_rate` would send each second's bytes in one burst.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::process::pause;
use crate::server::local;

/// The link makes up for a delay of its thread up to this time. The rest of a receiver's pause is lost, as on a wire.
const CATCHES_UP: Duration = Duration::from_millis(10);

/// A blocked connection looks this often whether the partition has healed.
const RETRANSMISSION: Duration = Duration::from_millis(50);

/// The connections to a server that carry nothing. Their bytes arrive when the partition has healed, as with TCP.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Blocked {
    #[default]
    Nothing,
    All,
    /// Those of the process with this id.
    CallsOf(u32),
}

#[derive(Debug, Default)]
pub(crate) struct Partition(Mutex<Blocked>);

impl Partition {
    pub(crate) fn set(&self, blocked: Blocked) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = blocked;
    }

    /// `caller` remembers the last answer of [`is_caller`], which is slow.
    fn blocks(&self, client: &TcpStream, caller: &mut Option<(u32, bool)>) -> bool {
        let blocked = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match blocked {
            Blocked::Nothing => false,
            Blocked::All => true,
            Blocked::CallsOf(pid) => {
                caller.take_if(|(known, _)| *known != pid);
                let ask = || (pid, is_caller(pid, client).unwrap_or(false));
                caller.get_or_insert_with(ask).1
            }
        }
    }
}

/// Whether the process has the other end of this connection. All processes share one address, so only the kernel knows.
fn is_caller(pid: u32, client: &TcpStream) -> io::Result<bool> {
    let (from, to) = (client.peer_addr()?.port(), client.local_addr()?.port());
    let (from, to) = (format!(":{from:04X}"), format!(":{to:04X}"));
    let sockets = fs::read_to_string("/proc/net/tcp")?;
    let socket = sockets.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_it = fields.get(1)?.ends_with(&from) && fields.get(2)?.ends_with(&to);
        let inode = fields.get(9).filter(|_| is_it)?;
        Some(format!("socket:[{inode}]"))
    });
    let files = fs::read_dir(format!("/proc/{pid}/fd"))?.flatten();
    let mut targets = files.filter_map(|file| fs::read_link(file.path()).ok());
    Ok(socket.is_some_and(|socket| targets.any(|target| target.as_os_str() == socket.as_str())))
}

/// Returns the address of the link, which stays until the program ends.
pub(crate) fn to(server: SocketAddr) -> io::Result<SocketAddr> {
    with_partition(server, Arc::default())
}

pub(crate) fn with_partition(
    server: SocketAddr,
    partition: Arc<Partition>,
) -> io::Result<SocketAddr> {
    relay(server, move |_direction| {
        let (partition, mut caller) = (Arc::clone(&partition), None);
        move |client: &TcpStream, _bytes: &[u8]| {
            while partition.blocks(client, &mut caller) {
                pause(RETRANSMISSION);
            }
            Ok(())
        }
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    ToServer,
    ToClient,
}

/// A link on which `gate` makes a function for each direction of each connection. That gets the client's socket and
/// the bytes of each read before they go on; its error ends the direction.
pub(crate) fn relay<G>(
    server: SocketAddr,
    gate: impl Fn(Direction) -> G + Send + 'static,
) -> io::Result<SocketAddr>
where
    G: FnMut(&TcpStream, &[u8]) -> io::Result<()> + Send + 'static,
{
    let listener = TcpListener::bind(local(0))?;
    // The default queue of 128 would delay a burst of connections by a second.
    rustix::net::listen(&listener, 4096)?;
    let addr = listener.local_addr()?;
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let gates = [Direction::ToServer, Direction::ToClient].map(&gate);
            std::thread::spawn(move || connect(&client, server, gates));
        }
    });
    Ok(addr)
}

fn connect<G>(client: &TcpStream, server: SocketAddr, gates: [G; 2]) -> io::Result<()>
where
    G: FnMut(&TcpStream, &[u8]) -> io::Result<()> + Send,
{
    let server = &TcpStream::connect(server)?;
    std::thread::scope(|scope| {
        for ((from, to), mut gate) in [(client, server), (server, client)].into_iter().zip(gates) {
            scope.spawn(move || {
                let _ended_or_broken = carry(from, to, |bytes| gate(client, bytes));
                to.shutdown(Shutdown::Write)
            });
        }
    });
    Ok(())
}

fn carry(
    mut from: &TcpStream,
    mut to: &TcpStream,
    mut gate: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (mut buffer, mut free_at) = (vec![0; 256 << 10], Instant::now());
    loop {
        let bytes = from.read(&mut buffer)?;
        gate(&buffer[..bytes])?;
        if bytes == 0 {
            return Ok(());
        }
        // A bit takes a nanosecond.
        free_at = free_at.max(Instant::now() - CATCHES_UP) + Duration::from_nanos(8 * bytes as u64);
        pause(free_at.saturating_duration_since(Instant::now()));
        to.write_all(&buffer[..bytes])?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_blocks_the_calls_of_one_process() {
        let listener = TcpListener::bind(local(0)).unwrap();
        let _call = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (client, _) = listener.accept().unwrap();
        let (partition, mut caller) = (Partition::default(), None);
        for (blocked, blocks) in [
            (Blocked::CallsOf(std::process::id()), true),
            (Blocked::CallsOf(std::os::unix::process::parent_id()), false),
            (Blocked::All, true),
            (Blocked::Nothing, false),
        ] {
            partition.set(blocked);
            assert_eq!(
                partition.blocks(&client, &mut caller),
                blocks,
                "{blocked:?}"
            );
        }
    }
}
