//! Sends files with sendfile(2), below an HTTP library that knows only memory.
//!
//! The library gets a [`FilePart`] in place of bytes. It is as long as the range of the file, and exposes a marker of
//! one byte. The connection ([`SendfileStream`]) recognises the marker by its address, and sends the file instead. The
//! file is never mapped: a truncated file is an error of the connection, not a signal.
//!
//! No code may read the marker: if the library copies a part, it gets that one byte, and the next write fails. The
//! library must not truncate a part either: parts are sent whole.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Buf;
use parking_lot::Mutex;
use roadstead_listen::Stream;
use roadstead_util::LargeBuffers;
use rustix::fs::sendfile;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use crate::unsent::{MANY_UNSENT, limit_unsent, limit_unsent_records};

/// The file parts that a connection has to send. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct FileParts(Arc<PendingParts>);

#[derive(Debug, Default)]
struct PendingParts {
    parts: Mutex<Vec<Arc<PartToken>>>,
    /// The number of parts, checked on each write, so that connections without files take no lock.
    count: AtomicUsize,
    /// Set when the library read a part as memory.
    was_copied: AtomicBool,
}

/// Identifies a part, and holds the range of its file.
#[derive(Debug)]
struct PartToken {
    byte: [u8; 1],
    file: Arc<File>,
    next: AtomicU64,
    /// Remaining bytes.
    left: AtomicUsize,
    /// Further bytes of the same response follow.
    has_more: bool,
}

/// A range of a file, in place of bytes in memory.
#[derive(Debug)]
pub(crate) struct FilePart {
    token: Arc<PartToken>,
    files: FileParts,
}

impl FileParts {
    /// `size` bytes of the file from `start`, for a response that goes on until `end`.
    pub(crate) fn part(&self, file: &Arc<File>, start: u64, size: usize, end: u64) -> FilePart {
        let token = Arc::new(PartToken {
            byte: [0],
            file: Arc::clone(file),
            next: AtomicU64::new(start),
            left: AtomicUsize::new(size),
            has_more: start + (size as u64) < end,
        });
        let mut parts = self.0.parts.lock();
        parts.push(Arc::clone(&token));
        self.0.count.store(parts.len(), Ordering::Release);
        drop(parts);
        FilePart {
            token,
            files: self.clone(),
        }
    }

    /// The part whose marker this slice is.
    fn find(&self, slice: &[u8]) -> Option<Arc<PartToken>> {
        let parts = self.0.parts.lock();
        let is_named = |token: &&Arc<PartToken>| std::ptr::eq(token.byte.as_ptr(), slice.as_ptr());
        parts.iter().find(is_named).cloned()
    }

    fn is_empty(&self) -> bool {
        self.0.count.load(Ordering::Acquire) == 0
    }

    fn check(&self) -> io::Result<()> {
        if self.0.was_copied.load(Ordering::Acquire) {
            return Err(io::Error::other("a file part was read as memory"));
        }
        Ok(())
    }
}

impl Drop for FilePart {
    fn drop(&mut self) {
        let shared = &self.files.0;
        let mut parts = shared.parts.lock();
        parts.retain(|token| !Arc::ptr_eq(token, &self.token));
        shared.count.store(parts.len(), Ordering::Release);
    }
}

impl Buf for FilePart {
    fn remaining(&self) -> usize {
        self.token.left.load(Ordering::Relaxed)
    }

    /// Not empty before the end, since a copying caller would loop forever; see the module documentation.
    fn chunk(&self) -> &[u8] {
        if self.remaining() == 0 {
            return &[];
        }
        self.files.0.was_copied.store(true, Ordering::Release);
        &self.token.byte
    }

    fn advance(&mut self, count: usize) {
        let left = self.remaining().saturating_sub(count);
        self.token.left.store(left, Ordering::Relaxed);
        self.token.next.fetch_add(count as u64, Ordering::Relaxed);
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        match slices.first_mut() {
            Some(slice) if self.remaining() > 0 => {
                *slice = IoSlice::new(&self.token.byte);
                1
            }
            _ => 0,
        }
    }
}

/// A connection that sends files.
#[derive(Debug)]
pub(crate) struct SendfileStream {
    stream: Stream,
    pub(crate) files: FileParts,
    pub(crate) unwritten: PendingWrites,
    /// For unsent bytes in the kernel.
    large: LargeBuffers,
    is_corked: bool,
}

/// Whether a connection has bytes that its socket has not taken. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct PendingWrites(Arc<AtomicBool>);

impl PendingWrites {
    pub(crate) fn any(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn record<T>(&self, written: &Poll<T>) {
        self.0.store(written.is_pending(), Ordering::Relaxed);
    }
}

impl SendfileStream {
    pub(crate) fn new(stream: Stream) -> Self {
        let mut sending = Self {
            stream,
            files: FileParts::default(),
            unwritten: PendingWrites::default(),
            large: LargeBuffers::new(MANY_UNSENT),
            is_corked: false,
        };
        sending.limit_unsent();
        sending
    }

    /// Tells the kernel whether the connection has large buffers.
    fn limit_unsent(&mut self) {
        let is_large = self.large.is_reserved();
        match &mut self.stream {
            Stream::Tcp(socket) => limit_unsent(socket, is_large),
            Stream::KernelTls(tls) => limit_unsent_records(tls.socket_to_write(), is_large),
            Stream::Unix(_) => {}
        }
    }

    /// Lets the kernel send only full segments while more of a file follows (`TCP_CORK`): with BBR, that doubles the rate.
    /// Not with the small limit of unsent bytes, which a held segment would fill.
    fn cork(&mut self, has_more: bool) -> io::Result<()> {
        let wanted = has_more && self.large.is_reserved();
        match &self.stream {
            Stream::Tcp(socket) if std::mem::replace(&mut self.is_corked, wanted) != wanted => {
                socket2::SockRef::from(socket).set_tcp_cork(wanted)
            }
            _ => Ok(()),
        }
    }

    /// Sends as much of the part as the socket takes.
    fn poll_send(
        &mut self,
        context: &mut Context<'_>,
        token: &PartToken,
    ) -> Poll<io::Result<usize>> {
        self.cork(token.has_more)?;
        loop {
            let sent = match &mut self.stream {
                Stream::Tcp(socket) => ready!(token.poll_send_tcp(context, socket)),
                Stream::KernelTls(tls) => {
                    ready!(token.poll_send_tcp(context, tls.socket_to_write()))
                }
                Stream::Unix(socket) => {
                    ready!(socket.poll_write_ready(context))?;
                    socket.try_io(Interest::WRITABLE, || token.send(socket))
                }
            };
            match sent {
                Ok(0) => {
                    let shorter = "the file was truncated while it was sent";
                    let error = io::Error::new(io::ErrorKind::UnexpectedEof, shorter);
                    return Poll::Ready(Err(error));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    fn poll_write_any(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.files.check()?;
        let searched = if self.files.is_empty() { &[] } else { slices };
        let mut indexed = searched.iter().enumerate();
        let memory = match indexed.find_map(|(at, slice)| Some((at, self.files.find(slice)?))) {
            Some((0, token)) => return self.poll_send(context, &token),
            Some((at, _)) => slices.split_at(at).0,
            None => slices,
        };
        self.cork(false)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, memory)
    }
}

impl PartToken {
    fn poll_send_tcp(
        &self,
        context: &mut Context<'_>,
        socket: &TcpStream,
    ) -> Poll<io::Result<usize>> {
        ready!(socket.poll_write_ready(context))?;
        Poll::Ready(socket.try_io(Interest::WRITABLE, || self.send(socket)))
    }

    fn send(&self, socket: &impl AsFd) -> io::Result<usize> {
        let mut next = self.next.load(Ordering::Relaxed);
        let left = self.left.load(Ordering::Relaxed);
        Ok(sendfile(socket, &self.file, Some(&mut next), left)?)
    }
}

impl AsyncRead for SendfileStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // An idle connection is read again when it leaves the library, or answers a ping.
        if this.large.is_idle() && !this.unwritten.any() {
            this.large.release();
            this.limit_unsent();
        }
        Pin::new(&mut this.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for SendfileStream {
    roadstead_util::forward_writes!(stream: poll_shutdown);

    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = this.poll_write_any(context, slices);
        this.unwritten.record(&written);
        if let Poll::Ready(Ok(bytes)) = &written {
            let was_large = this.large.is_reserved();
            this.large.record(*bytes);
            if this.large.is_reserved() != was_large {
                this.limit_unsent();
            }
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.files.check()?;
        let flushed = Pin::new(&mut this.stream).poll_flush(context);
        // Other sockets have nothing to flush.
        if matches!(this.stream, Stream::KernelTls(_)) {
            this.unwritten.record(&flushed);
        }
        flushed
    }
}

#[cfg(test)]
mod tests;
