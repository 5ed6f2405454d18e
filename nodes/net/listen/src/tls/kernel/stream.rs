//! A connection that the kernel encrypts.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use ktls_core::DummyTlsSession;
use rustix::event::{PollFd, PollFlags, Timespec};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// Reads and writes plain text.
#[derive(derive_more::Debug)]
#[debug("KernelTlsStream({socket:?})")]
pub struct KernelTlsStream {
    socket: TcpStream,
    /// Handles alerts, and holds the plain text that came with the handshake.
    context: ktls_core::Context<DummyTlsSession>,
    is_flushed: bool,
}

impl KernelTlsStream {
    pub(super) fn new(socket: TcpStream, session: DummyTlsSession, received: Vec<u8>) -> Self {
        Self {
            socket,
            context: ktls_core::Context::new(session, Some(received.into())),
            is_flushed: true,
        }
    }

    /// The socket, to write plain text to it. That needs a flush, like any other write.
    pub fn socket_to_write(&mut self) -> &mut TcpStream {
        self.is_flushed = false;
        &mut self.socket
    }
}

impl AsyncRead for KernelTlsStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            let buffered = this.context.buffer_mut().read(|bytes| {
                let length = bytes.len().min(buf.remaining());
                buf.put_slice(&bytes[..length]);
                length
            });
            if buffered.is_some() || this.context.state().is_read_closed() {
                return Poll::Ready(Ok(()));
            }
            match ready!(Pin::new(&mut this.socket).poll_read(cx, buf)) {
                Ok(()) => return Poll::Ready(Ok(())),
                // The kernel reports a record without data, such as an alert, as an error.
                Err(error) => this.context.handle_io_error(&this.socket, error)?,
            }
        }
    }
}

impl AsyncWrite for KernelTlsStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.socket_to_write()).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Waits until the socket has room. The kernel accepts a record that does not fit any more, and drops it if the
    /// socket is closed before it fits: a slow client would miss the end of its download.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.is_flushed {
            ready!(self.socket.poll_write_ready(cx))?;
            let socket = &self.socket;
            match socket.try_io(Interest::WRITABLE, || check_room(socket)) {
                Ok(()) => self.is_flushed = true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        let this = self.get_mut();
        this.context.shutdown(&this.socket);
        Pin::new(&mut this.socket).poll_shutdown(cx)
    }
}

/// Asks the kernel: the runtime takes a socket for writable until a write fails.
fn check_room(socket: &TcpStream) -> io::Result<()> {
    let mut sockets = [PollFd::new(socket, PollFlags::OUT)];
    let at_once = Timespec::default();
    match rustix::io::retry_on_intr(|| rustix::event::poll(&mut sockets, Some(&at_once)))? {
        0 => Err(io::ErrorKind::WouldBlock.into()),
        _ => Ok(()),
    }
}
