//! The public interface of the disk cache.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_config::DiskCacheSettings;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{OpenFile, StoreError};
use roadstead_telemetry::metrics::DiskCacheMetrics;
use roadstead_util::SingleFlight;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::directory::Directory;
use crate::disk::Disk;
use crate::fill::{FillError, RunningFill, Source, end_of};
use crate::tail::ArrivingBlob;
use crate::upkeep;
use crate::upload::{BACKLOG_KIB, CopiedUpload, UploadCopy};
use crate::volume::Volume;

/// Downloads of large blobs at a time, and as many of small ones: enough to fill a network link, and a bound for the load
/// that an empty cache puts on the bucket.
const DOWNLOADS: usize = 16;
/// Large files that are hashed at a time, and as many small ones.
const VERIFICATIONS: usize = 4;
const SMALL: u64 = 1 << 20;
/// A pull waits this long for a file to be hashed, which is enough for gigabytes. Then it reads from the bucket.
const PATIENCE: Duration = Duration::from_secs(3);

/// The bucket behind the cache.
#[async_trait]
pub trait Origin: Send + Sync + fmt::Debug {
    /// Opens a blob that is expected to have this size.
    async fn open(&self, digest: &Digest, size: u64) -> Result<OpenFile, StoreError>;

    /// Called after a download gave other bytes than those of the digest.
    async fn examine(&self, digest: &Digest);
}

/// A node's disk cache. The default is no cache: it holds nothing, and takes nothing. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct DiskCache(pub(crate) Option<Arc<SharedCache>>);

#[derive(derive_more::Debug)]
#[debug("SharedCache({:?})", volume.directory)]
pub(crate) struct SharedCache {
    pub(crate) volume: Arc<Volume>,
    pub(crate) disk: Disk,
    pub(crate) origin: Arc<dyn Origin>,
    /// By digest and size.
    pub(crate) fills: Mutex<HashMap<(Digest, u64), RunningFill>>,
    pub(crate) downloads: Lanes,
    pub(crate) verifications: SingleFlight<Digest, ()>,
    pub(crate) hashing: Lanes,
    /// Copies of uploads between two chunks, by session.
    pub(crate) uploads: Mutex<HashMap<String, CopiedUpload>>,
    /// KiB of the disk for copies of unfinished uploads.
    pub(crate) uploading: Arc<Semaphore>,
    /// KiB of memory for bytes that wait for the disk.
    pub(crate) backlog: Arc<Semaphore>,
}

/// Separate limits on concurrent work for small and large blobs, so that small ones do not wait behind large ones.
pub(crate) struct Lanes([Semaphore; 2]);

impl Lanes {
    fn new(width: usize) -> Self {
        Self([Semaphore::new(width), Semaphore::new(width)])
    }

    pub(crate) async fn turn(&self, size: u64) -> Option<SemaphorePermit<'_>> {
        self.0[usize::from(size > SMALL)].acquire().await.ok()
    }
}

impl SharedCache {
    pub(crate) fn takes_blobs(&self) -> bool {
        self.volume.is_open() && self.disk.takes_writes()
    }

    fn takes(&self, digest: &Digest, size: u64) -> Result<(), FillError> {
        if !self.volume.admits(digest, size) {
            return Err(FillError::NoRoom);
        }
        self.takes_blobs()
            .then_some(())
            .ok_or(FillError::Unavailable)
    }

    fn count_hit(&self, digest: &Digest) {
        self.volume.index.lock().count_reads(digest, 1);
        self.volume.metrics.hit();
    }
}

/// The path of [`DiskCache::last_known_directory`], for a process without the cache.
pub fn last_known_directory(settings: &DiskCacheSettings) -> PathBuf {
    Directory::below(&settings.dir).last_known()
}

impl DiskCache {
    /// Reads the directory, for five seconds at most. A directory that cannot be used is logged, and tried again.
    pub async fn start(
        settings: &DiskCacheSettings,
        origin: Arc<dyn Origin>,
        metrics: DiskCacheMetrics,
    ) -> Self {
        let volume = Volume::new(settings, metrics.clone());
        // Uploads that never end must leave room for pulls.
        let uploading = u32::try_from(volume.limits.bytes / 2 / 1024).unwrap_or(u32::MAX);
        let cache = Arc::new(SharedCache {
            disk: Disk::new(volume.directory.path(), metrics),
            volume: Arc::new(volume),
            origin,
            fills: Mutex::default(),
            downloads: Lanes::new(DOWNLOADS),
            verifications: SingleFlight::default(),
            hashing: Lanes::new(VERIFICATIONS),
            uploads: Mutex::default(),
            uploading: Arc::new(Semaphore::new(uploading as usize)),
            backlog: Arc::new(Semaphore::new(BACKLOG_KIB)),
        });
        cache.tend().await;
        upkeep::start(&cache);
        Self(Some(cache))
    }

    /// Whether a cache is configured, working or not.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// The size of a cached blob, from memory. Its file may still turn out to be damaged.
    pub fn size_of(&self, digest: &Digest) -> Option<u64> {
        let cache = self.0.as_ref()?;
        cache.volume.index.lock().get(digest).map(|blob| blob.size)
    }

    /// Whether [`size_of`](Self::size_of) finds the blob.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.size_of(digest).is_some()
    }

    /// Records that a client begins to download a blob. The cache takes a large one only from its second download on.
    pub fn count_download(&self, digest: &Digest, size: u64) {
        if let Some(cache) = &self.0
            && size > cache.volume.limits.largest
        {
            cache.volume.demand.lock().count_download(digest);
        }
    }

    /// Whether the cache has a blob or would take it, so that clients should not be redirected.
    pub fn serves(&self, digest: &Digest, size: u64) -> bool {
        self.0.as_ref().is_some_and(|cache| {
            (self.contains(digest) && !cache.disk.is_hanging()) || cache.takes(digest, size).is_ok()
        })
    }

    /// A cached blob, without a request to the bucket. Waits until it is verified.
    pub async fn open(&self, digest: &Digest) -> Option<OpenFile> {
        let cache = self.0.as_ref()?;
        let held = cache.look_up(digest).await?;
        cache.count_hit(digest);
        Some(held.into_open())
    }

    /// As [`open`](Self::open), into memory, and not counted as a pull. `None` for a blob above the limit.
    pub async fn read(&self, digest: &Digest, limit: usize) -> Option<Bytes> {
        let cache = self.0.as_ref()?;
        let held = cache.look_up(digest).await?;
        let length = usize::try_from(held.length)
            .ok()
            .filter(|it| *it <= limit)?;
        let read = cache.disk.read(move || {
            let mut bytes = vec![0; length];
            std::os::unix::fs::FileExt::read_exact_at(&*held.file, &mut bytes, 0)?;
            Ok(Bytes::from(bytes))
        });
        read.await.ok()
    }

    /// The bytes of a blob for a pull. `open` opens it in the bucket, and is awaited only after a miss. The client then
    /// reads the blob while it is added.
    pub async fn serve<E>(
        &self,
        digest: &Digest,
        size: u64,
        open: impl Future<Output = Result<OpenFile, E>>,
    ) -> Result<OpenFile, E> {
        let Some(cache) = &self.0 else {
            return open.await;
        };
        if let Some(progress) = cache
            .follow(digest, size)
            .filter(|_| !self.contains(digest))
        {
            cache.volume.metrics.hit();
            return Ok(ArrivingBlob::open(cache, digest, size, progress));
        }
        let found = Box::pin(cache.look_up_within(digest, PATIENCE)).await;
        if let Some(held) = found.filter(|held| held.length == size) {
            cache.count_hit(digest);
            return Ok(held.into_open());
        }
        let is_absent = !self.contains(digest);
        if cache.volume.admits(digest, size) {
            cache.volume.metrics.missed();
        }
        let opened = open.await?;
        if !is_absent || opened.size != size || cache.takes(digest, size).is_err() {
            return Ok(opened);
        }
        let progress = cache.fill(digest, size, Source::Bucket(Some(opened)));
        Ok(ArrivingBlob::open(cache, digest, size, progress))
    }

    /// Downloads a blob unless it is cached and sound, and waits for that. A large one must be pinned first.
    pub async fn fetch(&self, digest: &Digest, size: u64) -> Result<(), FillError> {
        self.add(digest, size, Source::Bucket(None)).await
    }

    /// Adds a blob from memory, and waits for that.
    pub async fn insert(&self, digest: &Digest, bytes: Bytes) -> Result<(), FillError> {
        let size = bytes.len() as u64;
        self.add(digest, size, Source::Memory(bytes, None)).await
    }

    async fn add(&self, digest: &Digest, size: u64, source: Source) -> Result<(), FillError> {
        let cache = self.0.as_ref().ok_or(FillError::Unavailable)?;
        if !self.contains(digest) {
            cache.takes(digest, size)?;
        }
        end_of(cache.fill(digest, size, source)).await
    }

    /// Adds a blob from memory in the background, if the disk keeps up. For a cached blob it counts as a read.
    pub fn keep(&self, digest: &Digest, bytes: &Bytes) {
        let Some(cache) = &self.0 else { return };
        let (is_cached, size) = (
            cache.volume.index.lock().count_reads(digest, 1),
            bytes.len() as u64,
        );
        if !is_cached
            && cache.takes(digest, size).is_ok()
            && let Some(backlog) = cache.backlog(bytes.len())
        {
            drop(cache.fill(digest, size, Source::Memory(bytes.clone(), Some(backlog))));
        }
    }

    /// Begins to copy the chunk of an upload that starts at `offset`.
    pub fn copy_chunk(&self, session: &str, offset: u64, algorithm: Algorithm) -> UploadCopy {
        let copy = |cache: &Arc<SharedCache>| cache.copy_chunk(session, offset, algorithm);
        self.0.as_ref().map_or_default(copy)
    }

    /// Adds the blob of an upload that the bucket has, in the background: from its copy, or else from the bucket.
    pub fn uploaded(&self, session: &str, digest: &Digest, size: u64) {
        let Some(cache) = &self.0 else { return };
        let copy = cache.uploads.lock().remove(session);
        if cache.takes(digest, size).is_ok() {
            let copy = copy.filter(|copy| copy.length == size);
            drop(cache.fill(
                digest,
                size,
                copy.map_or(Source::Bucket(None), Source::Upload),
            ));
        }
    }

    /// Replaces the blobs that are never evicted, with their sizes. It fetches nothing. If they do not fit, a warning and a
    /// metric say so. Until the first call, the pins of the previous process apply.
    pub fn set_pinned(&self, pinned: HashMap<Digest, u64>) {
        if let Some(cache) = &self.0 {
            cache.volume.set_pinned(pinned);
        }
    }

    /// Removes a blob, pinned or not. Its readers finish.
    pub fn remove(&self, digest: &Digest) {
        if let Some(cache) = &self.0 {
            cache.volume.remove(&mut cache.volume.index.lock(), digest);
        }
    }

    /// A private directory for other files of this process, while it has the cache's lock and the disk answers. Ask before
    /// each use: the directory may come late, and may be emptied.
    pub fn last_known_directory(&self) -> Option<PathBuf> {
        let cache = self.0.as_ref()?;
        (cache.volume.is_open() && !cache.disk.is_hanging())
            .then(|| cache.volume.directory.last_known())
    }

    /// The share of `maxsize` for all files in that directory: a fiftieth, from 64 KiB to 128 MiB.
    pub fn last_known_limit(&self) -> u64 {
        self.0
            .as_ref()
            .map_or(0, |cache| cache.volume.limits.last_known)
    }
}
