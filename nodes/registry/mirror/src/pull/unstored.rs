//! Blobs that this node cannot store, for example while its storage is full: each client has a download of its own.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_content::hash;
use roadstead_oci::{Digest, Hasher};
use roadstead_storage_driver::{ByteReader, ByteStream, FileContent, StoreError};
use roadstead_upstream::{BlobDownload, PullError};

use super::downloads::{DownloadEvent, RemoteBlobs};

/// Bytes at the end of a blob that clients get once the digest is verified. A client whose response ends earlier knows
/// that the content is wrong.
pub(super) const HELD_BACK: u64 = 32 * 1024;

/// The part of a blob that is not in the store.
#[derive(Debug, Clone)]
pub(super) struct UnstoredBlob {
    pub(super) repository: RemoteBlobs,
    pub(super) digest: Digest,
    pub(super) size: u64,
    /// Where the part begins.
    pub(super) from: u64,
    /// Over the bytes before.
    pub(super) hasher: Hasher,
    /// A download from there, if one has begun.
    pub(super) download: Arc<Mutex<Option<BlobDownload>>>,
    /// Whether the other registry offers ranges. If not, each of several reads would begin at the blob's first byte.
    pub(super) has_ranges: bool,
}

impl FileContent for UnstoredBlob {
    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        self.has_ranges.then_some(Box::new(self.clone()))
    }

    /// Only the whole part can be verified; clients verify what they join from ranges.
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        let is_whole = range == (self.from..self.size);
        let begun = self.download.lock().take();
        let begun = begun.filter(|_| range.start == self.from);
        let reading = async move {
            let wanted = range.start..if is_whole { u64::MAX } else { range.end };
            let download = match begun {
                Some(download) => Ok(download),
                None => self.repository.download(&self.digest, wanted).await,
            };
            let own = OwnDownload {
                bytes: ByteReader::new(download.map_err(read_failed)?.body),
                blob: self,
                left: range.end - range.start,
                is_whole,
            };
            Ok::<_, StoreError>(stream::try_unfold(own, OwnDownload::next))
        };
        stream::once(reading).try_flatten().boxed()
    }
}

/// Passes on a download. Of the whole part, it keeps the last bytes until the digest is verified.
struct OwnDownload {
    blob: Box<UnstoredBlob>,
    bytes: ByteReader<PullError>,
    left: u64,
    is_whole: bool,
}

impl OwnDownload {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        let held = if self.is_whole { HELD_BACK } else { 0 };
        if self.left == 0 {
            return Ok(None);
        }
        if self.left > held {
            return Ok(Some((self.read(self.left - held).await?, self)));
        }
        let mut last = Vec::new();
        while self.left > 0 {
            last.extend_from_slice(&self.read(self.left).await?);
        }
        let (content, digest) = (self.blob.hasher.clone().finish(), &self.blob.digest);
        if content != *digest {
            return Err(self.refuse(format!("the content's digest is {content}, not {digest}")));
        }
        Ok(Some((last.into(), self)))
    }

    async fn read(&mut self, at_most: u64) -> Result<Bytes, StoreError> {
        let piece = self.bytes.read(at_most).await.map_err(read_failed)?;
        let piece = piece.ok_or_else(|| self.refuse("fewer bytes than the blob has".to_owned()))?;
        self.left -= piece.len() as u64;
        if self.is_whole {
            let hashed = hash(self.blob.hasher.clone(), vec![piece.clone()]).await;
            self.blob.hasher = hashed.map_err(read_failed)?;
        }
        Ok(piece)
    }

    /// Records that the content is wrong.
    fn refuse(&self, why: String) -> StoreError {
        let (source, wrong) = (&self.blob.repository.source, PullError::Invalid(why));
        source.observe(&self.blob.digest, DownloadEvent::Wrong(&wrong));
        source.observe(&self.blob.digest, DownloadEvent::Ended(&Err(wrong.clone())));
        read_failed(wrong)
    }
}

/// An error in a body. Its client only sees that the response ends early.
pub(super) fn read_failed(
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> StoreError {
    StoreError::other("reading a mirrored blob".to_owned(), error)
}
