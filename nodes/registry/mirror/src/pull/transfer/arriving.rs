//! The segment that is being stored, which the clients of this node read as it arrives.
//!
//! A client that keeps up gets the bytes from memory. A slower one reads the file that is being written; a bucket has none,
//! so there the segment stays in memory until it is recorded.

use std::collections::VecDeque;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_content::{ChunkObserver, hash};
use roadstead_oci::{Digest, Hasher};
use roadstead_storage_driver::{ByteStream, StoreError, UploadWriter, local_content};
use roadstead_util::{BUFFERS, LargeBuffers, Reservation, UNRESERVED};
use tokio::sync::watch;

use super::super::unstored::{HELD_BACK, read_failed};
use super::segments::LONGEST;
use super::{Transfer, TransferState};

/// The newest bytes of a file that are in memory, too: two batches of a fast download.
const WINDOW: usize = 4 << 20;

/// Bytes that a client reads from the file before it tries the memory again.
const FROM_FILE: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct ArrivingSegment {
    digest: Digest,
    /// Of the whole blob.
    size: u64,
    /// Where the segment begins, and the hash over the bytes before.
    from: u64,
    hasher: Hasher,
    /// Of the transfer, for waking its clients.
    state: watch::Sender<TransferState>,
    arrived: Mutex<ArrivedBytes>,
}

#[derive(Debug)]
struct ArrivedBytes {
    fate: SegmentFate,
    /// Offset behind the written bytes, and behind those that clients can get. These are fewer when memory is short.
    written: u64,
    end: u64,
    /// The bytes before `end`.
    pieces: VecDeque<Bytes>,
    /// Its size is the length of `pieces`.
    memory: Reservation,
    file: Option<Arc<File>>,
    /// Whether the blob is complete, and has its digest.
    is_verified: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SegmentFate {
    Open,
    /// The store has these bytes.
    Recorded,
    /// The store has no bytes there, or those of another node.
    Lost,
}

pub(super) enum SegmentRead {
    Part(ByteStream),
    NotYet,
    Recorded,
    Lost,
}

impl ArrivingSegment {
    pub(super) fn new(transfer: &Transfer, size: u64, from: u64, hasher: Hasher) -> Self {
        let arrived = ArrivedBytes {
            fate: SegmentFate::Open,
            written: from,
            end: from,
            pieces: VecDeque::new(),
            memory: BUFFERS.for_connection(),
            file: None,
            is_verified: false,
        };
        Self {
            digest: transfer.digest.clone(),
            size,
            from,
            hasher,
            state: transfer.state.clone(),
            arrived: Mutex::new(arrived),
        }
    }

    pub(super) fn is_verified(&self) -> bool {
        self.arrived.lock().is_verified
    }

    /// To be called before any later segment becomes readable.
    pub(super) fn end(&self, is_recorded: bool) {
        let mut arrived = self.arrived.lock();
        if is_recorded {
            (arrived.fate, arrived.file) = (SegmentFate::Recorded, None);
            arrived.trim(0);
        } else {
            arrived.fate = SegmentFate::Lost;
        }
        drop(arrived);
        self.state.send_modify(|_unchanged| {});
    }

    /// The beginning of a range. The end of the blob is a part of its own, so that it is never promised in advance.
    pub(super) fn read(&self, range: Range<u64>, large: &mut LargeBuffers) -> SegmentRead {
        let arrived = self.arrived.lock();
        match arrived.fate {
            SegmentFate::Open => {}
            SegmentFate::Recorded => return SegmentRead::Recorded,
            SegmentFate::Lost => return SegmentRead::Lost,
        }
        let mut end = range.end.min(arrived.end);
        let held_from = self.size.saturating_sub(HELD_BACK);
        if range.start < held_from || !arrived.is_verified {
            end = end.min(held_from);
        }
        if range.start < self.from || range.start >= end {
            return SegmentRead::NotYet;
        }
        if let Some(mut piece) = arrived.piece_at(range.start) {
            piece.truncate(usize::try_from(end - range.start).unwrap_or(usize::MAX));
            // A client that stalls keeps the whole batch of its piece.
            if !large.is_allowed() {
                piece = Bytes::copy_from_slice(&piece[..piece.len().min(UNRESERVED)]);
            }
            large.record(piece.len());
            return SegmentRead::Part(stream::iter([Ok(piece)]).boxed());
        }
        let within = range.start - self.from..end.min(range.start + FROM_FILE) - self.from;
        let file = arrived.file.clone().map(local_content);
        file.map_or(SegmentRead::NotYet, |file| {
            SegmentRead::Part(file.read(within))
        })
    }

    /// The hash over the bytes before this offset, as a client has read them from a segment that is lost. A file is read
    /// again, since the disk that has failed may have given the client other bytes than it took.
    pub(super) async fn hash_until(&self, offset: u64) -> Result<Hasher, StoreError> {
        let (file, pieces) = {
            let arrived = self.arrived.lock();
            (arrived.file.clone(), arrived.pieces.clone())
        };
        let mut left = offset.saturating_sub(self.from);
        let mut content = match file {
            Some(file) => local_content(file).read(0..left),
            None => stream::iter(pieces).map(Ok).boxed(),
        };
        let mut hasher = self.hasher.clone();
        while let Some(mut piece) = content.try_next().await? {
            piece.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            left -= piece.len() as u64;
            hasher = hash(hasher, vec![piece]).await.map_err(read_failed)?;
        }
        Ok(hasher)
    }
}

impl ChunkObserver for ArrivingSegment {
    fn written(&self, pieces: Vec<Bytes>, stage: &dyn UploadWriter, hasher: &Hasher) {
        let mut arrived = self.arrived.lock();
        arrived.file = stage.file();
        for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
            arrived.add(piece);
        }
        arrived.is_verified =
            arrived.written == self.size && hasher.clone().finish() == self.digest;
        let readable = arrived.end;
        drop(arrived);
        self.state
            .send_replace(TransferState::Arriving { readable });
    }
}

impl ArrivedBytes {
    fn add(&mut self, piece: Bytes) {
        let is_next = self.end == self.written;
        self.written += piece.len() as u64;
        let held = self.memory.bytes() + piece.len();
        let is_kept = is_next && held as u64 <= LONGEST && self.memory.resize_if_plenty(held);
        if is_kept {
            self.pieces.push_back(piece);
        }
        if self.file.is_some() {
            self.trim(if is_kept { WINDOW } else { 0 });
        }
        if is_kept || self.file.is_some() {
            self.end = self.written;
        }
    }

    /// Drops the oldest pieces beyond so many bytes.
    fn trim(&mut self, kept: usize) {
        while self.memory.bytes() > kept
            && let Some(oldest) = self.pieces.pop_front()
        {
            self.memory.charge(self.memory.bytes() - oldest.len());
        }
    }

    /// From this offset to the end of its piece.
    fn piece_at(&self, offset: u64) -> Option<Bytes> {
        let mut from = self.end;
        let piece = self.pieces.iter().rfind(|piece| {
            from -= piece.len() as u64;
            from <= offset
        })?;
        Some(piece.slice(usize::try_from(offset - from).ok()?..))
    }
}

#[cfg(test)]
mod tests;
