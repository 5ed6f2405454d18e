//! Notices an HTTP/1 client that leaves while it waits for a response.
//!
//! The library does not read then, since a client may close its sending side after the request and still read the response.
//! Such a client does so at once. An end of the stream that comes later ends the connection, and with it the request.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// The end of the stream belongs to the request if it follows its last byte within this time: enough for a retransmission.
const HALF_CLOSE_WITHIN: Duration = Duration::from_millis(400);

/// The state that a connection shares with its stream. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Hangup {
    pub(super) closed: Arc<AtomicBool>,
    pub(super) is_awaiting: Arc<AtomicBool>,
}

impl Hangup {
    /// Sets whether a request waits for its response. During a response, a failed write shows that the client has left.
    pub(super) fn set_awaiting(&self, is_awaiting: bool) {
        self.is_awaiting.store(is_awaiting, Ordering::Relaxed);
    }

    pub(super) fn watch<S>(&self, stream: S) -> WatchedStream<S> {
        WatchedStream {
            stream,
            hangup: self.clone(),
            ahead: None,
            is_read: false,
            last_byte_at: Instant::now(),
        }
    }
}

/// Reads one byte ahead while the library does not read. The library flushes whenever its task is woken.
#[derive(Debug)]
pub(super) struct WatchedStream<S> {
    stream: S,
    hangup: Hangup,
    ahead: Option<u8>,
    /// Whether the library waits for bytes, and so sees the end itself.
    is_read: bool,
    last_byte_at: Instant,
}

impl<S: AsyncRead + Unpin> WatchedStream<S> {
    fn poll_stream(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let free = buffer.remaining();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if buffer.remaining() < free {
            self.last_byte_at = Instant::now();
        } else if read.is_ready() && free > 0 {
            self.hangup.closed.store(true, Ordering::Relaxed);
        }
        read
    }

    fn has_left(&mut self, context: &mut Context<'_>) -> bool {
        if self.is_read || self.ahead.is_some() || self.hangup.closed.load(Ordering::Relaxed) {
            return false;
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        let Poll::Ready(read) = self.poll_stream(context, &mut buffer) else {
            return false;
        };
        self.ahead = buffer.filled().first().copied();
        let is_reset = read.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset);
        self.ahead.is_none()
            && self.hangup.is_awaiting.load(Ordering::Relaxed)
            && (is_reset || self.last_byte_at.elapsed() > HALF_CLOSE_WITHIN)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let ahead = self.ahead.take_if(|_| buffer.remaining() > 0);
        buffer.put_slice(ahead.as_slice());
        let read = match self.poll_stream(context, buffer) {
            Poll::Pending if ahead.is_some() => Poll::Ready(Ok(())),
            read => read,
        };
        self.is_read = read.is_pending();
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    roadstead_util::forward_writes!(stream: write, is_write_vectored, poll_shutdown);

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_left(context) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_late_end_before_the_response_ends_the_connection() {
        let late = HALF_CLOSE_WITHIN * 2;
        for (after, is_awaiting, ends) in [
            (Duration::ZERO, true, false),
            (late, false, false),
            (late, true, true),
        ] {
            let (hangup, (mut client, server)) = (Hangup::default(), tokio::io::duplex(64));
            let mut server = hangup.watch(server);
            hangup.set_awaiting(is_awaiting);
            tokio::time::sleep(after).await;
            client.shutdown().await.unwrap();
            assert_eq!(server.flush().await.is_err(), ends);
            assert!(hangup.closed.load(Ordering::Relaxed));
        }
    }

    #[tokio::test]
    async fn a_byte_that_was_read_ahead_is_not_lost() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut server = Hangup::default().watch(server);
        for sent in [&b"a"[..], b"next"] {
            client.write_all(sent).await.unwrap();
            server.flush().await.unwrap();
            server.flush().await.unwrap();
            let mut read = [0; 8];
            let length = server.read(&mut read).await.unwrap();
            assert_eq!(&read[..length], sent);
        }
    }
}
