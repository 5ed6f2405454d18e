//! A distant store that counts its work, for the tests of calls and of blobs.

mod blobs;
mod calls;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_oci::{Algorithm, Digest};
use roadstead_storage_driver::{
    ByteStream, CallStats, DriverCall, FileContent, FileStore as _, Intercepted, Interceptor,
    MemoryDriver, OpenFile, Put, StoreError, StorePath, layout,
};
use roadstead_util::BufferBudget;
use tokio::time::sleep;

use crate::SharedReads;

/// The time from the store's read to the arrival of its answer.
const LATENCY: Duration = Duration::from_millis(20);
const MIB: usize = 1 << 20;

#[derive(Debug, Default)]
struct Distance {
    calls: Mutex<usize>,
}

impl Interceptor for Distance {
    async fn after(&self, _call: &DriverCall<'_>, _result: &CallStats) {
        *self.calls.lock() += 1;
        sleep(LATENCY).await;
    }
}

struct Site {
    /// The same files, without distance and counting.
    files: Arc<MemoryDriver>,
    store: Arc<Intercepted<Distance>>,
    reads: SharedReads,
}

impl Site {
    fn new() -> Self {
        let files = Arc::new(MemoryDriver::new());
        let near = Arc::<MemoryDriver>::clone(&files);
        let store = Arc::new(Intercepted::with(near, Distance::default()));
        let distant = Arc::<Intercepted<Distance>>::clone(&store);
        let reads = SharedReads::new(distant, budget(64 * MIB));
        Self {
            files,
            store,
            reads,
        }
    }

    async fn put(&self, path: &StorePath, content: &[u8]) {
        let (path, content) = (path.clone(), Bytes::copy_from_slice(content));
        self.files.put(vec![Put { path, content }]).await.unwrap();
    }

    async fn put_blob(&self, of: &[u8], content: &[u8]) -> Digest {
        let digest = Digest::of(Algorithm::Sha256, of);
        self.put(&layout::blob_data(&digest), content).await;
        digest
    }

    /// The calls since the last question.
    fn calls(&self) -> usize {
        std::mem::take(&mut *self.store.interceptor().calls.lock())
    }
}

fn budget(limit: usize) -> &'static BufferBudget {
    Box::leak(Box::new(BufferBudget::new(limit)))
}

#[derive(Debug, Default)]
struct Traffic {
    downloads: usize,
    bytes: usize,
    /// Downloads fail at their next piece.
    is_failing: bool,
}

/// An object whose pieces take a millisecond each.
#[derive(Debug, Clone)]
struct Object {
    bytes: Bytes,
    piece: usize,
    version: &'static str,
    traffic: Arc<Mutex<Traffic>>,
}

impl Object {
    fn opened(&self) -> OpenFile {
        OpenFile {
            size: self.bytes.len() as u64,
            modified: None,
            object: Box::new(self.clone()),
        }
    }

    fn part(&self, range: &Range<u64>) -> Bytes {
        let [start, end] = [range.start, range.end].map(|at| usize::try_from(at).unwrap());
        self.bytes.slice(start..end)
    }
}

impl FileContent for Object {
    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        Some(Box::new(self.clone()))
    }

    fn version(&self) -> Option<&str> {
        Some(self.version)
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        self.traffic.lock().downloads += 1;
        let state = (self.part(&range), *self);
        let pieces = stream::try_unfold(state, |(mut rest, object)| async move {
            if object.traffic.lock().is_failing {
                return Err(StoreError::other("reading".to_owned(), "the store fails"));
            }
            sleep(Duration::from_millis(1)).await;
            let piece = rest.split_to(rest.len().min(object.piece));
            object.traffic.lock().bytes += piece.len();
            Ok((!piece.is_empty()).then_some((piece, (rest, object))))
        });
        pieces.boxed()
    }
}
