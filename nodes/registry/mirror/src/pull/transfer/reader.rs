//! A client's view of a blob that arrives.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_storage_driver::{ByteStream, FileContent, OpenFile, StoreError, layout};
use roadstead_upstream::PullError;
use tokio::time::timeout;

use super::super::MirroredRepository;
use super::super::unstored::{UnstoredBlob, read_failed};
use super::{ReaderGuard, Transfer, TransferState};

/// Time in which the first bytes or an error should come: then the client gets a status for an error. Clients wait for
/// 30 s.
const FIRST_BYTES: Duration = Duration::from_secs(10);

/// Attempts to open a segment. After the end of a download, its segments become a part of the blob.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(100);

/// A blob that arrives, or has arrived.
#[derive(Debug)]
pub(in super::super) struct ArrivingBlob {
    repository: MirroredRepository,
    reader: ReaderGuard,
    pub(in super::super) size: u64,
}

impl ArrivingBlob {
    /// Waits for the first bytes. `None` if only the end of the download reveals the size, and it has ended.
    pub(in super::super) async fn open(
        repository: &MirroredRepository,
        transfer: Arc<Transfer>,
    ) -> Result<Option<Self>, PullError> {
        let reader = ReaderGuard::new(transfer);
        let transfer = &reader.0;
        let has_bytes =
            |state: &TransferState| !matches!(state, TransferState::Arriving { stored: 0 });
        let first = timeout(FIRST_BYTES, transfer.wait_for(has_bytes)).await;
        if let Ok(TransferState::Failed(error)) = first {
            return Err(error);
        }
        let Some(size) = transfer.size.get().copied() else {
            return match transfer.wait_for(TransferState::is_final).await {
                TransferState::Failed(error) => Err(error),
                _ended => Ok(None),
            };
        };
        Ok(Some(Self {
            repository: repository.clone(),
            reader,
            size,
        }))
    }

    /// Opens the part that begins at this byte, once it is stored.
    async fn open_at(&self, offset: u64, end: u64) -> Result<ByteStream, StoreError> {
        let transfer = &self.reader.0;
        let store = self.repository.store();
        let mut state = transfer.state.subscribe();
        let mut attempts = 0;
        loop {
            let now = state.borrow_and_update().clone();
            if let Some(part) = transfer.segment_at(offset) {
                let within = offset - part.from..(end - part.from).min(part.segment.length);
                match store.open_staged(&part.segment.staging_key).await {
                    Ok(opened) => return Ok(opened.object.read(within)),
                    Err(error) if attempts >= ATTEMPTS => return Err(error),
                    Err(_published) => attempts += 1,
                }
            }
            match now {
                TransferState::Complete => {
                    let blob = layout::blob_data(&transfer.digest);
                    let OpenFile { object, .. } = store.open(&blob).await?;
                    return Ok(object.read(offset..end));
                }
                TransferState::Interrupted { stored, hasher } if stored <= offset => {
                    let rest = UnstoredBlob {
                        repository: self.repository.clone(),
                        digest: transfer.digest.clone(),
                        size: self.size,
                        from: stored,
                        hasher: *hasher,
                        download: Mutex::default(),
                    };
                    return Ok(Box::new(rest).read(offset..end));
                }
                TransferState::Failed(error) => return Err(read_failed(error)),
                TransferState::Arriving { .. } | TransferState::Interrupted { .. } => {}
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
}

impl FileContent for ArrivingBlob {
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        let reading = BlobReader {
            blob: self,
            at: range.start,
            end: range.end,
            part: None,
        };
        stream::try_unfold(reading, BlobReader::next).boxed()
    }
}

struct BlobReader {
    blob: Box<ArrivingBlob>,
    at: u64,
    end: u64,
    part: Option<ByteStream>,
}

impl BlobReader {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        let mut has_failed = false;
        while self.at < self.end {
            let Some(part) = &mut self.part else {
                self.part = Some(self.blob.open_at(self.at, self.end).await?);
                continue;
            };
            match part.next().await {
                Some(Ok(piece)) => {
                    self.at += piece.len() as u64;
                    return Ok(Some((piece, self)));
                }
                None => self.part = None,
                // A bucket removes a segment under its readers once the blob is complete.
                Some(Err(error)) if has_failed => return Err(error),
                Some(Err(_removed)) => {
                    has_failed = true;
                    self.part = None;
                }
            }
        }
        Ok(None)
    }
}
