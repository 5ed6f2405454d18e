//! The connection as the HTTP library sees it. Bytes that were read already come first, and the library's refusals get
//! a body.
//!
//! The library refuses a head that it cannot read with a bare status. That response is recognised when it is written,
//! and replaced.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Bytes;
use bytes::Buf as _;
use roadstead_listen::{HTTP2_PREFACE, Peer, identifies_http};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use super::header_limit::HeaderLimit;

/// A client that is still sending a refused request sees the response only if the server reads on: so many bytes, for
/// so long.
const LINGER_BYTES: usize = 16 << 20;
const LINGER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct HttpStream<S> {
    stream: S,
    peer: Peer,
    /// Bytes that were read, and are read again.
    prefix: Bytes,
    replacement: Option<ReplacedResponse>,
}

/// A response that replaces the library's.
#[derive(Debug)]
struct ReplacedResponse {
    left: Bytes,
    /// The length of the library's response.
    replaces: usize,
}

impl<S> HttpStream<S> {
    pub(super) fn new(stream: S, peer: Peer) -> Self {
        Self {
            stream,
            peer,
            prefix: Bytes::new(),
            replacement: None,
        }
    }

    /// Copies the bytes: even none of them would keep the library's whole buffer.
    pub(super) fn with_prefix(self, prefix: &[u8]) -> Self {
        let prefix = Bytes::copy_from_slice(prefix);
        Self { prefix, ..self }
    }

    pub(super) fn prefix(&self) -> &[u8] {
        &self.prefix
    }
}

impl<S: AsyncRead + Unpin> HttpStream<S> {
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
            while !identifies_http(&received) {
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
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let length = self.prefix.len().min(buffer.remaining());
        buffer.put_slice(&self.prefix.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HttpStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.replaces(bytes) {
            return self.poll_write_replacement(context);
        }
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
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
