//! Blobs that this node cannot store, for example while its storage is full: each client has a download of its own.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use futures::stream;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use roadstead_content::hash;
use roadstead_oci::{Digest, Hasher};
use roadstead_storage_driver::{ByteStream, FileContent, StoreError};
use roadstead_upstream::PullError;

use super::downloads::RemoteBlobs;
use super::upstream_blob::UpstreamBlob;

/// Bytes at the end of a blob that clients get once the digest is verified. A client whose response ends earlier knows
/// that the content is wrong.
pub(super) const HELD_BACK: u64 = 32 * 1024;

/// The part of a blob that is not in the store.
#[derive(Debug)]
pub(super) struct UnstoredBlob {
    pub(super) repository: RemoteBlobs,
    pub(super) digest: Digest,
    pub(super) size: u64,
    /// Where the part begins.
    pub(super) from: u64,
    /// Over the bytes before.
    pub(super) hasher: Hasher,
    /// A download from there, if one has begun.
    pub(super) download: Mutex<Option<UpstreamBlob>>,
}

impl FileContent for UnstoredBlob {
    /// Only the whole part can be verified; clients verify what they join from ranges.
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        let is_whole = range == (self.from..self.size);
        let reading = async move {
            let download = match self.download.into_inner() {
                Some(download) if range.start == self.from => download,
                _ => UpstreamBlob::open(&self.repository, &self.digest, range.start)
                    .await
                    .map_err(read_failed)?,
            };
            Ok::<_, StoreError>(if is_whole {
                let verified = VerifiedDownload {
                    download,
                    digest: self.digest,
                    hasher: Some(self.hasher),
                    held: VecDeque::new(),
                    held_bytes: 0,
                };
                stream::try_unfold(verified, VerifiedDownload::next).boxed()
            } else {
                let left = range.end - range.start;
                stream::try_unfold((download, left), next_of_range).boxed()
            })
        };
        stream::once(reading).try_flatten().boxed()
    }
}

async fn next_of_range(
    (mut download, left): (UpstreamBlob, u64),
) -> Result<Option<(Bytes, (UpstreamBlob, u64))>, StoreError> {
    if left == 0 {
        return Ok(None);
    }
    let piece = download.next(left).await.transpose();
    let piece = piece.map_err(read_failed)?;
    Ok(piece.map(|piece| {
        let left = left - piece.len() as u64;
        (piece, (download, left))
    }))
}

/// Passes on a download, and keeps its last bytes until the digest is verified.
struct VerifiedDownload {
    download: UpstreamBlob,
    digest: Digest,
    /// `None` once the digest is verified.
    hasher: Option<Hasher>,
    held: VecDeque<Bytes>,
    held_bytes: u64,
}

impl VerifiedDownload {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        loop {
            let kept = if self.hasher.is_some() { HELD_BACK } else { 0 };
            if let Some(piece) = self.release(kept) {
                return Ok(Some((piece, self)));
            }
            let Some(hasher) = self.hasher.take() else {
                return Ok(None);
            };
            let Some(piece) = self.download.next(u64::MAX).await else {
                self.verify(&hasher.finish())?;
                continue;
            };
            let piece = piece.map_err(read_failed)?;
            let hashed = hash(hasher, vec![piece.clone()]).await;
            self.hasher = Some(hashed.map_err(read_failed)?);
            self.held_bytes += piece.len() as u64;
            self.held.push_back(piece);
        }
    }

    fn verify(&self, content: &Digest) -> Result<(), StoreError> {
        if *content == self.digest {
            return Ok(());
        }
        let why = format!("the content's digest is {content}, not {}", self.digest);
        let wrong = PullError::Invalid(why);
        self.download.refuse(&wrong);
        Err(read_failed(wrong))
    }

    /// The first held bytes, if more than `kept` are held.
    fn release(&mut self, kept: u64) -> Option<Bytes> {
        let excess = self.held_bytes.checked_sub(kept).filter(|more| *more > 0)?;
        let mut piece = self.held.pop_front()?;
        if piece.len() as u64 > excess {
            let rest = piece.split_off(usize::try_from(excess).unwrap_or(usize::MAX));
            self.held.push_front(rest);
        }
        self.held_bytes -= piece.len() as u64;
        Some(piece)
    }
}

/// An error in a body. Its client only sees that the response ends early.
pub(super) fn read_failed(
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> StoreError {
    StoreError::other("reading a mirrored blob".to_owned(), error)
}
