//! A client's view of a blob that arrives.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use roadstead_oci::Hasher;
use roadstead_storage_driver::{ByteStream, FileContent, OpenFile, StoreError, layout};
use roadstead_upstream::PullError;
use roadstead_util::LargeBuffers;
use tokio::time::{Instant, sleep, timeout};

use super::super::WAIT_WITHOUT_CACHED;
use super::super::downloads::RemoteBlobs;
use super::super::unstored::read_failed;
use super::arriving::{ArrivingSegment, SegmentRead};
use super::segments::LONGEST;
use super::{ReaderGuard, Transfer, TransferState};

/// Time in which the first bytes or an error should come: then the client gets a status for an error. Clients wait for
/// 30 s.
const FIRST_BYTES: Duration = Duration::from_secs(10);

/// Attempts to open a segment while the store fails.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(100);

/// The memory that a stalled client can keep of an arriving segment: two batches.
const LARGE_PIECES: usize = 1 << 20;

/// A range that is at most so far ahead of the download waits for it for this time. Most downloads are there before another
/// request would be answered.
const NEAR: u64 = 4 << 20;
const NEAR_WITHIN: Duration = Duration::from_secs(5);

/// Time without requests for ranges of a blob after one has failed or was ignored.
const RANGE_PAUSE: Duration = Duration::from_secs(30);

/// A blob that arrives, or has arrived.
#[derive(Debug, Clone)]
pub(in super::super) struct ArrivingBlob {
    repository: RemoteBlobs,
    reader: Arc<ReaderGuard>,
    pub(in super::super) size: u64,
}

impl ArrivingBlob {
    /// Waits for the first bytes. `None` if only the end of the download reveals the size, and it has ended.
    pub(in super::super) async fn open(
        repository: &RemoteBlobs,
        transfer: Arc<Transfer>,
    ) -> Result<Option<Self>, PullError> {
        let reader = Arc::new(ReaderGuard::new(transfer));
        let transfer = &reader.0;
        let first = transfer.wait_for(TransferState::has_bytes_or_ended);
        let mut first = timeout(FIRST_BYTES, first).await;
        if first.is_err() && transfer.size.get().is_none() {
            let left = WAIT_WITHOUT_CACHED.saturating_sub(FIRST_BYTES);
            first = timeout(left, transfer.beginning()).await;
            if first.is_err() && transfer.size.get().is_none() {
                return Err(repository.too_late(&transfer.digest));
            }
        }
        if let Ok(TransferState::Failed(error)) = first {
            return Err(error);
        }
        let Some(size) = transfer.size.get().copied() else {
            transfer.wait_for(TransferState::is_final).await.outcome()?;
            return Ok(None);
        };
        Ok(Some(Self {
            repository: repository.clone(),
            reader,
            size,
        }))
    }

    /// A range from the other registry, unverified. `None` once the download is close to it.
    async fn fetch_ahead(&self, range: Range<u64>) -> Option<ByteStream> {
        let transfer = &self.reader.0;
        let gap = |state: &TransferState| match state {
            TransferState::Arriving { readable } => range.start.saturating_sub(*readable),
            _ended => 0,
        };
        let fetching = async {
            if gap(&transfer.state.borrow()) <= NEAR {
                sleep(NEAR_WITHIN).await;
            }
            loop {
                let failed_at = *transfer.range_failed_at.lock();
                if failed_at.is_none_or(|at| at.elapsed() >= RANGE_PAUSE) {
                    let download = self.repository.download(&transfer.digest, range.clone());
                    match download.await {
                        Ok(it) if it.has_ranges && it.size == Some(self.size) => return it.body,
                        _failed => *transfer.range_failed_at.lock() = Some(Instant::now()),
                    }
                }
                sleep(RANGE_PAUSE).await;
            }
        };
        // A download that a gateway resumes here is up to a segment ahead. It stays shared, and its end verified.
        let close = (range.end - range.start).min(LONGEST);
        tokio::select! {
            biased;
            _ = transfer.wait_for(|state| gap(state) <= close) => None,
            body = fetching => Some(body.map_err(read_failed).boxed()),
        }
    }

    /// The beginning of a range, from the store or from the upstream registry. `attempts` counts failures to open a segment.
    async fn open_stored(
        &self,
        range: Range<u64>,
        now: TransferState,
        attempts: &mut u32,
    ) -> Result<Option<ByteStream>, StoreError> {
        let (transfer, store) = (&self.reader.0, self.repository.store());
        if let Some(part) = transfer.segment_at(range.start) {
            let within = range.start - part.from..(range.end - part.from).min(part.segment.length);
            match store.open_staged(&part.segment.staging_key).await {
                Ok(opened) => return Ok(Some(opened.object.read(within))),
                // It has become a part of the blob. The download ends after the syncs, however long they take.
                Err(StoreError::Damaged) if !now.is_final() => {}
                Err(error) if *attempts >= ATTEMPTS => return Err(error),
                Err(_failed) => *attempts += 1,
            }
        }
        match now {
            TransferState::Complete => {
                let blob = layout::blob_data(&transfer.digest);
                let OpenFile { object, .. } = store.open(&blob).await?;
                Ok(Some(object.read(range)))
            }
            TransferState::Interrupted { stored, hasher } if stored <= range.start => {
                Ok(Some(self.unstored(stored, *hasher, range)))
            }
            TransferState::Failed(error) => Err(read_failed(error)),
            TransferState::Arriving { .. } | TransferState::Interrupted { .. } => Ok(None),
        }
    }

    /// The rest, from the other registry. `hasher` is over the bytes before `from`.
    fn unstored(&self, from: u64, hasher: Hasher, range: Range<u64>) -> ByteStream {
        let digest = &self.reader.0.digest;
        let rest = self.repository.unstored(digest, from, hasher);
        rest.read_of(self.size, range)
    }
}

impl FileContent for ArrivingBlob {
    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        Some(Box::new(self.clone()))
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        let reading = BlobReader {
            blob: self,
            at: range.start,
            end: range.end,
            part: None,
            unrecorded: None,
            large: LargeBuffers::new(LARGE_PIECES),
        };
        let pieces = async {
            let ahead = reading.blob.fetch_ahead(range).await;
            ahead.unwrap_or_else(|| stream::try_unfold(reading, BlobReader::next).boxed())
        };
        pieces.flatten_stream().boxed()
    }
}

struct BlobReader {
    blob: Box<ArrivingBlob>,
    at: u64,
    end: u64,
    part: Option<ByteStream>,
    /// The segment whose bytes this client has read, until it is recorded. No other bytes may follow them before that.
    unrecorded: Option<Arc<ArrivingSegment>>,
    large: LargeBuffers,
}

impl BlobReader {
    /// Opens the next part, once it has arrived.
    async fn open_next(&mut self) -> Result<ByteStream, StoreError> {
        let mut state = self.blob.reader.0.state.subscribe();
        let mut attempts = 0;
        loop {
            let now = state.borrow_and_update().clone();
            if let Some(part) = self.open_arriving().await? {
                return Ok(part);
            }
            if self.unrecorded.is_none() {
                let stored = self.blob.open_stored(self.at..self.end, now, &mut attempts);
                if let Some(part) = stored.await? {
                    return Ok(part);
                }
            }
            // The sender belongs to the transfer, so this waits for a change.
            let changed = state.changed();
            if attempts == 0 {
                let _always_changed = changed.await;
            } else {
                let _changed_or_not = timeout(PAUSE, changed).await;
            }
        }
    }

    async fn open_arriving(&mut self) -> Result<Option<ByteStream>, StoreError> {
        let range = self.at..self.end;
        if let Some(segment) = self.unrecorded.clone() {
            match segment.read(range.clone(), &mut self.large) {
                SegmentRead::Part(part) => return Ok(Some(part)),
                SegmentRead::NotYet => return Ok(None),
                SegmentRead::Recorded => self.unrecorded = None,
                SegmentRead::Lost => {
                    let latest = self.blob.reader.0.state.borrow().clone();
                    if let TransferState::Failed(error) = latest {
                        return Err(read_failed(error));
                    }
                    let hasher = segment.hash_until(self.at).await?;
                    return Ok(Some(self.blob.unstored(self.at, hasher, range)));
                }
            }
        }
        let arriving = self.blob.reader.0.arriving.lock().clone();
        if let Some(segment) = arriving
            && let SegmentRead::Part(part) = segment.read(range, &mut self.large)
        {
            self.unrecorded = Some(segment);
            return Ok(Some(part));
        }
        Ok(None)
    }

    /// Only such a part may be opened again: a second download would not be verified with the bytes of the first.
    fn is_at_stored_segment(&self) -> bool {
        self.unrecorded.is_none() && self.blob.reader.0.segment_at(self.at).is_some()
    }

    async fn next(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        let mut has_failed = false;
        while self.at < self.end {
            let Some(part) = &mut self.part else {
                self.part = Some(self.open_next().await?);
                continue;
            };
            match part.next().await {
                Some(Ok(piece)) => {
                    self.at += piece.len() as u64;
                    return Ok(Some((piece, self)));
                }
                None => self.part = None,
                // A bucket removes a segment under its readers once the blob is complete.
                Some(Err(error)) if has_failed || !self.is_at_stored_segment() => {
                    return Err(error);
                }
                Some(Err(_removed)) => {
                    has_failed = true;
                    self.part = None;
                }
            }
        }
        Ok(None)
    }
}
