//! Publishing staged places as a blob, by copies within the store.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage_driver::{
    PublishAttempt, PublishOutcome, StagedUpload, StoreError, StorePath,
};

use crate::failure::Failure;
use crate::remove;
use crate::service::{PutCondition, Source};
use crate::store::{AT_ONCE, Store};

/// Looks at the places before they count as lost.
const ATTEMPTS: usize = 3;

/// A place gets a new version between the look and the copy if a write of it that had timed out arrives after its
/// repetition. And another node may have published the blob and removed the places since the look at the target.
pub(crate) async fn publish(
    store: &Store,
    places: &[StagedUpload],
    target: &StorePath,
    attempt: PublishAttempt,
) -> Result<PublishOutcome, StoreError> {
    for _ in 1..ATTEMPTS {
        match publish_once(store, places, target, attempt).await {
            Err(StoreError::Damaged) => {
                for staged in places {
                    store.forget(&staged.place);
                }
            }
            published => return published,
        }
    }
    publish_once(store, places, target, attempt).await
}

async fn publish_once(
    store: &Store,
    places: &[StagedUpload],
    target: &StorePath,
    attempt: PublishAttempt,
) -> Result<PublishOutcome, StoreError> {
    let total: u64 = places.iter().map(|staged| staged.length).sum();
    let key = store.keys.file(target);
    let may_stay = attempt != PublishAttempt::Replace;
    let damaged = match store.service.head(&key).await {
        Ok(head) if may_stay && head.size == total => return Ok(PublishOutcome::Existed),
        Ok(damaged) => Some(damaged),
        Err(failure) if failure.is_absent() => None,
        Err(failure) => return Err(failure.other()),
    };
    let lookups: Vec<_> = places.iter().map(|staged| store.place(staged)).collect();
    let sources: Vec<Source> = stream::iter(lookups)
        .buffered(AT_ONCE)
        .try_filter(|source| std::future::ready(source.head.size > 0))
        .try_collect()
        .await?;
    let mut joined = join(store, &sources, &key).await;
    // Not every object can be overwritten. One of this length may have been published by another node a moment ago: it
    // goes only if the store names it as the obstacle.
    if let (Err(failure), Some(damaged)) = (&joined, &damaged)
        && (damaged.size != total || failure.is_of_other_kind() || failure.has_other_blocks())
    {
        let removed = remove::object(store, &key, Some(&damaged.version)).await;
        removed.map_err(Failure::writing)?;
        joined = join(store, &sources, &key).await;
    }
    let outcome = damaged.map_or(PublishOutcome::New, |_| PublishOutcome::Replaced);
    match joined {
        // Another node may have published the same blob, and removed the places.
        Err(failure) => match store.service.head(&key).await {
            Ok(head) if may_stay && head.size == total => Ok(outcome),
            _ => Err(failure.joining()),
        },
        Ok(()) => Ok(outcome),
    }
}

async fn join(store: &Store, sources: &[Source], key: &str) -> Result<(), Failure> {
    if sources.is_empty() {
        let put = store
            .service
            .put(key, bytes::Bytes::new(), &PutCondition::None);
        return put.await.map(drop);
    }
    store.service.join(sources, key).await
}
