//! Reading objects: streams that resume after a broken connection, and detect missing bytes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use aws_sdk_s3::operation::get_object::GetObjectOutput;
use aws_sdk_s3::primitives::ByteStream as Body;
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use futures::stream;
use roadstead_objects::{BodyStream, BrokenRead, ObjectVersion, download};
use roadstead_storage_driver::{ByteStream, FileContent, StoreError, StorePath, layout};

use crate::failure::{S3Failure, chain};
use crate::store::{Bucket, S3Head};

/// A connection without a byte for so long counts as dead.
const STALLED: Duration = Duration::from_secs(30);
/// Attempts after answers that broke off.
const BREAKS: u32 = 4;
/// The pause before the second attempt; doubles with each. The SDK retries the request itself as well.
const PAUSE: Duration = Duration::from_millis(100);

const GET: &str = "GetObject";

/// An object, at its version of when it was opened.
#[derive(Debug)]
pub(crate) struct S3Object {
    pub(crate) store: Arc<Bucket>,
    pub(crate) key: String,
    pub(crate) head: S3Head,
}

impl FileContent for S3Object {
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        download(self, range)
    }
}

#[async_trait]
impl ObjectVersion for S3Object {
    fn what(&self) -> String {
        format!("S3 {GET} {}", self.key)
    }

    async fn request(&self, range: Range<u64>) -> Result<BodyStream, BrokenRead> {
        let etag = self.head.etag.as_deref();
        let got = get(&self.store, &self.key, etag, range).await;
        let body = got.map_err(broken)?;
        let pieces = stream::try_unfold((self.key.clone(), body), |(key, mut body)| async move {
            let piece = next(&key, &mut body).await.map_err(broken)?;
            Ok(piece.map(|piece| (piece, (key, body))))
        });
        Ok(pieces.boxed())
    }

    async fn same_blob(&self) -> Option<Arc<dyn ObjectVersion>> {
        let key = layout::is_blob_data(&self.key).then(|| self.key.clone())?;
        let head = self.store.head(&key).await.ok();
        let head = head.filter(|head| head.size == self.head.size)?;
        let store = Arc::clone(&self.store);
        Some(Arc::new(Self { store, key, head }))
    }
}

fn broken(failure: S3Failure) -> BrokenRead {
    BrokenRead {
        is_gone: failure.is_absent() || failure.is_changed(),
        error: failure.other(),
    }
}

/// Requests a range, on condition that the object has this entity tag.
async fn get(
    store: &Bucket,
    key: &str,
    etag: Option<&str>,
    range: Range<u64>,
) -> Result<Body, S3Failure> {
    let last = range.end.saturating_sub(1);
    let get = store.clients.quick.get_object();
    let get = get.bucket(&store.name).key(key);
    let get = get.set_if_match(etag.map(str::to_owned));
    let got = get.range(format!("bytes={}-{last}", range.start)).send();
    let got = got.await.map_err(|error| S3Failure::of(GET, key, &error))?;
    match size(&got, key)? {
        size if size == range.end - range.start => Ok(got.body),
        _ => Err(S3Failure::odd(
            GET,
            key,
            "is not the range that was asked for",
        )),
    }
}

fn size(got: &GetObjectOutput, key: &str) -> Result<u64, S3Failure> {
    let size = got.content_length.and_then(|size| u64::try_from(size).ok());
    size.ok_or_else(|| S3Failure::odd(GET, key, "has no length"))
}

async fn next(key: &str, body: &mut Body) -> Result<Option<Bytes>, S3Failure> {
    match tokio::time::timeout(STALLED, body.next()).await {
        Ok(None) => Ok(None),
        Ok(Some(Ok(piece))) => Ok(Some(piece)),
        Ok(Some(Err(error))) => Err(S3Failure::odd(GET, key, chain(&error))),
        Err(_elapsed) => Err(S3Failure::odd(GET, key, "stalled")),
    }
}

/// Reads a small object.
pub(crate) async fn whole(
    store: &Bucket,
    path: &StorePath,
    limit: usize,
) -> Result<Bytes, StoreError> {
    let key = store.keys.file(path);
    let once = || async {
        let get = store.clients.quick.get_object();
        let got = get.bucket(&store.name).key(&key).send().await;
        let got = got.map_err(|error| S3Failure::of(GET, &key, &error))?;
        let size = size(&got, &key)?;
        match usize::try_from(size).ok().filter(|size| *size <= limit) {
            Some(size) => collect(&key, got.body, size).await.map(Some),
            None => Ok(None),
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
    store: &Bucket,
    key: &str,
    head: &S3Head,
    range: Range<u64>,
) -> Result<Bytes, S3Failure> {
    let length = usize::try_from(range.end - range.start);
    let length = length.map_err(|_larger| S3Failure::odd(GET, key, "is larger than memory"))?;
    let once = || async {
        let body = get(store, key, head.etag.as_deref(), range.clone()).await?;
        collect(key, body, length).await
    };
    again(once).await
}

async fn collect(key: &str, mut body: Body, length: usize) -> Result<Bytes, S3Failure> {
    let mut all = BytesMut::with_capacity(length);
    while let Some(piece) = next(key, &mut body).await? {
        if piece.len() > length - all.len() {
            return Err(S3Failure::odd(GET, key, "is longer than it said"));
        }
        all.extend_from_slice(&piece);
    }
    if all.len() < length {
        return Err(S3Failure::odd(GET, key, "ended early"));
    }
    Ok(all.freeze())
}

/// Retries if the answer broke off. The SDK has already retried requests without an answer.
async fn again<T, F>(once: impl Fn() -> F) -> Result<T, S3Failure>
where
    F: Future<Output = Result<T, S3Failure>>,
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
