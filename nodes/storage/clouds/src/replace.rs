//! Conditional writes of small objects: a write does not replace a newer version.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage_driver::{
    Existing, FencedPut, FencingToken, FileVersion, StoreError, StorePath,
};

use crate::failure::Failure;
use crate::fence::{FencedPutError, put_one};
use crate::remove;
use crate::service::{NewContent, PutCondition};
use crate::store::{AT_ONCE, Store};

/// Attempts with a new condition, while other requests write or remove the object.
const ATTEMPTS: usize = 8;

/// Pause before writing an object that another request is writing.
const PAUSE: Duration = Duration::from_millis(100);

impl PutCondition {
    fn of(seen: &FileVersion) -> Self {
        match seen.version::<String>() {
            None => Self::IsAbsent,
            Some(version) => Self::HasVersion(version.clone()),
        }
    }
}

/// The present version of each object.
pub(crate) async fn versions(
    store: &Store,
    paths: &[StorePath],
) -> Result<Vec<FileVersion>, StoreError> {
    let look = |path: &StorePath| {
        let key = store.keys.file(path);
        async move { look(store, &key).await.map_err(Failure::other) }
    };
    let looks: Vec<_> = paths.iter().map(look).collect();
    stream::iter(looks).buffered(AT_ONCE).try_collect().await
}

async fn look(store: &Store, key: &str) -> Result<FileVersion, Failure> {
    let at = store.time().await?;
    match store.service.head(key).await {
        Ok(head) => Ok(FileVersion::file(head.version, at)),
        Err(failure) if failure.is_absent() => Ok(FileVersion::nothing(at)),
        Err(failure) => Err(failure),
    }
}

/// Removes an object if it is the version that was seen.
pub(crate) async fn remove_seen(
    store: &Store,
    key: &str,
    seen: &FileVersion,
) -> Result<bool, Failure> {
    match PutCondition::of(seen) {
        PutCondition::HasVersion(version) => remove::object(store, key, Some(&version)).await,
        PutCondition::IsAbsent | PutCondition::None => Ok(false),
    }
}

/// Writes small objects while the lease is held.
pub(crate) async fn put_fenced(
    store: &Store,
    token: FencingToken<'_>,
    writes: Vec<FencedPut>,
) -> Result<(), StoreError> {
    let writes: Vec<_> = writes
        .into_iter()
        .map(
            |FencedPut {
                 put: write,
                 existing,
             }| async move {
                let key = store.keys.file(&write.path);
                let condition = match &existing {
                    Existing::Keep => PutCondition::IsAbsent,
                    // Writing costs one request, and so would looking.
                    Existing::Replace | Existing::KeepEqual => PutCondition::None,
                    Existing::KeepNewer(seen) => PutCondition::of(seen),
                };
                put(store, token, &key, write.content, condition).await
            },
        )
        .collect();
    let mut written = stream::iter(writes).buffer_unordered(AT_ONCE);
    let mut first = Ok(());
    // All of them, so that no request is on its way when this returns.
    while let Some(one) = written.next().await {
        first = first.and(one);
    }
    first
}

async fn put(
    store: &Store,
    token: FencingToken<'_>,
    key: &str,
    bytes: Bytes,
    condition: PutCondition,
) -> Result<(), StoreError> {
    let content = NewContent::Bytes(bytes.clone());
    match put_if(store, token, key, &content, condition.clone()).await {
        Err(FencedPutError::ByStore(failure)) if failure.is_of_other_kind() => {}
        written => return written.map_err(FencedPutError::writing),
    }
    // Deleting the object first would lose a tag if this process ended then.
    let place = format!("link.{}", uuid::Uuid::new_v4().simple());
    let place = store.keys.place(&place).ok_or(StoreError::Damaged)?;
    let staged = store.service.put_of_other_kind(&place, bytes).await;
    let staged = staged.map_err(Failure::writing)?;
    let content = NewContent::Copy(staged);
    let mut written = put_if(store, token, key, &content, condition).await;
    if written.is_ok() {
        written = store.service.is_copied(key).await.map_err(Into::into);
    }
    if let Err(failure) = store.service.delete(&place, None).await {
        tracing::debug!(?failure, "could not remove a temporary object");
    }
    written.map_err(FencedPutError::writing)
}

async fn put_if(
    store: &Store,
    token: FencingToken<'_>,
    key: &str,
    content: &NewContent,
    mut condition: PutCondition,
) -> Result<(), FencedPutError> {
    for _attempt in 0..ATTEMPTS {
        let failure = match put_one(store, token, key, content, &condition).await {
            Err(FencedPutError::ByStore(failure))
                if condition != PutCondition::None && !failure.is_of_other_kind() =>
            {
                failure
            }
            written => return written,
        };
        // The object changed, or another request is writing it.
        let is_conflict = failure.is_conflict();
        if !(is_conflict || failure.is_changed() || failure.is_absent()) {
            return Err(failure.into());
        }
        let now = PutCondition::of(&look(store, key).await?);
        condition = match now {
            // A removal is no newer version.
            PutCondition::IsAbsent if condition != now => now,
            now if condition != now => {
                tracing::debug!(key, "another writer replaced the object first");
                return Ok(());
            }
            unchanged => {
                if is_conflict {
                    tokio::time::sleep(PAUSE).await;
                }
                unchanged
            }
        };
    }
    let message = "other requests keep writing this object";
    Err(Failure::odd(&format!("put {key}"), message).into())
}
