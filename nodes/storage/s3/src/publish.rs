//! Joining staged objects to a blob, by copies within the store.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use roadstead_config::S3Parts;
use roadstead_objects::{
    CONTENT_TYPE, Failure, ObjectInfo, ObjectService as _, all_ordered, escaped_path, read,
};
use roadstead_storage_driver::PublishAttempt;

use crate::assemble::BlobAssembly;
use crate::attempts::Pace;
use crate::objects::{etag, with_attributes};
use crate::plan::{MOST_COPY, Span};
use crate::service::S3Service;

/// What a copy does if its target exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExistingTarget {
    Replace,
    Keep,
}

/// The size of the largest object that is copied with one request.
pub(crate) fn largest_copy(parts: S3Parts) -> u64 {
    parts.copy_threshold.min(MOST_COPY)
}

pub(crate) async fn join(
    store: &Arc<S3Service>,
    sources: &[ObjectInfo],
    key: &str,
    attempt: PublishAttempt,
) -> Result<(), Failure> {
    let total: u64 = sources.iter().map(|source| source.size).sum();
    let is_large = sources.len() == 1 && total > largest_copy(store.parts);
    if !is_large && let [source] = sources {
        match copy(store, source, key, ExistingTarget::Replace).await {
            Err(failure) if failure.is_unsupported() => {}
            copied => return copied,
        }
    }
    if is_large || total > store.parts.chunk {
        return BlobAssembly::of(store, sources, key).attempt(attempt).await;
    }
    // A small blob: this process reads the sources, and writes one object.
    let _memory = store.bucket.reserve_memory(total).await;
    let whole = |(source, object): (usize, &ObjectInfo)| Span {
        source,
        range: 0..object.size,
    };
    let spans = sources.iter().enumerate().map(whole).collect();
    let content = read_spans(store, sources, spans).await?;
    store.put_part_sized(key, content).await.map(drop)
}

/// The value of a copy's source header.
pub(crate) fn copy_source(store: &S3Service, source: &ObjectInfo) -> String {
    format!("{}/{}", store.name, escaped_path(&source.key))
}

pub(crate) async fn copy(
    store: &S3Service,
    source: &ObjectInfo,
    key: &str,
    existing: ExistingTarget,
) -> Result<(), Failure> {
    let if_none_match = (existing == ExistingTarget::Keep).then(|| "*".to_owned());
    let copy = store.clients.for_copying(source.size).copy_object();
    let copy = copy.bucket(&store.name).key(key);
    let copy = copy.copy_source(copy_source(store, source));
    let copy = copy.set_copy_source_if_match(etag(&source.version));
    let copy = copy.set_if_none_match(if_none_match);
    let copy = with_attributes!(copy, store.attributes);

    let pace = Pace::of(source.size);
    let copied = store.send(pace, "CopyObject", &source.key, || copy.clone().send());
    copied.await.map(drop)
}

/// Reads and concatenates ranges of the sources.
pub(crate) async fn read_spans(
    store: &S3Service,
    sources: &[ObjectInfo],
    spans: Vec<Span>,
) -> Result<Bytes, Failure> {
    let mut reads = Vec::with_capacity(spans.len());
    for span in spans {
        reads.push(read::range(store, &sources[span.source], span.range));
    }
    let pieces = all_ordered(reads).await?;

    let mut all = BytesMut::with_capacity(pieces.iter().map(Bytes::len).sum());
    for piece in pieces {
        all.extend_from_slice(&piece);
    }
    Ok(all.freeze())
}
