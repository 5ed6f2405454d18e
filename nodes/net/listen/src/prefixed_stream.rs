//! Gives the first byte of a connection back to the next reader.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream whose first byte was read, and is read again.
#[derive(Debug)]
pub struct PrefixedStream<S> {
    pub(crate) first: Option<u8>,
    pub(crate) stream: S,
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefixedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(first) = self.first.take_if(|_| buf.remaining() > 0) else {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        };
        buf.put_slice(&[first]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefixedStream<S> {
    roadstead_util::forward_writes!(stream);
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn the_prefix_is_read_again_and_then_the_rest() {
        let (first, stream, mut all) = (Some(b'G'), &b"ET /"[..], String::new());
        let mut prefixed = PrefixedStream { first, stream };
        prefixed.read_to_string(&mut all).await.unwrap();
        assert_eq!(all, "GET /");
    }
}
