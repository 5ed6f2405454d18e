//! The cache on a real directory, in front of a bucket that counts its downloads.

mod bound;
mod failures;
mod pulls;
mod pushes;

use std::collections::HashMap;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_config::DiskCacheSettings;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{ByteStream, FileContent, OpenFile, StoreError};
use roadstead_telemetry::metrics::Metrics;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cache::SharedCache;
use crate::{DiskCache, Origin};

const MAX_SIZE: u64 = 2_000_000;
const PIECE: u64 = 8192;

#[derive(Debug)]
struct Bucket {
    blobs: Mutex<HashMap<Digest, Bytes>>,
    downloads: Arc<AtomicUsize>,
    examined: AtomicUsize,
    /// Downloads from the start of a blob wait at this offset.
    gate: watch::Sender<u64>,
}

#[derive(Debug)]
struct Object {
    bytes: Bytes,
    downloads: Arc<AtomicUsize>,
    gate: watch::Receiver<u64>,
}

impl FileContent for Object {
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        self.downloads.fetch_add(1, Ordering::SeqCst);
        let (is_gated, end) = (range.start == 0, range.end);
        let piece = move |at: u64| {
            let index = |at: u64| usize::try_from(at).unwrap();
            let piece = self.bytes.slice(index(at)..index(end.min(at + PIECE)));
            let mut gate = self.gate.clone();
            async move {
                drop(gate.wait_for(|gate| !is_gated || *gate > at).await);
                Ok(piece)
            }
        };
        let starts = range.step_by(usize::try_from(PIECE).unwrap());
        stream::iter(starts).then(piece).boxed()
    }
}

#[async_trait]
impl Origin for Bucket {
    async fn open(&self, digest: &Digest, _size: u64) -> Result<OpenFile, StoreError> {
        let bytes = self.blobs.lock()[digest].clone();
        Ok(OpenFile {
            size: bytes.len() as u64,
            modified: None,
            object: Box::new(Object {
                bytes,
                downloads: Arc::clone(&self.downloads),
                gate: self.gate.subscribe(),
            }),
        })
    }

    async fn examine(&self, _digest: &Digest) {
        self.examined.fetch_add(1, Ordering::SeqCst);
    }
}

#[derive(Debug, Clone)]
struct TestBlob {
    digest: Digest,
    bytes: Bytes,
    size: u64,
}

struct Site {
    cache: DiskCache,
    bucket: Arc<Bucket>,
    metrics: Metrics,
    dir: Arc<TempDir>,
}

impl Site {
    async fn start() -> Self {
        Self::start_in(Arc::new(tempfile::tempdir().unwrap())).await
    }

    async fn start_in(dir: Arc<TempDir>) -> Self {
        let mut site = Self {
            cache: DiskCache::default(),
            bucket: Arc::new(Bucket {
                blobs: Mutex::default(),
                downloads: Arc::default(),
                examined: AtomicUsize::new(0),
                gate: watch::Sender::new(u64::MAX),
            }),
            metrics: Metrics::new("1", UNIX_EPOCH),
            dir,
        };
        site.restart(MAX_SIZE).await;
        site
    }

    async fn restart(&mut self, max_size: u64) {
        if let Some(earlier) = self.cache.0.take() {
            let volume = Arc::downgrade(&earlier.volume);
            drop(earlier);
            until(|| volume.strong_count() == 0).await;
        }
        let settings = DiskCacheSettings {
            dir: self.dir.path().to_owned(),
            max_size,
            stale: Duration::ZERO,
            pinned: vec!["**".to_owned()],
        };
        let bucket = Arc::<Bucket>::clone(&self.bucket);
        self.cache = DiskCache::start(&settings, bucket, self.metrics.disk_cache()).await;
    }

    fn shared(&self) -> &Arc<SharedCache> {
        self.cache.0.as_ref().unwrap()
    }

    /// A blob in the bucket. Those with odd seeds have sha512.
    fn blob(&self, seed: u64, size: u64) -> TestBlob {
        let words = (0..).flat_map(|word: u64| ((word << 20) | seed).to_le_bytes());
        let bytes: Bytes = words.take(usize::try_from(size).unwrap()).collect();
        let digest = Digest::of(Algorithm::ALL[usize::from(seed % 2 == 1)], &bytes);
        self.bucket
            .blobs
            .lock()
            .insert(digest.clone(), bytes.clone());
        TestBlob {
            digest,
            bytes,
            size,
        }
    }

    async fn open(&self, blob: &TestBlob) -> OpenFile {
        let in_bucket = self.bucket.open(&blob.digest, blob.size);
        self.cache
            .serve(&blob.digest, blob.size, in_bucket)
            .await
            .unwrap()
    }

    async fn begin(&self, blob: &TestBlob) -> ByteStream {
        self.open(blob).await.object.read(0..blob.size)
    }

    async fn pull(&self, blob: &TestBlob) {
        assert!(rest(self.begin(blob).await).await.unwrap() == blob.bytes);
        self.settle().await;
    }

    async fn settle(&self) {
        until(|| self.shared().fills.lock().is_empty()).await;
    }

    fn downloads(&self) -> usize {
        self.bucket.downloads.load(Ordering::SeqCst)
    }

    fn root(&self) -> PathBuf {
        self.dir.path().join("roadstead-cache")
    }

    fn file(&self, blob: &TestBlob) -> PathBuf {
        let name = format!("{}.{}", blob.digest.algorithm(), blob.digest.hex());
        self.root().join("blobs").join(name)
    }

    fn metric(&self, name: &str) -> u64 {
        let name = format!("roadstead_disk_cache_{name} ");
        let text = self.metrics.render();
        let value = text.lines().find_map(|line| line.strip_prefix(&name));
        value.unwrap().parse().unwrap()
    }

    fn pin(&self, blobs: &[&TestBlob]) {
        let pinned = blobs.iter().map(|it| (it.digest.clone(), it.size));
        self.cache.set_pinned(pinned.collect());
    }
}

async fn rest(pieces: ByteStream) -> Result<Vec<u8>, StoreError> {
    Ok(pieces.try_collect::<Vec<_>>().await?.concat())
}

async fn until(mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(Duration::from_mins(1), waiting).await.unwrap();
}

/// The allocated bytes of a tree, as `du` counts them.
fn allocated(path: &Path) -> u64 {
    let own = fs::symlink_metadata(path).map_or(0, |it| it.blocks() * 512);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| allocated(&entry.path())).sum::<u64>()
}
