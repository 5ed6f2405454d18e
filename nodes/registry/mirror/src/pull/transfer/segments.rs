//! Cuts a download into segments. Other nodes read a segment once it is stored, so the first ones are short; each costs a
//! record in the log of uploads, so later ones are long.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use roadstead_http_server::body::{Body, BodyError};
use roadstead_upstream::PullError;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};

use super::super::unstored::HELD_BACK;
use super::super::upstream_blob::UpstreamBlob;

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
pub(super) const READ_AHEAD: usize = 4 << 20;

/// The upstream registry ends a download that is silent for long, so the bodies here never time out.
const NEVER: Duration = Duration::from_hours(24);

/// A download that several bodies read one after the other.
#[derive(Debug, Clone)]
pub(super) struct SegmentSource {
    state: Arc<Mutex<SourceState>>,
    /// A body waits for bytes.
    wanted: Arc<Notify>,
}

#[derive(Debug)]
struct SourceState {
    blob: UpstreamBlob,
    /// Offset behind the last byte that was read.
    read: u64,
    failure: Option<PullError>,
    /// The limits of the next segment.
    length: u64,
    within: Duration,
}

impl SegmentSource {
    pub(super) fn new(blob: UpstreamBlob, from: u64) -> Self {
        let state = SourceState {
            blob,
            read: from,
            failure: None,
            length: SHORTEST,
            within: FIRST_WITHIN,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            wanted: Arc::default(),
        }
    }

    /// The next segment, unless the last one follows. It ends early when the download fails.
    pub(super) async fn next(&self) -> Option<Body> {
        let mut source = self.state.lock().await;
        let size = source.blob.size;
        let left = size.map(|size| size.saturating_sub(source.read));
        let left = left.filter(|left| *left > LAST)?;
        let segment = SegmentBody {
            source: self.clone(),
            left: source.length.min(left - HELD_BACK),
            within: Some(source.within),
            ends: None,
        };
        source.length = source.length.saturating_mul(2).min(LONGEST);
        source.within = source.within.saturating_mul(2).min(EACH_WITHIN);
        Some(segment.into_body())
    }

    /// The rest of the blob. Its body fails with the download.
    pub(super) fn rest(&self) -> Body {
        let segment = SegmentBody {
            source: self.clone(),
            left: u64::MAX,
            within: None,
            ends: None,
        };
        segment.into_body()
    }

    pub(super) async fn failure(&self) -> Option<PullError> {
        self.state.lock().await.failure.clone()
    }

    /// Does work that stores a segment, and receives the beginning of the next one meanwhile.
    pub(super) async fn read_ahead<T>(&self, storing: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            stored = storing => stored,
            never = self.receive() => match never {},
        }
    }

    async fn receive(&self) -> std::convert::Infallible {
        loop {
            let mut source = self.state.lock().await;
            // The next body reports a failure.
            let has_room = source.blob.queued < READ_AHEAD && source.failure.is_none();
            let is_received = tokio::select! {
                biased;
                // A body takes what is there, while the registry sends nothing.
                () = self.wanted.notified() => true,
                received = source.blob.receive(), if has_room => matches!(received, Ok(true)),
            };
            drop(source);
            if !is_received {
                self.wanted.notified().await;
            }
        }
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
    fn into_body(self) -> Body {
        Body::new(stream::unfold(self, Self::next), NEVER, false)
    }

    async fn next(mut self) -> Option<(Result<Bytes, BodyError>, Self)> {
        if self.left == 0 {
            return None;
        }
        let piece = match self.ends {
            Some(ends) => timeout_at(ends, self.read()).await.ok()?,
            None => self.read().await,
        };
        match piece? {
            Ok(piece) => {
                self.left -= piece.len() as u64;
                if let (Some(within), None) = (self.within, self.ends) {
                    self.ends = Some(Instant::now() + within);
                }
                Some((Ok(piece), self))
            }
            Err(_failed) => {
                let is_last = self.within.is_none();
                is_last.then_some((Err(BodyError::Aborted), self))
            }
        }
    }

    async fn read(&self) -> Option<Result<Bytes, PullError>> {
        self.source.wanted.notify_one();
        let mut source = self.source.state.lock().await;
        let piece = source.blob.next(self.left).await?;
        match &piece {
            Ok(piece) => source.read += piece.len() as u64,
            Err(error) => source.failure = Some(error.clone()),
        }
        Some(piece)
    }
}
