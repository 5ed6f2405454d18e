//! Publishing staged places as a blob, by copies within the store.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage_driver::{
    PublishAttempt, PublishOutcome, StagedUpload, StoreError, StorePath,
};

use crate::assemble::BlobAssembly;
use crate::failure::S3Failure;
use crate::keys;
use crate::plan::{PlannedPart, plan};
use crate::read;
use crate::store::{AT_ONCE, Bucket, CONTENT_TYPE, S3Head, with_attributes};

/// The largest copy, and the largest copied part.
const MOST_COPY: u64 = 5 << 30;

/// A staged place: its key and its facts.
pub(crate) type CopySource = (String, S3Head);

pub(crate) async fn publish(
    store: &Arc<Bucket>,
    places: &[StagedUpload],
    target: &StorePath,
    attempt: PublishAttempt,
) -> Result<PublishOutcome, StoreError> {
    let total: u64 = places.iter().map(|staged| staged.length).sum();
    let key = store.keys.file(target);
    let outcome = match store.head(&key).await {
        Ok(head) if head.size == total && attempt != PublishAttempt::Replace => {
            return Ok(compared(store, places, &head));
        }
        Ok(_damaged) => PublishOutcome::Replaced,
        Err(failure) if failure.is_absent() => PublishOutcome::New,
        Err(failure) => return Err(failure.other()),
    };
    let lookups: Vec<_> = places.iter().map(|staged| store.place(staged)).collect();
    let sources: Arc<[CopySource]> = stream::iter(lookups)
        .buffered(AT_ONCE)
        .try_filter(|(_, head)| std::future::ready(head.size > 0))
        .try_collect::<Vec<_>>()
        .await?
        .into();
    let most = store.parts.copy_threshold.min(MOST_COPY);
    let published = match &*sources {
        [_large] if total > most => {
            BlobAssembly::of(store, &sources, &key)
                .attempt(attempt)
                .await
        }
        [source] => match copy(store, source, &key).await {
            Err(failure) if failure.is_refused() => assemble(store, &sources, &key, attempt).await,
            copied => copied,
        },
        _ => assemble(store, &sources, &key, attempt).await,
    };
    published.map_err(S3Failure::joining)?;
    Ok(outcome)
}

/// Equal entity tags save reading the target. Different ones prove nothing: they also depend on parts and encryption.
fn compared(store: &Bucket, places: &[StagedUpload], target: &S3Head) -> PublishOutcome {
    let staged = match places {
        [only] => store
            .places()
            .get(&only.place)
            .and_then(|head| head.etag.clone()),
        _ => None,
    };
    if staged.is_some() && staged == target.etag {
        PublishOutcome::Identical
    } else {
        PublishOutcome::Existed
    }
}

async fn copy(store: &Bucket, (from, head): &CopySource, key: &str) -> Result<(), S3Failure> {
    let copy = store.clients.moving(head.size).copy_object();
    let copy = copy.bucket(&store.name).key(key);
    let copy = copy.copy_source(keys::source(&store.name, from));
    let copy = copy.set_copy_source_if_match(head.etag.clone());
    let copy = copy.content_type(CONTENT_TYPE);
    let copied = with_attributes!(copy, store.attributes).send().await;
    copied
        .map(drop)
        .map_err(|error| S3Failure::of("CopyObject", from, &error))
}

/// Publishes where a single copy does not work.
async fn assemble(
    store: &Arc<Bucket>,
    sources: &Arc<[CopySource]>,
    key: &str,
    attempt: PublishAttempt,
) -> Result<(), S3Failure> {
    let total: u64 = sources.iter().map(|(_, head)| head.size).sum();
    if total <= store.parts.chunk {
        return gather(store, sources, key).await;
    }
    BlobAssembly::of(store, sources, key).attempt(attempt).await
}

/// Small blobs, and empty ones: this process reads the places, and writes one object.
async fn gather(store: &Bucket, sources: &[CopySource], key: &str) -> Result<(), S3Failure> {
    let lengths: Vec<u64> = sources.iter().map(|(_, head)| head.size).collect();
    let total = lengths.iter().sum();
    let _room = store.room(total).await?;
    let all = match plan(&lengths, total).pop() {
        Some(part) => joined(store, sources, part).await?,
        None => Bytes::new(),
    };
    let client = store.clients.carrying(all.len());
    store.put(client, key, all).await.map(drop)
}

/// Reads the bytes of a part from its places.
pub(crate) async fn joined(
    store: &Bucket,
    sources: &[CopySource],
    part: PlannedPart,
) -> Result<Bytes, S3Failure> {
    let mut all = BytesMut::new();
    for span in part {
        let (key, head) = &sources[span.source];
        let read = read::part(store, key, head, span.range).await?;
        all.extend_from_slice(&read);
    }
    Ok(all.freeze())
}
