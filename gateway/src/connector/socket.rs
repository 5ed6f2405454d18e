//! The socket of a connection to a node, with small buffers until a fast transfer needs large ones.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use roadstead_dialler::Addresses;
use roadstead_http_server::limit_unsent;
use roadstead_util::LargeBuffers;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};

/// Connections whose buffers the kernel chooses: 128 KiB or more for each stalled download.
const CROWDED_FROM: usize = 256;

/// The receive buffer of further ones, which the kernel doubles. It must be set before the handshake, which announces
/// the window.
const NARROW: u32 = 16 * 1024;

/// The same after a transfer has proved fast: enough for the largest window that such a handshake permits, 64 KiB.
const WIDENED: usize = 128 * 1024;

/// Open connections to nodes.
static OPEN: AtomicUsize = AtomicUsize::new(0);

/// Whether new connections get narrow sockets.
pub(super) fn is_crowded() -> bool {
    OPEN.load(Ordering::Relaxed) >= CROWDED_FROM
}

/// Counts a connection until it is dropped.
#[derive(Debug)]
pub(super) struct SocketClass {
    pub(super) is_narrow: bool,
}

impl SocketClass {
    pub(super) fn next() -> Self {
        let is_narrow = OPEN.fetch_add(1, Ordering::Relaxed) >= CROWDED_FROM;
        Self { is_narrow }
    }

    pub(super) async fn connect(&self, addresses: &Addresses) -> io::Result<TcpStream> {
        let prepare = |socket: &TcpSocket| {
            if self.is_narrow {
                socket.set_recv_buffer_size(NARROW)?;
                limit_unsent(socket, false);
            }
            Ok(())
        };
        addresses.connect_with(prepare).await
    }
}

impl Drop for SocketClass {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A connection, with or without TLS, that reads in small pieces until it has large buffers.
#[derive(Debug)]
pub(super) struct NodeStream<S> {
    stream: S,
    /// A simulated connection has none.
    socket: fn(&S) -> Option<&TcpStream>,
    pub(super) class: SocketClass,
    large: LargeBuffers,
}

impl<S> NodeStream<S> {
    pub(super) fn new(stream: S, socket: fn(&S) -> Option<&TcpStream>, class: SocketClass) -> Self {
        Self {
            stream,
            socket,
            class,
            // One piece waits for the client while the next is read.
            large: LargeBuffers::new(2 * super::BUFFER),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for NodeStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.large.poll_read(&mut this.stream, context, buffer))?;
        if this.class.is_narrow && this.large.has_memory() {
            this.class.is_narrow = false;
            if let Some(socket) = (this.socket)(&this.stream) {
                let _only_slower = socket2::SockRef::from(socket).set_recv_buffer_size(WIDENED);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for NodeStream<S> {
    roadstead_util::forward_writes!(stream);
}
