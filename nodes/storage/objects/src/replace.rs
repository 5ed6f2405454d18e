//! Conditional writes of small objects: a write does not replace a newer version.
//!
//! Stores without working conditions get unconditional writes. There, only the expiry keeps late requests off.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Existing, FencedPut, FencingToken, FileVersion, StoreError};

use crate::failure::optional;
use crate::fence::{self, FencedPutError, put_one};
use crate::hung_attempts::HungAttempts;
use crate::{AT_ONCE, Failure, FailureCause, ObjectService, ObjectWrite, PutCondition};

/// Attempts with a new condition, while other requests write or remove the object.
const ATTEMPTS: usize = 8;

/// Pause before writing an object that another request is writing.
const PAUSE: Duration = Duration::from_millis(100);

impl PutCondition {
    pub(crate) fn of(seen: &FileVersion) -> Self {
        match seen.version::<String>() {
            None => Self::IsAbsent,
            Some(version) => Self::HasVersion(version.clone()),
        }
    }
}

/// The present version of an object.
pub(crate) async fn version(
    service: &dyn ObjectService,
    key: &str,
) -> Result<FileVersion, Failure> {
    let at = fence::store_time(service).await?;
    Ok(match optional(service.head(key).await)? {
        Some(object) => FileVersion::file(object.version, at),
        None => FileVersion::nothing(at),
    })
}

/// Writes an object if none exists, and returns whether it did. False also if an earlier attempt of this request
/// succeeded without a response.
pub(crate) async fn put_new(
    service: &dyn ObjectService,
    key: &str,
    content: Bytes,
) -> Result<bool, Failure> {
    let put = service.put(key, content.clone(), &PutCondition::IsAbsent);
    let Err(failure) = put.await else {
        return Ok(true);
    };
    if failure.is_changed() || failure.is_conflict() {
        return Ok(false);
    }
    if service.bucket().profile.has_strict_conditions || !failure.is_unsupported() {
        return Err(failure);
    }
    let is_absent = optional(service.head(key).await)?.is_none();
    if is_absent {
        service.put(key, content, &PutCondition::None).await?;
    }
    Ok(is_absent)
}

/// Writes small objects while the lease is held.
pub(crate) async fn put_fenced(
    service: &dyn ObjectService,
    token: FencingToken<'_>,
    writes: Vec<FencedPut>,
) -> Result<(), StoreError> {
    let writes = writes.into_iter().map(|write| put(service, token, write));
    let writes: Vec<_> = writes.collect();
    let mut written = stream::iter(writes).buffer_unordered(AT_ONCE);
    let mut first = Ok(());
    // All of them, so that no request is on its way when this returns.
    while let Some(one) = written.next().await {
        first = first.and(one);
    }
    first
}

async fn put(
    service: &dyn ObjectService,
    token: FencingToken<'_>,
    FencedPut { put, existing }: FencedPut,
) -> Result<(), StoreError> {
    let key = service.bucket().keys.file(&put.path);
    let condition = match &existing {
        Existing::Keep => PutCondition::IsAbsent,
        // A check costs a request, too, and only a new version is safe from a late removal.
        Existing::Replace | Existing::KeepEqual => PutCondition::None,
        Existing::KeepNewer(seen) => PutCondition::of(seen),
    };
    let write = ObjectWrite::new(&key, put.content, condition);
    let only_creates = matches!(existing, Existing::Keep);
    match put_if(service, token, write.clone(), only_creates).await {
        Err(FencedPutError::ByStore(failure)) if failure.cause == FailureCause::OtherKind => {
            service.put_over_other_kind(token, write, failure).await
        }
        written => written.map_err(FencedPutError::writing),
    }
}

/// Writes an object while the lease is held, unless another version exists than the condition names. With `only_creates`, a
/// store without conditions is asked for the object first; another request may still write one in between.
pub async fn put_if(
    service: &dyn ObjectService,
    token: FencingToken<'_>,
    write: ObjectWrite<'_>,
    only_creates: bool,
) -> Result<(), FencedPutError> {
    let key = write.key;
    let mut hung = HungAttempts::of_write();
    put_until_decided(service, token, write, only_creates, &mut hung).await?;

    // Also if another writer came first: once its object is deleted, the condition of a hung attempt may hold again.
    hung.wait_for_expiry(key).await;
    Ok(())
}

/// Repeats a write with new conditions, until it has succeeded or another writer has come first.
async fn put_until_decided(
    service: &dyn ObjectService,
    token: FencingToken<'_>,
    mut write: ObjectWrite<'_>,
    only_creates: bool,
    hung: &mut HungAttempts,
) -> Result<(), FencedPutError> {
    let is_strict = service.bucket().profile.has_strict_conditions;
    for _attempt in 0..ATTEMPTS {
        let failure = match put_one(service, token, &write, hung).await {
            Err(FencedPutError::ByStore(failure))
                if write.condition != PutCondition::None
                    && failure.cause != FailureCause::OtherKind
                    && !failure.is_transient() =>
            {
                failure
            }
            written => return written,
        };
        let lacks_conditions = !is_strict && failure.is_unsupported();
        if lacks_conditions && !only_creates {
            write.condition = PutCondition::None;
            continue;
        }
        // The object changed, or another request is writing it. Amazon answers 404 where it was removed.
        if !lacks_conditions && !matches!(failure.status, Some(404 | 409 | 412)) {
            return Err(failure.into());
        }
        let now = PutCondition::of(&version(service, write.key).await?);
        if now != write.condition {
            // A removal is no newer version.
            if now != PutCondition::IsAbsent {
                tracing::debug!(target: "recovery", "a write gave way to a newer version");
                tracing::debug!(key = write.key, "another writer replaced the object first");
                return Ok(());
            }
            write.condition = now;
        } else if lacks_conditions {
            write.condition = PutCondition::None;
        } else if failure.is_conflict() || only_creates {
            // Another request is writing the object, or has created and removed it.
            tokio::time::sleep(PAUSE).await;
        } else if !is_strict {
            // The object has the required version, and the store denies it: its conditions do not work.
            write.condition = PutCondition::None;
        }
    }
    let what = service.describe("put", write.key);
    Err(Failure::invalid(&what, "other requests keep writing this object").into())
}

/// Whether the store refuses to write an object that exists, if the request says so.
pub(crate) async fn creates_once(service: &dyn ObjectService) -> Result<bool, StoreError> {
    if service.bucket().profile.has_strict_conditions {
        return Ok(true);
    }
    let (key, is_held) = (service.bucket().keys.probe(&own::CREATE_PROBES), &|| true);
    let token = FencingToken { epoch: 0, is_held };
    let mut is_kept = false;
    for content in ["first", "second"] {
        let write = ObjectWrite::new(&key, content.into(), PutCondition::IsAbsent);
        is_kept = match put_one(service, token, &write, &mut HungAttempts::of_write()).await {
            Ok(()) => false,
            Err(FencedPutError::ByStore(failure))
                if failure.is_changed() || failure.is_conflict() =>
            {
                true
            }
            Err(FencedPutError::ByStore(failure)) if failure.is_unsupported() => false,
            Err(failure) => return Err(failure.writing()),
        };
    }
    service.delete(&key, None).await.map_err(Failure::writing)?;
    Ok(is_kept)
}
