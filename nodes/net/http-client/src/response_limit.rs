//! A limit on the bytes that a server sends in response to a request.
//!
//! A server can send interim responses (`100 Continue`) without end. The HTTP library reads them all, even after the
//! request was given up. Reads are small until a fast response has reserved large buffers.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::{Connected, Connection};
use roadstead_util::LargeBuffers;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::either::Either;

/// Two of the HTTP library's largest reads: one waits for the consumer while the next is made.
const LARGE_READS: usize = 1 << 20;

/// A connection that fails when a response is longer than the limit.
#[derive(Debug)]
pub(crate) struct ResponseLimit<S> {
    stream: S,
    limit: u64,
    left: u64,
    /// The peer is a proxy that reads the requests: they contain whole URLs.
    to_proxy: bool,
    large: LargeBuffers,
    /// Counts the connection for its host, until the stream is closed.
    _permit: OwnedSemaphorePermit,
}

impl<S> ResponseLimit<S> {
    pub(crate) fn new(stream: S, limit: u64, to_proxy: bool, permit: OwnedSemaphorePermit) -> Self {
        Self {
            stream,
            limit,
            left: limit,
            to_proxy,
            large: LargeBuffers::new(LARGE_READS),
            _permit: permit,
        }
    }

    /// Sent bytes begin or continue a request: the next response may be as long again.
    fn restart(&mut self, written: &Poll<io::Result<usize>>) {
        if matches!(written, Poll::Ready(Ok(1..))) {
            self.left = self.limit;
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ResponseLimit<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.left == 0 {
            return Poll::Ready(Err(io::Error::other("the response is too long")));
        }
        let before = buffer.filled().len();
        let this = &mut *self;
        let read = this.large.poll_read(&mut this.stream, context, buffer);
        let bytes = buffer.filled().len() - before;
        self.left = self.left.saturating_sub(bytes as u64);
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ResponseLimit<S> {
    roadstead_util::forward_writes!(stream: is_write_vectored, poll_flush, poll_shutdown);

    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.restart(&written);
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.restart(&written);
        written
    }
}

impl<S: Connection, T> Connection for ResponseLimit<Either<S, T>> {
    fn connected(&self) -> Connected {
        let connected = match &self.stream {
            Either::Left(stream) => stream.connected(),
            Either::Right(_simulated) => Connected::new(),
        };
        connected.proxy(self.to_proxy)
    }
}
