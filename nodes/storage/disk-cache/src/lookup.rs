//! Opening a cached blob, after its bytes were compared with its digest.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use roadstead_oci::{Digest, Hasher};
use roadstead_storage_driver::{ByteStream, FileContent, OpenFile, local_content};
use roadstead_util::Flight;
use rustix::io::Errno;
use tokio::time::{Instant, timeout};

use crate::cache::SharedCache;
use crate::directory::{self, Stamp};
use crate::index::{Blob, Verified};
use crate::part::HeldFile;

/// A disk may lose bytes without a trace. So a blob in use is hashed again after this time, in the background.
const VERIFIED_FOR: Duration = Duration::from_hours(6);
/// Bytes that one call hashes: a slow disk reads them within its timeout.
const STEP: u64 = 1 << 20;
const BUFFER: usize = 128 * 1024;

/// An open file, and what the index knows of it.
struct OpenBlob {
    blob: Blob,
    file: Arc<File>,
    stamp: Stamp,
}

impl OpenBlob {
    fn verified(&self) -> Option<Verified> {
        self.blob.verified.filter(|it| it.stamp == self.stamp)
    }
}

impl SharedCache {
    /// The blob, if it is cached and sound. A file that is new to this process, or has changed, is hashed first.
    pub(crate) async fn look_up(self: &Arc<Self>, digest: &Digest) -> Option<HeldFile> {
        self.look_up_within(digest, Duration::MAX).await
    }

    /// Waits only so long for the hashing, which goes on.
    pub(crate) async fn look_up_within(
        self: &Arc<Self>,
        digest: &Digest,
        patience: Duration,
    ) -> Option<HeldFile> {
        let mut open = self.open_file(digest).await?;
        if open.verified().is_none() {
            timeout(patience, self.verification(digest).wait())
                .await
                .ok()?;
            open = self.open_file(digest).await?;
        }
        if open.verified()?.at.elapsed() > VERIFIED_FOR {
            drop(self.verification(digest));
        }
        Some(HeldFile {
            file: open.file,
            length: open.blob.size,
            space: open.blob.space,
        })
    }

    async fn open_file(&self, digest: &Digest) -> Option<OpenBlob> {
        let blob = self.volume.index.lock().get(digest)?.clone();
        let path = self.volume.directory.blob(digest);
        let opening = self.disk.read(move || {
            let file = directory::open(&path)?;
            Ok((Stamp::of(&file)?, Arc::new(file)))
        });
        let opened = opening.await;
        let (stamp, file) = opened
            .inspect_err(|error| self.discard(digest, &blob, error))
            .ok()?;
        Some(OpenBlob { blob, file, stamp })
    }

    fn verification(self: &Arc<Self>, digest: &Digest) -> Flight<()> {
        let verify = || {
            let (this, digest) = (Arc::clone(self), digest.clone());
            async move { this.verify(&digest).await }
        };
        let spawn = |task| drop(tokio::spawn(task));
        self.verifications.join(digest.clone(), spawn, verify)
    }

    async fn verify(&self, digest: &Digest) {
        let size = self.volume.index.lock().get(digest).map(|blob| blob.size);
        let _turn = self.hashing.turn(size.unwrap_or(0)).await;
        let Some(open) = self.open_file(digest).await else {
            return;
        };
        if open
            .verified()
            .is_some_and(|it| it.at.elapsed() <= VERIFIED_FOR)
        {
            return;
        }
        if let Err(error) = self.compare(digest, &open).await {
            return self.discard(digest, &open.blob, &error);
        }
        if let Some(blob) = self.volume.index.lock().same(digest, &open.blob) {
            let (stamp, at) = (open.stamp, Instant::now());
            blob.verified = Some(Verified { stamp, at });
        }
    }

    async fn compare(&self, digest: &Digest, open: &OpenBlob) -> io::Result<()> {
        let (size, mut hasher) = (open.blob.size, Hasher::new(digest.algorithm()));
        if open.stamp.size != size {
            return Err(io::Error::other("its length has changed"));
        }
        let mut start = 0;
        while start < size {
            let (file, range) = (Arc::clone(&open.file), start..size.min(start + STEP));
            start = range.end;
            hasher = self.disk.read(move || hash(&file, range, hasher)).await?;
        }
        if hasher.finish() != *digest {
            return Err(io::Error::other("its bytes do not match its digest"));
        }
        Ok(())
    }

    /// Removes a blob that cannot be read, unless the error says nothing about its file.
    fn discard(&self, digest: &Digest, blob: &Blob, error: &io::Error) {
        let is_of_process = matches!(
            Errno::from_io_error(error),
            Some(Errno::MFILE | Errno::NFILE)
        );
        if is_of_process || error.kind() == ErrorKind::TimedOut {
            return;
        }
        let mut index = self.volume.index.lock();
        if index.same(digest, blob).is_none() {
            return;
        }
        self.volume.remove(&mut index, digest);
        drop(index);
        self.volume.metrics.failed();
        // An operator may empty the cache.
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(%digest, %error, "removed a damaged file from the disk cache; the next pull fetches the blob from the bucket");
        }
    }
}

fn hash(file: &File, range: Range<u64>, mut hasher: Hasher) -> io::Result<Hasher> {
    let (mut buffer, end) = (vec![0; BUFFER], range.end);
    for at in range.step_by(BUFFER) {
        let length = usize::try_from(end - at).map_or(BUFFER, |left| left.min(BUFFER));
        file.read_exact_at(&mut buffer[..length], at)?;
        hasher.update(&buffer[..length]);
    }
    Ok(hasher)
}

impl HeldFile {
    pub(crate) fn into_open(self) -> OpenFile {
        OpenFile {
            size: self.length,
            modified: None,
            object: Box::new(self),
        }
    }

    /// The stream holds the space. A response keeps its stream to the end, also if `sendfile` sends the bytes.
    pub(crate) fn stream(self, range: Range<u64>) -> ByteStream {
        let Self { file, space, .. } = self;
        let pieces = local_content(file).read(range).inspect(move |_piece| {
            let _until_the_end = &space;
        });
        pieces.boxed()
    }
}

impl FileContent for HeldFile {
    fn file(&self) -> Option<Arc<File>> {
        Some(Arc::clone(&self.file))
    }

    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        Some(Box::new(self.clone()))
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        self.stream(range)
    }
}
