//! Cuts a download into segments. Other nodes read a segment once it is stored, so the first ones are short; each costs a
//! record in the log of uploads, so later ones are long.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use roadstead_http_server::body::{Body, BodyError};
use roadstead_storage_driver::{ByteReader, read_ahead};
use roadstead_upstream::{BlobDownload, PullError};
use roadstead_util::BUFFERS;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::super::unstored::HELD_BACK;

/// Bytes of the first segment, and of the longest ones.
const SHORTEST: u64 = 512 * 1024;
pub(super) const LONGEST: u64 = 16 << 20;

/// A segment ends this long after its first byte.
const FIRST_WITHIN: Duration = Duration::from_millis(100);
const EACH_WITHIN: Duration = Duration::from_secs(1);

/// A blob that has no more than this left arrives as one last segment. Most manifests name small blobs only.
pub(super) const LAST: u64 = 1 << 20;

/// Bytes that are received while a segment is synced and recorded, which takes about as long as they do in a fast
/// network.
const READ_AHEAD: usize = 4 << 20;

/// A download that several bodies read one after the other.
#[derive(Debug, Clone)]
pub(super) struct SegmentSource {
    state: Arc<Mutex<SourceState>>,
}

#[derive(Debug)]
struct SourceState {
    bytes: ByteReader<PullError>,
    size: Option<u64>,
    /// Offset behind the last byte that was read.
    read: u64,
    failure: Option<PullError>,
    /// The limits of the next segment.
    length: u64,
    within: Duration,
}

impl SegmentSource {
    pub(super) fn new(blob: BlobDownload, from: u64) -> Self {
        let state = SourceState {
            bytes: ByteReader::new(blob.body),
            size: blob.size,
            read: from,
            failure: None,
            length: SHORTEST,
            within: FIRST_WITHIN,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Receives the beginning of the next segment while one is stored, if there is memory for that.
    pub(super) fn reading_ahead(mut blob: BlobDownload, from: u64) -> Self {
        let mut memory = BUFFERS.for_connection();
        if blob.size > Some(LAST) && memory.resize_if_spare(READ_AHEAD) {
            blob.body = read_ahead(blob.body, memory);
        }
        Self::new(blob, from)
    }

    /// The next segment, unless the last one follows. It ends early when the download fails.
    pub(super) async fn next(&self) -> Option<Body> {
        let mut source = self.state.lock().await;
        let left = source.size.map(|size| size.saturating_sub(source.read));
        let left = left.filter(|left| *left > LAST)?;
        let body = self.body(source.length.min(left - HELD_BACK), Some(source.within));
        source.length = source.length.saturating_mul(2).min(LONGEST);
        source.within = source.within.saturating_mul(2).min(EACH_WITHIN);
        Some(body)
    }

    /// The rest of the blob. Its body fails with the download.
    pub(super) fn rest(&self) -> Body {
        self.body(u64::MAX, None)
    }

    fn body(&self, left: u64, within: Option<Duration>) -> Body {
        let segment = SegmentBody {
            source: self.clone(),
            left,
            within,
            ends: None,
        };
        Body::of_download(stream::unfold(segment, SegmentBody::next))
    }

    pub(super) async fn failure(&self) -> Option<PullError> {
        self.state.lock().await.failure.clone()
    }
}

struct SegmentBody {
    source: SegmentSource,
    left: u64,
    /// `None` for the last segment.
    within: Option<Duration>,
    ends: Option<Instant>,
}

impl SegmentBody {
    async fn next(mut self) -> Option<(Result<Bytes, BodyError>, Self)> {
        if self.left == 0 {
            return None;
        }
        let mut source = self.source.state.lock().await;
        let reading = source.bytes.read(self.left);
        let piece = match self.ends {
            Some(ends) => timeout_at(ends, reading).await.ok()?,
            None => reading.await,
        };
        let piece = match piece.transpose()? {
            Ok(piece) => {
                source.read += piece.len() as u64;
                self.left -= piece.len() as u64;
                self.ends = self.ends.or_else(|| Some(Instant::now() + self.within?));
                Ok(piece)
            }
            Err(error) => {
                source.failure = Some(error);
                self.within.is_none().then_some(Err(BodyError::Aborted))?
            }
        };
        drop(source);
        Some((piece, self))
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_segment_that_is_given_up_downloads_no_more() {
        let piece = Bytes::from(vec![0; 1000]);
        let blob = BlobDownload {
            size: None,
            has_ranges: false,
            body: stream::repeat(Ok(piece)).boxed(),
        };
        let source = SegmentSource::new(blob, 0);
        source.rest().next().await.unwrap();
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert_eq!(source.state.lock().await.read, 1000);
    }
}
