//! Follows the boundaries of the TLS records that are read from a socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Type, version and length of a record (RFC 8446, section 5.1).
const HEADER_BYTES: usize = 5;

/// A socket during its handshake.
#[derive(Debug)]
pub struct RecordReader {
    pub(super) socket: TcpStream,
    position: RecordPosition,
}

impl RecordReader {
    pub(super) fn new(socket: TcpStream) -> Self {
        let position = RecordPosition::default();
        Self { socket, position }
    }

    /// The unread bytes of the header or the content that was begun; 0 between records.
    pub(super) fn missing(&self) -> usize {
        self.position.missing()
    }
}

#[derive(Debug, Default)]
struct RecordPosition {
    header: [u8; HEADER_BYTES],
    /// Bytes of an incomplete header.
    in_header: usize,
    content_left: usize,
}

impl RecordPosition {
    fn advance(&mut self, mut bytes: &[u8]) {
        loop {
            let content = self.content_left.min(bytes.len());
            self.content_left -= content;
            let Some((next, rest)) = bytes[content..].split_first() else {
                return;
            };
            bytes = rest;
            self.header[self.in_header] = *next;
            self.in_header = (self.in_header + 1) % HEADER_BYTES;
            if self.in_header == 0 {
                let [.., high, low] = self.header;
                self.content_left = u16::from_be_bytes([high, low]).into();
            }
        }
    }

    fn missing(&self) -> usize {
        self.content_left + (HEADER_BYTES - self.in_header) % HEADER_BYTES
    }
}

impl AsyncRead for RecordReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buf))?;
        self.position.advance(&buf.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RecordReader {
    roadstead_util::forward_writes!(socket: write, poll_flush, poll_shutdown);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_the_missing_bytes_ends_at_the_next_boundary() {
        let record = |length: u16| {
            let content = vec![0x17; length.into()];
            [&[0x17, 3, 3][..], &length.to_be_bytes(), &content].concat()
        };
        let bytes = [record(3), record(0), record(300)].concat();
        let boundaries = [0, 8, 13, 318];
        for mut read in 0..=bytes.len() {
            let next = boundaries.into_iter().find(|boundary| *boundary >= read);
            let mut position = RecordPosition::default();
            position.advance(&bytes[..read]);
            while let missing @ 1.. = position.missing() {
                position.advance(&bytes[read..read + missing]);
                read += missing;
            }
            assert_eq!(Some(read), next);
        }
    }
}
