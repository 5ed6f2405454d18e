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
    let listener = TcpListener::bind(local(0))?;
    let addr = listener.local_addr()?;
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let partition = Arc::clone(&partition);
            std::thread::spawn(move || connect(&client, server, &partition));
        }
    });
    Ok(addr)
}

fn connect(client: &TcpStream, server: SocketAddr, partition: &Partition) -> io::Result<()> {
    let server = &TcpStream::connect(server)?;
    std::thread::scope(|scope| {
        for (from, to) in [(client, server), (server, client)] {
            scope.spawn(move || {
                let mut caller = None;
                let _ended_or_broken = carry(from, to, || partition.blocks(client, &mut caller));
                to.shutdown(Shutdown::Write)
            });
        }
    });
    Ok(())
}

fn carry(
    mut from: &TcpStream,
    mut to: &TcpStream,
    mut is_blocked: impl FnMut() -> bool,
) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (mut buffer, mut free_at) = (vec![0; 256 << 10], Instant::now());
    loop {
        let bytes = from.read(&mut buffer)?;
        while is_blocked() {
            pause(RETRANSMISSION);
        }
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
