//! The fences of stores that delete on a condition: a late removal hits only the version that it was meant for.

use std::time::Duration;

use bytes::Bytes;
use roadstead_objects::fence::{
    self, CLOCK_SKEW, LIFETIME, is_accepted, may_retry, send_for_proof, unfit,
};
use roadstead_objects::{
    Failure, ObjectInfo, ObjectService, ObjectWrite, PutCondition, SignedRequest, all_ordered,
    all_unordered, list,
};
use roadstead_storage_driver::{RemovalOutcome, StillAllowed, StoreError, StorePath};
use tokio::time::Instant;

/// For a signature that has to expire. The store's time is known up to a second.
const SHORT: Duration = Duration::from_secs(3);

async fn sign(
    service: &dyn ObjectService,
    key: &str,
    content: &'static str,
    lifetime: Duration,
) -> Result<SignedRequest, Failure> {
    let validity = fence::validity(service, lifetime).await?;
    let write = ObjectWrite::new(key, Bytes::from(content), PutCondition::None);
    service.sign_put(&write, validity).await
}

/// Tests whether the store refuses what comes too late: expired writes, and removals of an earlier version.
pub(crate) async fn prove(service: &dyn ObjectService, key: &str) -> Result<(), StoreError> {
    service.bucket().signing.retry_now();
    let mut versions = Vec::new();
    for content in ["in time", "newer"] {
        let in_time = || sign(service, key, content, LIFETIME);
        let sent = send_for_proof(service, key, may_retry, in_time).await;
        sent.map_err(|failure| match failure.status {
            None => unfit("cannot fence late writes", Some(failure)),
            Some(_) => unfit(
                "refuses requests that are signed in their URL",
                Some(failure),
            ),
        })?;
        // Not earlier: without working signatures, no link could be written any more.
        fence::require(service);
        versions.push(service.head(key).await.map_err(Failure::writing)?.version);
    }
    let short = sign(service, key, "too late", SHORT).await;
    let short = short.map_err(|failure| unfit("cannot fence late writes", Some(failure)))?;
    let signed_at = Instant::now();
    let older = versions.first().map(String::as_str);
    match service.delete(key, older).await {
        Err(failure) if failure.is_gone() => {}
        Ok(()) => return Err(unfit("ignores the version in a request to delete", None)),
        Err(failure) => return Err(failure.writing()),
    }
    tokio::time::sleep_until(signed_at + SHORT + Duration::from_secs(1)).await;
    let late = || std::future::ready(Ok(short.clone()));
    if is_accepted(send_for_proof(service, key, Failure::is_transient, late).await)? {
        // Another server of the store may have a clock that is behind.
        tokio::time::sleep(CLOCK_SKEW).await;
        if is_accepted(send_for_proof(service, key, Failure::is_transient, late).await)? {
            return Err(unfit("takes requests that have expired", None));
        }
    }
    service.delete(key, None).await.map_err(Failure::writing)
}

/// Removes the content that directories had before `still` allowed it.
pub(crate) async fn remove(
    service: &dyn ObjectService,
    directories: &[StorePath],
    still: StillAllowed<'_>,
) -> Result<Vec<RemovalOutcome>, StoreError> {
    let listings = directories
        .iter()
        .map(|it| list::objects_below(service, it));
    let listed = all_ordered(listings.collect()).await;
    let listed = listed.map_err(Failure::into_error)?;
    if !still().await {
        return Err(StoreError::Fenced);
    }
    let mut removals = Vec::new();
    for (index, objects) in listed.into_iter().enumerate() {
        for object in objects {
            removals.push(async move { Ok((index, remove_version(service, &object).await?)) });
        }
    }
    let mut outcomes = vec![RemovalOutcome::Removed; directories.len()];
    for (index, is_removed) in all_unordered(removals).await.map_err(Failure::writing)? {
        if !is_removed {
            outcomes[index] = RemovalOutcome::NotEmpty;
        }
    }
    Ok(outcomes)
}

/// Removes this version of an object. False if there is another version.
async fn remove_version(service: &dyn ObjectService, object: &ObjectInfo) -> Result<bool, Failure> {
    match service.delete(&object.key, Some(&object.version)).await {
        // Azure answers this for an absent object, too.
        Err(failure) if failure.is_changed() => match service.head(&object.key).await {
            Ok(_other) => Ok(false),
            Err(failure) if failure.is_absent() => Ok(true),
            Err(failure) => Err(failure),
        },
        Err(failure) if !failure.is_absent() => Err(failure),
        _ => Ok(true),
    }
}
