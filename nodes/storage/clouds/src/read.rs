//! Reading objects.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_objects::{BodyStream, BrokenRead, ObjectVersion, download};
use roadstead_storage_driver::{ByteStream, FileContent, StoreError, StorePath, layout};

use crate::failure::Failure;
use crate::service::{ObjectService, Source};
use crate::store::Store;

/// Attempts after answers that broke off, and the pause before the second; it doubles with each.
const BREAKS: u32 = 4;
const PAUSE: Duration = Duration::from_millis(100);

/// An object, at its version of when it was opened.
#[derive(Debug)]
pub(crate) struct CloudObject {
    pub(crate) store: Arc<Store>,
    pub(crate) source: Source,
}

impl FileContent for CloudObject {
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        download(self, range)
    }
}

#[async_trait]
impl ObjectVersion for CloudObject {
    fn what(&self) -> String {
        format!("{} get {}", self.store.service.name(), self.source.key)
    }

    async fn request(&self, range: Range<u64>) -> Result<BodyStream, BrokenRead> {
        let Source { key, head } = &self.source;
        let part = (head.version.as_str(), range);
        let got = self.store.service.get(key, Some(part)).await;
        Ok(got.map_err(broken)?.stream().map_err(broken).boxed())
    }

    async fn same_blob(&self) -> Option<Arc<dyn ObjectVersion>> {
        let key = layout::is_blob_data(&self.source.key).then(|| self.source.key.clone())?;
        let head = self.store.service.head(&key).await.ok();
        let head = head.filter(|head| head.size == self.source.head.size)?;
        let (store, source) = (Arc::clone(&self.store), Source { key, head });
        Some(Arc::new(Self { store, source }))
    }
}

fn broken(failure: Failure) -> BrokenRead {
    BrokenRead {
        is_gone: failure.is_absent() || failure.is_changed(),
        error: failure.other(),
    }
}

/// Reads a small object.
pub(crate) async fn whole(
    store: &Store,
    path: &StorePath,
    limit: usize,
) -> Result<Bytes, StoreError> {
    let key = store.keys.file(path);
    let once = || async {
        let got = store.service.get(&key, None).await?;
        match usize::try_from(got.length()?) {
            Ok(size) if size <= limit => got.bytes(size).await.map(Some),
            _ => Ok(None),
        }
    };
    let read = again(once).await.map_err(|failure| failure.reading(path))?;
    read.ok_or_else(|| StoreError::TooLarge {
        path: path.clone(),
        limit,
    })
}

/// Reads a range of an object.
pub(crate) async fn part(
    service: &dyn ObjectService,
    source: &Source,
    range: Range<u64>,
) -> Result<Bytes, Failure> {
    let what = "get";
    let length = usize::try_from(range.end - range.start);
    let length = length.map_err(|_larger| Failure::odd(what, "is larger than memory"))?;
    let once = || async {
        let part = (source.head.version.as_str(), range.clone());
        let read = service.get(&source.key, Some(part)).await?;
        let read = read.bytes(length).await?;
        if read.len() < length {
            return Err(Failure::odd(what, "ended early"));
        }
        Ok(read)
    };
    again(once).await
}

/// Retries if the answer broke off. Requests without an answer were repeated already.
async fn again<T, F>(once: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let mut breaks = 0;
    loop {
        match once().await {
            Err(failure) if failure.is_break() && breaks < BREAKS => {
                tokio::time::sleep(PAUSE * 2_u32.pow(breaks)).await;
                breaks += 1;
            }
            done => return done,
        }
    }
}
