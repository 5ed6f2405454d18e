//! Staged objects whose multipart upload was incomplete when the client got its response.
//!
//! Their parts are durable. So a client does not wait for a store that assembles them slowly: this process continues, and if
//! it ends before, the next request that needs the object completes the upload.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roadstead_objects::{Failure, LargeUpload, ObjectInfo, ObjectService as _, SentPart};

use crate::failure::{invalid, is_ended_upload};
use crate::service::S3Service;
use crate::{multipart, unfinished};

/// How long a client waits for a completion. Load balancers wait for a response for ten seconds or more.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Completes a staged object in a task. Returns the entity tag, or `None` while the store still assembles the object.
pub(crate) async fn begin(
    store: Arc<S3Service>,
    upload: LargeUpload,
    parts: Vec<SentPart>,
    size: u64,
) -> Result<Option<String>, Failure> {
    let (lock, _) = store.bucket.locks.lock(&upload.key).await;
    let mut completing = tokio::spawn({
        let (store, upload) = (Arc::clone(&store), upload.clone());
        async move {
            let completed = multipart::complete(&store, &upload, parts, size).await;
            drop(lock);
            completed
        }
    });
    let Ok(completed) = tokio::time::timeout(TIMEOUT, &mut completing).await else {
        tracing::info!(
            key = upload.key,
            "the store is slow to complete an upload; answering the client before it is done"
        );
        return Ok(None);
    };
    let completed = completed.map_err(|lost| invalid("complete", &upload.key, lost.to_string()));
    let completed = completed.flatten();
    if completed.is_err()
        && let Err(failure) = store.abort(&upload).await
    {
        let error = failure.into_error();
        tracing::warn!(%error, "could not abort a multipart upload; the periodic purge of uploads removes it");
    }
    completed.map(Some)
}

/// Looks a staged object up, and completes it if necessary.
pub(crate) async fn head(store: &S3Service, key: &str) -> Result<ObjectInfo, Failure> {
    store.bucket.locks.wait(key).await;
    let absent = match store.head(key).await {
        Err(failure) if failure.is_absent() => failure,
        object => return object,
    };
    let (lock, _) = store.bucket.locks.lock(key).await;
    let is_completed = resume(store, key).await;
    drop(lock);
    match is_completed {
        Ok(true) => store.head(key).await,
        Ok(false) => Err(absent),
        // The parts may all be there.
        Err(failure) if failure.is_transient() => Err(failure),
        Err(failure) => {
            let error = failure.into_error();
            tracing::warn!(%error, key, "could not complete an interrupted upload");
            Err(absent)
        }
    }
}

/// Completes an interrupted upload; false if there is none.
async fn resume(store: &S3Service, key: &str) -> Result<bool, Failure> {
    let Some(upload) = unfinished::uploads_to(store, key).await?.into_iter().next() else {
        // Another process may have completed it just now.
        return Ok(store.head(key).await.is_ok());
    };
    let parts = match unfinished::parts(store, &upload).await {
        Err(failure) if is_ended_upload(&failure) => return Ok(store.head(key).await.is_ok()),
        parts => parts?,
    };
    let size = parts.iter().map(|(_, size)| size).sum();
    let parts = parts.into_iter().map(|(part, _)| part).collect();
    multipart::complete(store, &upload, parts, size).await?;
    Ok(true)
}

/// The keys of incomplete staged objects that began before this time.
pub(crate) async fn incomplete(
    store: &S3Service,
    before: SystemTime,
) -> Result<Vec<String>, Failure> {
    let uploads = unfinished::older(store, &store.bucket.keys.staging_prefix(), before).await?;
    let mut incomplete = store.incomplete.lock();
    *incomplete = uploads.into_iter().map(|it| (it.key, it.id)).collect();
    Ok(incomplete.keys().cloned().collect())
}

/// Aborts the uploads of the incomplete objects among these.
pub(crate) async fn abort(store: &S3Service, keys: &[String]) -> Result<(), Failure> {
    for key in keys {
        let incomplete = store.incomplete.lock().remove_entry(key);
        if let Some((key, id)) = incomplete {
            store.abort(&LargeUpload { key, id }).await?;
        }
    }
    Ok(())
}
