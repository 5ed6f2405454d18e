//! Several ranges of a blob in one response: `multipart/byteranges` (RFC 9110, section 14.6).
//!
//! podman and the lazy pulls of containerd ask in this way for the files of a layer that they lack. They count the
//! parts, and expect them in the order of the request.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use bytes::{Buf as _, Bytes};
use futures::{Stream, TryStreamExt as _, stream};
use http::{Response, StatusCode, header};
use roadstead_oci::Digest;
use roadstead_storage_driver::{ByteStream, Driver, OpenFile, StorePath};

use crate::responses::set;

/// Bytes between two ranges that are read and dropped, since another request to the store would take longer.
const GAP: u64 = 128 * 1024;

/// Maximum length of a boundary (RFC 2046, section 5.1.1).
const BOUNDARY: usize = 64;

/// The parts of a response. Every node answers a request with the same bytes, so that a gateway can continue a response
/// of another node.
#[derive(Debug)]
pub(crate) struct MultipartRanges {
    parts: Vec<Range<u64>>,
    size: u64,
    boundary: String,
}

impl MultipartRanges {
    /// The digest separates the parts, since no content contains its own digest.
    pub(crate) fn new(digest: &Digest, size: u64, parts: Vec<Range<u64>>) -> Self {
        let boundary = digest.hex().chars().take(BOUNDARY).collect();
        Self {
            parts,
            size,
            boundary,
        }
    }

    /// `opened` has the blob's bytes. Parts far from each other are opened again at `path`.
    pub(crate) fn answer(
        self,
        opened: OpenFile,
        (store, path): (Arc<dyn Driver>, StorePath),
    ) -> Response<Body> {
        let (length, boundary) = (self.length(), self.boundary.clone());
        let stream_of_parts = PartsStream {
            store,
            path,
            opened: Some(opened),
            left: self.parts.iter().cloned().collect(),
            of: self,
            part: 0..0,
            reading: None,
            is_over: false,
        };
        let mut response = Response::new(Body::from_stream(stream_of_parts.pieces()));
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        let media_type = format!("multipart/byteranges; boundary={boundary}");
        set(&mut response, header::CONTENT_TYPE, media_type);
        set(&mut response, header::CONTENT_LENGTH, length.to_string());
        set(&mut response, header::ACCEPT_RANGES, "bytes");
        response
    }

    fn head(&self, part: &Range<u64>) -> String {
        let Self { size, boundary, .. } = self;
        let last = part.end.saturating_sub(1);
        format!(
            "\r\n--{boundary}\r\nContent-Type: application/octet-stream\r\nContent-Range: bytes {}-{last}/{size}\r\n\r\n",
            part.start
        )
    }

    fn end(&self) -> String {
        format!("\r\n--{}--\r\n", self.boundary)
    }

    fn length(&self) -> u64 {
        let part = |part: &Range<u64>| self.head(part).len() as u64 + part.end - part.start;
        self.parts.iter().map(part).sum::<u64>() + self.end().len() as u64
    }
}

/// A response that is being sent.
struct PartsStream {
    store: Arc<dyn Driver>,
    path: StorePath,
    /// Used for the first part, and for all if it can be duplicated.
    opened: Option<OpenFile>,
    of: MultipartRanges,
    /// Parts that have not begun.
    left: VecDeque<Range<u64>>,
    /// The rest of the current part.
    part: Range<u64>,
    reading: Option<Reading>,
    is_over: bool,
}

/// A section of the blob that is being read.
struct Reading {
    pieces: ByteStream,
    /// Unsent bytes from `at` on.
    piece: Bytes,
    at: u64,
    end: u64,
}

impl PartsStream {
    fn pieces(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::try_unfold(self, async |mut stream_of_parts| {
            let piece = stream_of_parts.next().await?;
            Ok(piece.map(|piece| (piece, stream_of_parts)))
        })
    }

    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if !self.part.is_empty() {
            return self.more().await.map(Some);
        }
        if let Some(part) = self.left.pop_front() {
            let head = self.of.head(&part);
            self.part = part;
            return Ok(Some(head.into()));
        }
        let is_over = std::mem::replace(&mut self.is_over, true);
        Ok((!is_over).then(|| self.of.end().into()))
    }

    /// The next bytes of the part.
    async fn more(&mut self) -> io::Result<Bytes> {
        let reading = self.reading.take().filter(|it| it.reaches(&self.part));
        let mut reading = match reading {
            Some(reading) => reading,
            None => self.open().await?,
        };
        let piece = reading.take(&self.part).await?;
        self.part.start += piece.len() as u64;
        self.reading = Some(reading);
        Ok(piece)
    }

    /// Opens the blob from this part to the last one of those close behind it.
    async fn open(&mut self) -> io::Result<Reading> {
        let (at, mut end) = (self.part.start, self.part.end);
        for next in &self.left {
            if next.start < end || next.start - end > GAP {
                break;
            }
            end = next.end;
        }
        let again = self.opened.as_ref().and_then(|it| it.object.duplicate());
        let object = if let Some(object) = again.or_else(|| Some(self.opened.take()?.object)) {
            object
        } else {
            let opened = self.store.open(&self.path).await;
            opened.map_err(io::Error::other)?.object
        };
        Ok(Reading {
            pieces: object.read(at..end),
            piece: Bytes::new(),
            at,
            end,
        })
    }
}

impl Reading {
    fn reaches(&self, part: &Range<u64>) -> bool {
        self.at <= part.start && part.start - self.at <= GAP && part.end <= self.end
    }

    async fn take(&mut self, part: &Range<u64>) -> io::Result<Bytes> {
        loop {
            let before = self.skipped(part.start - self.at);
            self.piece.advance(before);
            self.at += before as u64;
            if !self.piece.is_empty() {
                let wanted = self.skipped(part.end - part.start);
                self.at += wanted as u64;
                return Ok(self.piece.split_to(wanted));
            }
            let next = self.pieces.try_next().await.map_err(io::Error::other)?;
            self.piece = next.ok_or(io::ErrorKind::UnexpectedEof)?;
        }
    }

    /// The length of the piece, up to `bytes`.
    fn skipped(&self, bytes: u64) -> usize {
        let length = self.piece.len();
        usize::try_from(bytes).map_or(length, |bytes| bytes.min(length))
    }
}

#[cfg(test)]
mod tests {
    use roadstead_storage_driver::{MemoryDriver, Put};

    use super::*;

    async fn answered(parts: &[Range<u64>]) -> (String, Vec<u8>) {
        let content: Vec<u8> = (0..600_000_u32).map(|n| (n % 251) as u8).collect();
        let store: Arc<dyn Driver> = Arc::new(MemoryDriver::default());
        let path: StorePath = "/docker/registry/v2/x".parse().unwrap();
        let put = Put {
            path: path.clone(),
            content: content.into(),
        };
        store.put(vec![put]).await.unwrap();
        let opened = store.open(&path).await.unwrap();
        let digest: Digest = format!("sha256:{}", "ab".repeat(32)).parse().unwrap();
        let answer =
            MultipartRanges::new(&digest, 600_000, parts.to_vec()).answer(opened, (store, path));
        let length = answer.headers()[header::CONTENT_LENGTH].to_str().unwrap();
        let length: usize = length.parse().unwrap();
        let media_type = answer.headers()[header::CONTENT_TYPE].to_str().unwrap();
        let media_type = media_type.to_owned();
        let body = axum::body::to_bytes(answer.into_body(), length)
            .await
            .unwrap();
        assert_eq!(body.len(), length);
        (media_type, body.to_vec())
    }

    /// Parses the parts of a response like a client.
    fn read(media_type: &str, mut body: &[u8]) -> Vec<(String, Vec<u8>)> {
        let (_, boundary) = media_type.split_once("boundary=").unwrap();
        let mut parts = Vec::new();
        let start = format!("\r\n--{boundary}\r\n");
        while let Some(rest) = body.strip_prefix(start.as_bytes()) {
            let end = rest
                .windows(4)
                .position(|four| four == b"\r\n\r\n")
                .unwrap();
            let head = std::str::from_utf8(&rest[..end]).unwrap();
            let (_, range) = head.split_once("Content-Range: bytes ").unwrap();
            let (first, last) = range.split_once('/').unwrap().0.split_once('-').unwrap();
            let length = last.parse::<usize>().unwrap() + 1 - first.parse::<usize>().unwrap();
            let content = &rest[end + 4..end + 4 + length];
            parts.push((range.to_owned(), content.to_vec()));
            body = &rest[end + 4 + length..];
        }
        assert_eq!(body, format!("\r\n--{boundary}--\r\n").as_bytes());
        parts
    }

    #[tokio::test]
    async fn parts_come_in_the_order_of_the_request() {
        let requested = [
            0..100,
            150..160,
            400_000..599_999,
            7..8,
            599_999..600_000,
            5..300_000,
        ];
        let (media_type, body) = answered(&requested).await;
        let parts = read(&media_type, &body);
        assert_eq!(parts.len(), requested.len());
        for (range, (named, content)) in requested.iter().zip(parts) {
            assert_eq!(named, format!("{}-{}/600000", range.start, range.end - 1));
            let expected = range.clone().map(|n| (n % 251) as u8);
            assert!(content.into_iter().eq(expected), "{named}");
        }
    }
}
