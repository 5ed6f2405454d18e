//! Conditional writes of small objects, by entity tag: a write does not replace a newer version.
//!
//! Stores without conditional writes get unconditional ones. There, only the expiry keeps late requests off.

use std::time::Duration;

use aws_sdk_s3::operation::put_object::builders::PutObjectFluentBuilder;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage_driver::{
    Existing, FencedPut, FencingToken, FileVersion, StoreError, StorePath,
};

use crate::failure::S3Failure;
use crate::fence::{S3FencedPutError, put_one};
use crate::remove;
use crate::store::{AT_ONCE, Bucket};

/// Attempts with a new condition, while other requests write or remove the object.
const ATTEMPTS: usize = 8;

/// Pause before writing an object that another request is writing.
const PAUSE: Duration = Duration::from_millis(100);

/// The directory of the objects with which [`creates_once`] tests the store: a new one each time, since a bucket may keep
/// every version.
const CREATED: &str = "/roadstead/created";

/// The condition under which the store writes an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum S3Condition {
    None,
    IsAbsent,
    HasTag(String),
}

impl S3Condition {
    fn of(seen: &FileVersion) -> Self {
        match seen.version::<Option<String>>() {
            None => Self::IsAbsent,
            Some(Some(tag)) => Self::HasTag(tag.clone()),
            // The store has no entity tags.
            Some(None) => Self::None,
        }
    }

    pub(crate) fn on(&self, put: PutObjectFluentBuilder) -> PutObjectFluentBuilder {
        match self {
            Self::None => put,
            Self::IsAbsent => put.if_none_match("*"),
            Self::HasTag(tag) => put.if_match(tag),
        }
    }
}

/// The present version of each object, by its entity tag.
pub(crate) async fn versions(
    store: &Bucket,
    paths: &[StorePath],
) -> Result<Vec<FileVersion>, StoreError> {
    let look = |path: &StorePath| {
        let key = store.keys.file(path);
        async move { look(store, &key).await.map_err(S3Failure::other) }
    };
    let looks: Vec<_> = paths.iter().map(look).collect();
    stream::iter(looks).buffered(AT_ONCE).try_collect().await
}

async fn look(store: &Bucket, key: &str) -> Result<FileVersion, S3Failure> {
    let at = store.time().await?;
    match store.head(key).await {
        Ok(head) => Ok(FileVersion::file(head.etag, at)),
        Err(failure) if failure.is_absent() => Ok(FileVersion::nothing(at)),
        Err(failure) => Err(failure),
    }
}

/// Removes an object if it is the version that was seen. A store without conditional deletion also removes a version that
/// was written in between.
pub(crate) async fn remove_seen(
    store: &Bucket,
    key: &str,
    seen: &FileVersion,
) -> Result<bool, S3Failure> {
    let now = look(store, key).await?;
    let (condition, now) = (S3Condition::of(seen), S3Condition::of(&now));
    if condition != now || now == S3Condition::IsAbsent {
        return Ok(false);
    }
    let etag = match condition {
        S3Condition::HasTag(tag) => Some(tag),
        S3Condition::None | S3Condition::IsAbsent => None,
    };
    remove::object_of(store, key, etag).await
}

/// Writes small objects while the lease is held.
pub(crate) async fn put_fenced(
    store: &Bucket,
    token: FencingToken<'_>,
    writes: Vec<FencedPut>,
) -> Result<(), StoreError> {
    let writes: Vec<_> = writes
        .into_iter()
        .map(|FencedPut { put, existing }| async move {
            let key = store.keys.file(&put.path);
            let condition = match &existing {
                Existing::Keep => return create(store, token, &key, put.content).await,
                // Writing costs one request, and so would looking.
                Existing::Replace | Existing::KeepEqual => S3Condition::None,
                Existing::KeepNewer(seen) => S3Condition::of(seen),
            };
            put_if(store, token, &key, put.content, condition).await
        })
        .collect();
    let mut written = stream::iter(writes).buffer_unordered(AT_ONCE);
    let mut first = Ok(());
    // All of them, so that no request is on its way when this returns.
    while let Some(one) = written.next().await {
        first = first.and(one);
    }
    first
}

/// Writes an object unless one exists. In a store without conditions, another request may write one after the look.
async fn create(
    store: &Bucket,
    token: FencingToken<'_>,
    key: &str,
    content: Bytes,
) -> Result<(), StoreError> {
    let mut condition = S3Condition::IsAbsent;
    for _attempt in 0..ATTEMPTS {
        let failure = match put_one(store, token, key, content.clone(), &condition).await {
            Ok(()) => return Ok(()),
            Err(S3FencedPutError::ByStore(failure)) if condition != S3Condition::None => failure,
            Err(refused) => return Err(refused.writing()),
        };
        let has_conditions = !failure.is_refused();
        if has_conditions && !matches!(failure.status(), Some(404 | 409 | 412)) {
            return Err(failure.writing());
        }
        let now = look(store, key).await.map_err(S3Failure::writing)?;
        if S3Condition::of(&now) != S3Condition::IsAbsent {
            return Ok(());
        }
        if has_conditions {
            // Another request is writing the object, or has removed it.
            tokio::time::sleep(PAUSE).await;
        } else {
            condition = S3Condition::None;
        }
    }
    Err(S3Failure::odd("PutObject", key, "other requests keep writing this object").writing())
}

/// Whether the store refuses to write an object that exists, if the request says so.
pub(crate) async fn creates_once(store: &Bucket) -> Result<bool, StoreError> {
    let path = format!("{CREATED}/{}", uuid::Uuid::new_v4());
    let path: StorePath = path.parse().map_err(|_malformed| StoreError::Damaged)?;
    let (key, is_held) = (store.keys.file(&path), &|| true);
    let token = FencingToken { epoch: 0, is_held };
    let mut is_kept = false;
    for content in ["first", "second"] {
        let put = put_one(store, token, &key, content.into(), &S3Condition::IsAbsent).await;
        is_kept = match put {
            Ok(()) => false,
            Err(S3FencedPutError::ByStore(failure))
                if matches!(failure.status(), Some(409 | 412)) =>
            {
                true
            }
            Err(S3FencedPutError::ByStore(failure)) if failure.is_refused() => false,
            Err(failure) => return Err(failure.writing()),
        };
    }
    let removed = remove::object(store, &key).await;
    removed.map_err(S3Failure::writing)?;
    Ok(is_kept)
}

async fn put_if(
    store: &Bucket,
    token: FencingToken<'_>,
    key: &str,
    content: Bytes,
    mut condition: S3Condition,
) -> Result<(), StoreError> {
    for _attempt in 0..ATTEMPTS {
        let put = put_one(store, token, key, content.clone(), &condition).await;
        let failure = match put {
            Ok(()) => return Ok(()),
            Err(S3FencedPutError::ByStore(failure)) if condition != S3Condition::None => failure,
            Err(refused) => return Err(refused.writing()),
        };
        if failure.is_refused() {
            condition = S3Condition::None;
            continue;
        }
        // The object changed, or another request is writing it. Amazon answers 404 where it was removed.
        if !matches!(failure.status(), Some(404 | 409 | 412)) {
            return Err(failure.writing());
        }
        let is_conflict = failure.status() == Some(409);
        let now = S3Condition::of(&look(store, key).await.map_err(S3Failure::writing)?);
        condition = match now {
            // A removal is no newer version.
            S3Condition::IsAbsent if condition != now => now,
            now if condition != now => {
                tracing::debug!(key, "another writer replaced the object first");
                return Ok(());
            }
            unchanged if is_conflict => {
                tokio::time::sleep(PAUSE).await;
                unchanged
            }
            // The object has the required version, and the store denies it: its conditions do not work.
            _unchanged => S3Condition::None,
        };
    }
    Err(S3Failure::odd("PutObject", key, "other requests keep writing this object").writing())
}
