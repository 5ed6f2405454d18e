//! Publishing staged objects as a blob, by copies within the store.

use std::sync::Arc;

use bytes::Bytes;
use roadstead_storage_driver::{PublishAttempt, PublishOutcome, StagedUpload, StoreError};

use crate::failure::optional;
use crate::{
    Bucket, Failure, FailureCause, ObjectInfo, ObjectService, PutCondition, all_ordered, remove,
};

/// Retries before staged objects count as lost, where each write gives an object a new version.
const RETRIES: usize = 2;

/// Publishes under `key`, one request at a time.
///
/// A staged object is written again between its lookup and the copy if a write that had timed out arrives after its retry.
/// That changes its version, unless versions are checksums: there, a changed version means other bytes.
pub(crate) async fn publish(
    service: Arc<dyn ObjectService>,
    segments: Vec<StagedUpload>,
    key: String,
    mut attempt: PublishAttempt,
) -> Result<PublishOutcome, StoreError> {
    let bucket = service.bucket();
    let (_lock, has_waited) = bucket.locks.lock(&key).await;
    if has_waited && attempt == PublishAttempt::First {
        attempt = PublishAttempt::Again;
    }
    if !bucket.profile.versions_are_checksums {
        for _ in 0..RETRIES {
            match publish_once(&service, &segments, &key, attempt).await {
                Err(StoreError::Damaged) => {}
                published => return published,
            }
            let keys = segments
                .iter()
                .filter_map(|it| bucket.keys.staged(&it.staging_key));
            bucket.forget(&keys.collect::<Vec<_>>());
        }
    }
    publish_once(&service, &segments, &key, attempt).await
}

async fn publish_once(
    service: &Arc<dyn ObjectService>,
    segments: &[StagedUpload],
    key: &str,
    attempt: PublishAttempt,
) -> Result<PublishOutcome, StoreError> {
    let total: u64 = segments.iter().map(|segment| segment.length).sum();
    let may_stay = |target: &ObjectInfo| attempt != PublishAttempt::Replace && target.size == total;
    let damaged = match optional(service.head(key).await).map_err(Failure::into_error)? {
        Some(target) if may_stay(&target) => {
            return Ok(compare(service.bucket(), segments, &target));
        }
        damaged => damaged,
    };
    let lookups = segments.iter().map(|segment| source(&**service, segment));
    let mut sources = all_ordered(lookups.collect()).await?;
    sources.retain(|source| source.size > 0);
    let mut joined = join(service, &sources, key, attempt).await;
    // Not every object can be overwritten. One of this length may have been published by another node a moment ago: it
    // is removed only if the store names it as the obstacle.
    if let (Err(failure), Some(damaged)) = (&joined, &damaged)
        && service.bucket().profile.has_strict_conditions
        && (damaged.size != total
            || [FailureCause::OtherKind, FailureCause::OtherBlocks].contains(&failure.cause))
    {
        let removed = remove::object(&**service, key, Some(&damaged.version)).await;
        removed.map_err(Failure::writing)?;
        joined = join(service, &sources, key, attempt).await;
    }
    // Another node may have published the same blob, and removed the staged objects.
    if let Err(failure) = joined
        && !service
            .head(key)
            .await
            .is_ok_and(|target| may_stay(&target))
    {
        return Err(failure.publishing());
    }
    Ok(damaged.map_or(PublishOutcome::New, |_| PublishOutcome::Replaced))
}

/// Equal checksums save reading the target. Different ones prove nothing: they also depend on parts and encryption.
fn compare(bucket: &Bucket, segments: &[StagedUpload], target: &ObjectInfo) -> PublishOutcome {
    if let [only] = segments
        && bucket.profile.versions_are_checksums
        && !target.version.is_empty()
        && let Some(key) = bucket.keys.staged(&only.staging_key)
        && let Some(staged) = bucket.finished.lock().get(&key)
        && staged.version == target.version
    {
        return PublishOutcome::Identical;
    }
    PublishOutcome::Existed
}

/// The object of a segment: remembered, or from the store.
async fn source(
    service: &dyn ObjectService,
    segment: &StagedUpload,
) -> Result<ObjectInfo, StoreError> {
    let bucket = service.bucket();
    let key = bucket.keys.staged(&segment.staging_key);
    let key = key.ok_or(StoreError::Damaged)?;
    let remembered = bucket.finished.lock().get(&key).cloned();
    let object = match remembered {
        Some(object) => Ok(object),
        None => service.head_staged(&key).await,
    };
    let object = object.map_err(Failure::publishing)?;
    if object.size != segment.length {
        return Err(StoreError::Damaged);
    }
    Ok(object)
}

async fn join(
    service: &Arc<dyn ObjectService>,
    sources: &[ObjectInfo],
    key: &str,
    attempt: PublishAttempt,
) -> Result<(), Failure> {
    if sources.is_empty() {
        let put = service.put(key, Bytes::new(), &PutCondition::None);
        return put.await.map(drop);
    }
    Arc::clone(service).join(sources, key, attempt).await
}
