//! Staged places whose multipart upload was incomplete when the client got its answer.
//!
//! Their parts are durable. So a client does not wait for a store that assembles them slowly: this process continues, and if
//! it ends before, the next request that needs the place completes the upload.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::failure::S3Failure;
use crate::multipart::{Multipart, UploadHandle, completed};
use crate::store::{Bucket, S3Head};
use crate::unfinished;

/// How long a client waits for a completion. Load balancers wait for an answer for ten seconds or more.
pub(crate) const PATIENCE: Duration = Duration::from_secs(4);

/// Completes the place if necessary, and returns its facts.
pub(crate) async fn head(store: &Arc<Bucket>, key: &str) -> Result<S3Head, S3Failure> {
    store.object_locks.wait(key).await;
    let absent = match store.head(key).await {
        Err(failure) if failure.is_absent() => failure,
        head => return head,
    };
    let (turn, _) = store.object_locks.lock(key).await;
    let is_completed = complete(store, key).await;
    drop(turn);
    match is_completed {
        Ok(true) => store.head(key).await,
        Ok(false) => Err(absent),
        Err(failure) => {
            let error = failure.other();
            tracing::warn!(%error, key, "could not complete an interrupted upload");
            Err(absent)
        }
    }
}

/// Completes an interrupted upload; false if there is none.
async fn complete(store: &Arc<Bucket>, key: &str) -> Result<bool, S3Failure> {
    let Some(id) = unfinished::uploads_to(store, key).await?.into_iter().next() else {
        // Another process may have completed it just now.
        return Ok(store.head(key).await.is_ok());
    };
    let parts = match unfinished::parts(store, key, &id).await {
        Err(failure) if failure.is_ended_upload() => return Ok(store.head(key).await.is_ok()),
        parts => parts?,
    };
    let size = parts.iter().map(|part| part.size).sum();
    let parts = parts.into_iter();
    let parts = parts
        .map(|part| completed(part.number, part.etag))
        .collect();
    let upload = UploadHandle {
        store: Arc::clone(store),
        key: key.to_owned(),
        id,
    };
    let mut multipart = Multipart::of(upload, parts, 1);
    multipart.stays();
    multipart.complete(size).await.map(|_etag| true)
}

/// Incomplete places that began before this time.
pub(crate) async fn places(store: &Bucket, before: SystemTime) -> Result<Vec<String>, S3Failure> {
    let prefix = store.keys.places();
    let uploads = unfinished::older(store, &prefix, before).await?;
    let named = uploads.into_iter().filter_map(|upload| {
        let place = upload.key()?.strip_prefix(&prefix)?.to_owned();
        store.keys.place(&place)?;
        Some((place, upload.upload_id?))
    });
    let mut left = store.left();
    *left = named.collect();
    Ok(left.keys().cloned().collect())
}

/// Aborts the uploads of incomplete places among these.
pub(crate) async fn abort(store: &Arc<Bucket>, places: &[String]) -> Result<(), S3Failure> {
    for place in places {
        let id = store.left().remove(place);
        if let (Some(id), Some(key)) = (id, store.keys.place(place)) {
            let store = Arc::clone(store);
            UploadHandle { store, key, id }.abort().await?;
        }
    }
    Ok(())
}
