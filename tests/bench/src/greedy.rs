//! A client that takes all it can get: downloads that it does not read, and a request loop over many connections.

pub(crate) mod neighbour;

use std::io::{ErrorKind, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow};
use rustix::net::{AddressFamily, SocketType, connect, socket, sockopt};

use crate::content::ACCEPT;
use crate::http::{Body, Connection, Target};
use crate::process::pause;
use crate::work::together;

/// Servers trust a proxy on loopback, so this makes it another client than all others of this program.
const ADDRESS: &str = "X-Forwarded-For: 192.0.2.66\r\n";

/// A small window keeps this machine's memory for the server's sockets.
const RECEIVE_BUFFER: usize = 4096;

/// The interval at which refused downloads and broken connections are opened again.
const AGAIN: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy)]
pub(crate) struct GreedyClient<'a> {
    /// A server without TLS.
    pub(crate) target: &'a Target,
    /// The path of a blob that is larger than the buffers of a connection.
    pub(crate) blob: &'a str,
    pub(crate) downloads: usize,
    /// The path that the loop requests.
    pub(crate) looped: &'a str,
    pub(crate) connections: usize,
}

impl GreedyClient<'_> {
    /// Is greedy while the work is done. The work begins when all downloads are requested.
    pub(crate) fn during<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let downloads = (0..self.downloads).map(|_| self.download());
        let downloads = downloads.collect::<Result<Vec<_>>>()?;
        let is_over = &AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(move || self.keep_stalled(downloads, is_over));
            let looping = scope.spawn(move || {
                together(self.connections, |_| {
                    while self.request_until(is_over).is_err() && !is_over.load(Ordering::Relaxed) {
                        pause(AGAIN);
                    }
                    Ok(())
                })
            });
            let done = work();
            is_over.store(true, Ordering::Relaxed);
            looping
                .join()
                .unwrap_or_else(|_| Err(anyhow!("the request loop panicked")))?;
            done
        })
    }

    fn download(&self) -> Result<TcpStream> {
        let family = match self.target.addr {
            SocketAddr::V4(_) => AddressFamily::INET,
            SocketAddr::V6(_) => AddressFamily::INET6,
        };
        let socket = socket(family, SocketType::STREAM, None)?;
        // Servers that are started meanwhile must not inherit it.
        rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
        sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER)?;
        connect(&socket, &self.target.addr)?;
        let (mut stream, blob) = (TcpStream::from(socket), self.blob);
        stream.write_all(
            format!("GET {blob} HTTP/1.1\r\nHost: greedy\r\n{ADDRESS}\r\n").as_bytes(),
        )?;
        stream.set_nonblocking(true)?;
        Ok(stream)
    }

    /// Replaces the downloads that were refused. They are looked at in turn, so that this is no load of its own.
    fn keep_stalled(&self, mut downloads: Vec<TcpStream>, is_over: &AtomicBool) {
        const AT_ONCE: usize = 20;
        const BETWEEN: Duration = Duration::from_millis(10);
        while !is_over.load(Ordering::Relaxed) {
            for some in downloads.chunks_mut(AT_ONCE) {
                for download in some.iter_mut().filter(|download| is_refused(download)) {
                    if let Ok(again) = self.download() {
                        *download = again;
                    }
                }
                pause(BETWEEN);
            }
            pause(AGAIN);
        }
    }

    /// Ignores the status of the answers.
    fn request_until(&self, is_over: &AtomicBool) -> Result<()> {
        let mut connection = Connection::open(self.target)?;
        let request = connection.request("GET", self.looped, &format!("{ACCEPT}{ADDRESS}"));
        while !is_over.load(Ordering::Relaxed) {
            connection.send(&[&request])?;
            connection.answer(Body::Discarded)?;
        }
        Ok(())
    }
}

fn is_refused(download: &TcpStream) -> bool {
    let mut status = *b"HTTP/1.1 200";
    match download.peek(&mut status) {
        Ok(read) => read == 0 || !status.ends_with(b"200"),
        Err(error) => error.kind() != ErrorKind::WouldBlock,
    }
}
