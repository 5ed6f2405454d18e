//! The copy of a blob for an import, an export or a backup: its bytes are read once, and hashed on their way.

use std::pin::pin;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use roadstead_oci::{Digest, Hasher};
use tokio::sync::Semaphore;

use crate::StoreError;

/// A larger blob holds parts of an upload in memory, and takes a share of the link.
const SMALL: u64 = 2 << 20;
const LARGE_AT_ONCE: usize = 8;

/// A shorter piece is hashed faster than another thread wakes up.
const HASHED_IN_PLACE: usize = 64 << 10;

/// Copies the blobs of one command, and bounds their memory.
#[derive(Debug)]
pub struct BlobCopier {
    large: Semaphore,
}

impl Default for BlobCopier {
    fn default() -> Self {
        Self {
            large: Semaphore::new(LARGE_AT_ONCE),
        }
    }
}

impl BlobCopier {
    /// Hands each piece to `write`, and returns the digest of all. The caller keeps the copy only if that is `expected`.
    pub async fn copy<E: From<StoreError>>(
        &self,
        expected: &Digest,
        size: u64,
        pieces: impl Stream<Item = Result<Bytes, E>>,
        mut write: impl AsyncFnMut(Bytes) -> Result<(), E>,
    ) -> Result<Digest, E> {
        let _turn = if size > SMALL {
            self.large.acquire().await.ok()
        } else {
            None
        };

        let mut pieces = pin!(pieces);
        let mut hasher = Hasher::new(expected.algorithm());
        while let Some(piece) = pieces.try_next().await? {
            let (hashed, written) = tokio::join!(hash(hasher, piece.clone()), write(piece));
            written?;
            hasher = hashed?;
        }
        Ok(hasher.finish())
    }
}

async fn hash(mut hasher: Hasher, piece: Bytes) -> Result<Hasher, StoreError> {
    let is_short = piece.len() < HASHED_IN_PLACE;
    let update = move || {
        hasher.update(&piece);
        hasher
    };
    if is_short {
        return Ok(update());
    }

    let hashed = tokio::task::spawn_blocking(update).await;
    hashed.map_err(|lost| StoreError::other("hashing a blob".to_owned(), lost))
}
