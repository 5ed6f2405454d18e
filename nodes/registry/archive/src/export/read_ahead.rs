//! The content that an export holds in memory, so that it does not wait for the store once for each part.

use std::collections::{HashMap, HashSet, VecDeque};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_content::{Content, RegistryError};
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::{ByteStream, Optional as _};
use roadstead_util::{REQUESTS_AT_ONCE, run_side_by_side};

use crate::error::{ArchiveError, found};
use crate::image::Part;
use crate::layout::sound_manifest;

/// The bytes of blobs that are read together. A larger blob than the largest takes longer to copy than to find.
const BLOB_BYTES: u64 = 32 << 20;
const LARGEST_BLOB: u64 = 8 << 20;

const MANIFEST_BYTES: usize = 16 << 20;

pub(super) struct OpenBlob {
    pub(super) size: u64,
    pub(super) pieces: ByteStream,
}

/// `None` if the repository lacks the blob.
pub(super) async fn open_blob(
    content: &Content,
    name: &Name,
    digest: &Digest,
) -> Result<Option<OpenBlob>, RegistryError> {
    let blobs = &content.blobs;
    let opening = async { blobs.open(name, blobs.find(name, digest).await?).await };
    let opened = found(Box::pin(opening).await)?;
    Ok(opened.map(|file| OpenBlob {
        size: file.size,
        pieces: file.object.read(0..file.size),
    }))
}

/// The small blobs that are written next. Their bytes are not checked yet.
#[derive(Default)]
pub(super) struct ReadAhead {
    expected: VecDeque<ExpectedBlob>,
    /// The digests of `expected`.
    unread: HashSet<Digest>,
    read: HashMap<Digest, Bytes>,
}

struct ExpectedBlob {
    repository: Name,
    digest: Digest,
    size: u64,
}

impl ReadAhead {
    /// Call it in the order of writing.
    pub(super) fn expect(&mut self, repository: &Name, blob: &Part) {
        if blob.size <= LARGEST_BLOB && self.unread.insert(blob.digest.clone()) {
            self.expected.push_back(ExpectedBlob {
                repository: repository.clone(),
                digest: blob.digest.clone(),
                size: blob.size,
            });
        }
    }

    /// `None` if the caller has to open the blob itself.
    pub(super) async fn take(
        &mut self,
        content: &Content,
        digest: &Digest,
    ) -> Result<Option<OpenBlob>, RegistryError> {
        if self.unread.contains(digest) {
            // The blobs before it belong to images that have failed.
            while let Some(skipped) = self.expected.pop_front_if(|blob| blob.digest != *digest) {
                self.unread.remove(&skipped.digest);
            }
            Box::pin(self.read_next(content)).await?;
        }

        Ok(self.read.remove(digest).map(|bytes| OpenBlob {
            size: bytes.len() as u64,
            pieces: stream::iter([Ok(bytes)]).boxed(),
        }))
    }

    async fn read_next(&mut self, content: &Content) -> Result<(), RegistryError> {
        let mut next = Vec::new();
        let mut bytes = 0;
        while let Some(blob) = self
            .expected
            .pop_front_if(|it| bytes + it.size <= BLOB_BYTES)
        {
            bytes += blob.size;
            self.unread.remove(&blob.digest);
            next.push(blob);
        }

        self.read.clear();
        let reads = next.iter().map(|blob| blob.read(content));
        let contents = run_side_by_side(REQUESTS_AT_ONCE, reads).await?;
        for (blob, whole) in next.into_iter().zip(contents) {
            self.read.extend(whole.map(|whole| (blob.digest, whole)));
        }
        Ok(())
    }
}

impl ExpectedBlob {
    /// `None` if it is missing, or has another size than its manifest states.
    async fn read(&self, content: &Content) -> Result<Option<Bytes>, RegistryError> {
        let opened = open_blob(content, &self.repository, &self.digest).await?;
        let Some(opened) = opened.filter(|opened| opened.size == self.size) else {
            return Ok(None);
        };

        let pieces: Option<Vec<Bytes>> = opened.pieces.try_collect().await.optional()?;
        Ok(pieces.map(|pieces| pieces.concat().into()))
    }
}

/// The manifests that were read last. An export needs each for its plan, for its file, and for the lists of the layout.
#[derive(Default)]
pub(super) struct RecentManifests(Mutex<KnownManifests>);

#[derive(Default)]
struct KnownManifests {
    by_name: HashMap<(Name, Digest), Bytes>,
    bytes: usize,
}

impl RecentManifests {
    pub(super) async fn read(
        &self,
        content: &Content,
        name: &Name,
        digest: &Digest,
    ) -> Result<Option<Bytes>, ArchiveError> {
        let key = (name.clone(), digest.clone());
        if let Some(known) = self.0.lock().by_name.get(&key) {
            return Ok(Some(known.clone()));
        }

        let Some(manifest) = sound_manifest(content, name, digest).await? else {
            return Ok(None);
        };
        let mut known = self.0.lock();
        if known.bytes > MANIFEST_BYTES {
            *known = KnownManifests::default();
        }
        known.bytes += manifest.len();
        // A copy, since the bytes may be part of a much larger buffer.
        known.by_name.insert(key, Bytes::copy_from_slice(&manifest));
        Ok(Some(manifest))
    }
}
