//! The connection as the HTTP library sees it. Bytes that were read already come first, and the library's refusals get
//! a body. Reads and writes take little memory unless the connection has reserved more.
//!
//! The library refuses a head that it cannot read with a bare status. That response is recognised when it is written,
//! and replaced.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use bytes::Buf as _;
use roadstead_listen::Peer;
use roadstead_util::LargeBuffers;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use super::header_limit::{HEADER_BYTES, HeaderLimit};
use super::read_ahead::ReadAhead;

/// The HTTP/2 connection preface (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// HTTP/1: the library's largest reads, of which it holds two and the handler one.
const LARGE_READS: usize = 3 * HEADER_BYTES;

/// A client that is still sending a refused request sees the response only if the server reads on: so many bytes, for
/// so long.
const LINGER_BYTES: usize = 16 << 20;
const LINGER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct HttpStream<S> {
    stream: S,
    peer: Peer,
    /// Bytes that were read, and are read again.
    pub(super) prefix: Bytes,
    replacement: Option<ReplacedResponse>,
    /// `None` for HTTP/2, whose reads do not grow beyond a frame.
    large_reads: Option<LargeBuffers>,
    pub(super) read_ahead: ReadAhead,
    /// Whether this process encrypts.
    encrypts: bool,
}

/// A response that replaces the library's.
#[derive(Debug)]
struct ReplacedResponse {
    left: Bytes,
    /// The length of the library's response.
    replaces: usize,
}

impl<S> HttpStream<S> {
    pub(super) fn new(stream: S, peer: Peer, encrypts: bool) -> Self {
        Self {
            stream,
            peer,
            prefix: Bytes::new(),
            replacement: None,
            large_reads: Some(LargeBuffers::new(LARGE_READS)),
            read_ahead: ReadAhead::new(),
            encrypts,
        }
    }

    pub(super) fn for_http2(mut self) -> Self {
        self.large_reads = None;
        self
    }

    /// Copies the bytes: even none of them would keep the library's whole buffer.
    pub(super) fn with_prefix(mut self, prefix: &[u8]) -> Self {
        self.prefix = Bytes::copy_from_slice(prefix);
        if let Some(large) = self.large_reads.as_mut().filter(|_| prefix.is_empty()) {
            large.release();
        }
        self
    }
}

impl<S: AsyncRead + Unpin> HttpStream<S> {
    fn poll_read_stream(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let large = self.large_reads.as_ref().filter(|it| it.is_reserved());
        let reserved = large.map_or(0, |_| LARGE_READS);
        ready!(self.read_ahead.poll_room(context, reserved));
        let before = buffer.filled().len();
        ready!(match &mut self.large_reads {
            Some(large) => large.poll_read(&mut self.stream, context, buffer),
            None => Pin::new(&mut self.stream).poll_read(context, buffer),
        })?;
        self.read_ahead.record_read(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }

    /// Waits for the next byte, which is read again later. False on a timeout, an error or the end of the stream.
    pub(super) async fn wait_for_byte(&mut self, within: Duration) -> bool {
        if !self.prefix.is_empty() {
            return true;
        }
        let mut first = [0];
        match tokio::time::timeout(within, self.stream.read(&mut first)).await {
            Ok(Ok(1..)) => {
                self.prefix = Bytes::copy_from_slice(&first);
                true
            }
            _closed_broken_or_silent => false,
        }
    }

    /// Waits until the first bytes tell the version of HTTP. Whether it is HTTP/2; `None` on a timeout.
    pub(super) async fn detect_http2(&mut self, within: Duration) -> Option<bool> {
        let reading = async {
            let mut received = self.prefix.to_vec();
            while received.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&received) {
                let mut more = [0; HTTP2_PREFACE.len()];
                let free = more.len().saturating_sub(received.len());
                let read = self.stream.read(&mut more[..free]).await.ok()?;
                if read == 0 {
                    break;
                }
                received.extend_from_slice(&more[..read]);
            }
            Some(received)
        };
        let received = tokio::time::timeout(within, reading).await.ok()??;
        self.prefix = received.into();
        Some(self.prefix.starts_with(HTTP2_PREFACE))
    }

    /// Discards what a refused client still sends: closing at once would reset the connection and lose the response.
    pub(super) async fn linger(mut self) {
        let mut buffer = vec![0; 16 * 1024];
        let discard = async {
            let mut left = LINGER_BYTES;
            while let Ok(read @ 1..) = self.stream.read(&mut buffer).await {
                left = left.saturating_sub(read);
                if left == 0 {
                    return;
                }
            }
        };
        let _ended_or_not = tokio::time::timeout(LINGER, discard).await;
    }
}

impl<S: AsyncWrite + Unpin> HttpStream<S> {
    /// Writes the complete replacement, then reports the library's own response as written.
    fn poll_write_replacement(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        while let Some(replacement) = self
            .replacement
            .as_mut()
            .filter(|replacement| replacement.left.has_remaining())
        {
            let written =
                ready!(Pin::new(&mut self.stream).poll_write(context, &replacement.left))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            replacement.left.advance(written);
        }
        let replaced = self
            .replacement
            .take()
            .map_or(0, |replacement| replacement.replaces);
        Poll::Ready(Ok(replaced))
    }

    /// Ready when the connection should get more bytes. rustls would take 64 KiB for a client that reads nothing.
    fn poll_writable(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.encrypts {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        }
        if self.large_reads.is_none() {
            self.read_ahead.record_http2_write();
        }
        Poll::Ready(Ok(()))
    }

    /// Whether these bytes are the library's own refusal of a head.
    fn replaces(&mut self, bytes: &[u8]) -> bool {
        if self.replacement.is_some() {
            return true;
        }
        let Some(limit) = HeaderLimit::behind_response(bytes) else {
            return false;
        };
        limit.log(self.peer);
        self.replacement = Some(ReplacedResponse {
            left: limit.http1_response().into(),
            replaces: bytes.len(),
        });
        true
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HttpStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            return self.poll_read_stream(context, buffer);
        }
        let length = self.prefix.len().min(buffer.remaining());
        buffer.put_slice(&self.prefix.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HttpStream<S> {
    roadstead_util::forward_writes!(stream: is_write_vectored, poll_flush, poll_shutdown);

    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.replaces(bytes) {
            return self.poll_write_replacement(context);
        }
        ready!(self.poll_writable(context))?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = slices
            && self.replaces(only)
        {
            return self.poll_write_replacement(context);
        }
        ready!(self.poll_writable(context))?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }
}
