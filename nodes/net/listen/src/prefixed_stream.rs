//! Reads the first bytes of a connection, and gives them back to the next reader.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::timeout;

/// The HTTP/2 connection preface (RFC 9113, section 3.4).
pub const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The maximum length of the prefix: enough to tell HTTP/2 from HTTP/1.
const PREFIX_BYTES: usize = HTTP2_PREFACE.len();

/// A stream whose first bytes were read, and are read again.
///
/// The prefix is copied once. Later reads, and all writes, go directly to the stream.
#[derive(Debug)]
pub struct PrefixedStream<S> {
    first: [u8; PREFIX_BYTES],
    /// The part of `first` that is still to be read.
    from: usize,
    until: usize,
    stream: S,
}

/// Why no prefix could be read.
#[derive(Debug, thiserror::Error)]
pub enum PrefixError {
    /// The client sent nothing, or too little, before the timeout.
    #[error("timed out waiting for the client's first bytes")]
    TimedOut,
    /// The client closed the connection before it sent anything.
    #[error("the client closed the connection without sending anything")]
    Closed,
    /// The connection failed.
    #[error("the connection failed before the client sent anything")]
    Broken(#[source] io::Error),
}

/// Reads until `enough` accepts the bytes, or [`PREFIX_BYTES`] have arrived, or the stream ends.
pub async fn read_prefix<S: AsyncRead + Unpin>(
    stream: S,
    enough: impl Fn(&[u8]) -> bool,
    within: Duration,
) -> Result<PrefixedStream<S>, PrefixError> {
    let mut prefixed = PrefixedStream {
        first: [0; PREFIX_BYTES],
        from: 0,
        until: 0,
        stream,
    };
    let reading = async {
        loop {
            let free = &mut prefixed.first[prefixed.until..];
            let read = prefixed
                .stream
                .read(free)
                .await
                .map_err(PrefixError::Broken)?;
            prefixed.until += read;
            match read {
                0 if prefixed.until == 0 => return Err(PrefixError::Closed),
                0 => return Ok(()),
                _some if prefixed.until == PREFIX_BYTES || enough(prefixed.first()) => {
                    return Ok(());
                }
                _some => {}
            }
        }
    };
    match timeout(within, reading).await {
        Ok(read) => read.map(|()| prefixed),
        Err(_elapsed) => Err(PrefixError::TimedOut),
    }
}

/// Whether the bytes tell the version of HTTP: not while they can still become the HTTP/2 preface.
pub fn identifies_http(first: &[u8]) -> bool {
    !first.is_empty() && (first.len() >= PREFIX_BYTES || !HTTP2_PREFACE.starts_with(first))
}

impl<S> PrefixedStream<S> {
    /// The prefix, as far as it was not read again.
    pub fn first(&self) -> &[u8] {
        &self.first[self.from..self.until]
    }

    /// The inner stream.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    /// The inner stream, once the prefix has been read again.
    pub(crate) fn into_inner(self) -> S {
        self.stream
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefixedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.from == self.until {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let length = buf.remaining().min(self.until - self.from);
        buf.put_slice(&self.first[self.from..self.from + length]);
        self.from += length;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefixedStream<S> {
    roadstead_util::forward_writes!(stream);
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt as _, duplex};
    use tokio::time::Instant;

    use super::*;

    const WITHIN: Duration = Duration::from_secs(75);

    #[tokio::test(start_paused = true)]
    async fn a_client_that_sends_too_little_times_out() {
        for sent in ["", "P", "PRI * HT"] {
            let (mut client, server) = duplex(64);
            client.write_all(sent.as_bytes()).await.unwrap();
            let start = Instant::now();
            let prefixed = read_prefix(server, identifies_http, WITHIN).await;
            assert!(matches!(prefixed, Err(PrefixError::TimedOut)), "{sent:?}");
            assert!(start.elapsed() >= WITHIN);
        }
    }

    #[tokio::test]
    async fn the_prefix_is_read_again_and_then_the_rest() {
        for sent in [
            "G",
            "GET / HTTP/1.1\r\n\r\n",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nmore",
        ] {
            let (mut client, server) = duplex(64);
            client.write_all(sent.as_bytes()).await.unwrap();
            let mut prefixed = read_prefix(server, identifies_http, WITHIN).await.unwrap();
            assert!(sent.as_bytes().starts_with(prefixed.first()));
            client.write_all(b"; the end").await.unwrap();
            drop(client);
            let mut all = String::new();
            prefixed.read_to_string(&mut all).await.unwrap();
            assert_eq!(all, format!("{sent}; the end"));
            assert!(prefixed.first().is_empty());
        }
    }

    #[tokio::test]
    async fn a_preface_in_pieces_is_read_completely() {
        let (mut client, server) = duplex(64);
        let prefixed = tokio::spawn(read_prefix(server, identifies_http, WITHIN));
        for byte in HTTP2_PREFACE {
            client.write_all(&[*byte]).await.unwrap();
            tokio::task::yield_now().await;
        }
        assert_eq!(prefixed.await.unwrap().unwrap().first(), HTTP2_PREFACE);
    }

    #[tokio::test]
    async fn a_client_that_closes_early_is_an_error_only_without_a_prefix() {
        let (client, server) = duplex(64);
        drop(client);
        let prefixed = read_prefix(server, identifies_http, WITHIN).await;
        assert!(matches!(prefixed, Err(PrefixError::Closed)));
        let (mut client, server) = duplex(64);
        client.write_all(b"PRI").await.unwrap();
        drop(client);
        let prefixed = read_prefix(server, identifies_http, WITHIN).await.unwrap();
        assert_eq!(prefixed.first(), b"PRI");
    }
}
