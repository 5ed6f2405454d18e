//! Several ranges of a blob in one response: `multipart/byteranges` (RFC 9110, section 14.6).
//!
//! podman and the lazy pulls of containerd ask in this way for the files of a layer that they lack. They count the
//! parts, and expect them in the order of the request.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::{Response, StatusCode, header};
use roadstead_oci::Digest;
use roadstead_storage_driver::{ByteReader, FileContent, StoreError, read_ahead};
use roadstead_util::BUFFERS;

use crate::responses::{set, with_content};

/// Bytes between two ranges that are read and dropped, since another request to the store would take longer.
const GAP: u64 = 128 * 1024;

/// The same for all gaps of one read. Further ranges get a read that runs beside it.
const GAPS: u64 = 8 * GAP;

/// The memory of one response for sections that are read before their turn. A longer one outweighs its round trip anyway.
const AHEAD: usize = 4 << 20;

/// The memory of a request to the store beside its bytes. It limits a response to 16 requests at a time.
const REQUEST: usize = AHEAD / 16;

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

    /// `content` must have duplicates.
    pub(crate) fn answer(self, content: Box<dyn FileContent>) -> Response<Body> {
        let media_type = format!("multipart/byteranges; boundary={}", self.boundary);
        let end = format!("\r\n--{}--\r\n", self.boundary);
        let length = self.length(&self.parts).saturating_add(end.len() as u64);
        let sections = Sections {
            of: Arc::new(self),
            content,
            opened: 0,
            ahead: VecDeque::new(),
        };
        let pieces = stream::iter(sections).flatten();
        let body = Body::from_stream(pieces.chain(stream::iter([Ok(end.into())])));
        let mut response = with_content(body, media_type.into(), length);
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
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

    /// With their heads. An upstream registry may announce any size.
    fn length(&self, parts: &[Range<u64>]) -> u64 {
        let part = |part: &Range<u64>| [self.head(part).len() as u64, part.end - part.start];
        parts.iter().flat_map(part).fold(0, u64::saturating_add)
    }

    /// The parts that one read covers: this one, and those close behind it.
    fn section(&self, first: usize) -> Option<&[Range<u64>]> {
        let mut dropped = 0;
        let is_close = |a: &Range<u64>, b: &Range<u64>| {
            let gap = b.start.checked_sub(a.end).filter(|gap| *gap <= GAP);
            dropped += gap.unwrap_or_default();
            gap.is_some() && dropped <= GAPS
        };
        self.parts.get(first..)?.chunk_by(is_close).next()
    }
}

type Pieces = BoxStream<'static, io::Result<Bytes>>;

/// The sections of a response. The next ones are read while one is sent, as far as the budget has room.
struct Sections {
    of: Arc<MultipartRanges>,
    content: Box<dyn FileContent>,
    /// The number of parts in the sections so far.
    opened: usize,
    /// Each with its memory.
    ahead: VecDeque<(Pieces, usize)>,
}

impl Iterator for Sections {
    type Item = Pieces;

    fn next(&mut self) -> Option<Pieces> {
        let begun = self.ahead.pop_front().map(|(pieces, _)| pieces);
        let section = begun.or_else(|| self.open())?;
        while self.content.file().is_none()
            && let Some(next) = self.open_early()
        {
            self.ahead.push_back(next);
        }
        Some(section)
    }
}

impl Sections {
    fn open(&mut self) -> Option<Pieces> {
        let parts = self.of.section(self.opened)?;
        let (at, end) = (parts.first()?.start, parts.last()?.end);
        let section = Section {
            of: Arc::clone(&self.of),
            parts: self.opened..self.opened + parts.len(),
            part: at..at,
            at,
            bytes: ByteReader::new(self.content.duplicate()?.read(at..end)),
        };
        self.opened = section.parts.end;
        Some(stream::try_unfold(section, Section::next).boxed())
    }

    fn open_early(&mut self) -> Option<(Pieces, usize)> {
        let length = self.of.length(self.of.section(self.opened)?);
        let needed = usize::try_from(length).ok()?.checked_add(REQUEST)?;
        let held: usize = self.ahead.iter().map(|(_, memory)| memory).sum();
        let mut memory = BUFFERS.for_connection();
        (needed <= AHEAD - held && memory.resize_if_spare(needed)).then_some(())?;
        // A short piece would keep the whole buffer of its read.
        let copies = self.open()?.map_ok(|piece| Bytes::copy_from_slice(&piece));
        Some((read_ahead(copies.boxed(), memory), needed))
    }
}

/// One read of the blob, as parts with their heads.
struct Section {
    of: Arc<MultipartRanges>,
    /// The positions of the parts that have not begun.
    parts: Range<usize>,
    /// The current part.
    part: Range<u64>,
    /// The offset of `bytes` in the blob.
    at: u64,
    bytes: ByteReader<StoreError>,
}

impl Section {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        if self.at == self.part.end {
            let Some(next) = self.parts.next() else {
                return Ok(None);
            };
            self.part = self.of.parts[next].clone();
            return Ok(Some((self.of.head(&self.part).into(), self)));
        }
        while self.at < self.part.start {
            self.read_until(self.part.start).await?;
        }
        Ok(Some((self.read_until(self.part.end).await?, self)))
    }

    async fn read_until(&mut self, end: u64) -> io::Result<Bytes> {
        let read = self.bytes.read(end - self.at).await;
        let piece = read.map_err(io::Error::other)?;
        let piece = piece.ok_or(io::ErrorKind::UnexpectedEof)?;
        self.at += piece.len() as u64;
        Ok(piece)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use roadstead_storage_driver::{ByteStream, Driver, MemoryDriver, Put, StorePath};
    use tokio::time::{Instant, sleep};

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
        let answer = MultipartRanges::new(&digest, 600_000, parts.to_vec()).answer(opened.object);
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

    #[test]
    fn a_long_row_of_small_ranges_is_read_in_several_sections() {
        let digest = Digest::of(roadstead_oci::Algorithm::Sha256, b"");
        let first_section = |length: u64| {
            let parts = (0..150).map(|n| n * GAP..n * GAP + length).collect();
            MultipartRanges::new(&digest, 150 * GAP, parts)
                .section(0)
                .unwrap()
                .len()
        };
        assert_eq!([1000, GAP - 1000].map(first_section), [9, 150]);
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

    /// A store whose round trip takes a second.
    #[derive(Debug)]
    struct Distant;

    impl FileContent for Distant {
        fn duplicate(&self) -> Option<Box<dyn FileContent>> {
            Some(Box::new(Self))
        }

        fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
            Box::pin(stream::once(async {
                sleep(Duration::from_secs(1)).await;
                Ok(range.map(|_| 0).collect())
            }))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn distant_parts_are_read_side_by_side_while_the_budget_has_room() {
        let round_trips = async || {
            let parts = (0..320).map(|n| n * 200_000..n * 200_000 + 1000).collect();
            let digest = Digest::of(roadstead_oci::Algorithm::Sha256, b"");
            let answer = MultipartRanges::new(&digest, 64 << 20, parts).answer(Box::new(Distant));
            let began = Instant::now();
            axum::body::to_bytes(answer.into_body(), 1 << 20)
                .await
                .unwrap();
            began.elapsed().as_secs()
        };
        assert_eq!(round_trips().await, 20);
        let mut others = BUFFERS.for_connection();
        others.charge(BUFFERS.limit() / 4);
        assert_eq!(round_trips().await, 320);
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
