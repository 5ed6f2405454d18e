//! Removing objects, directories, and leftovers of crashes.

use std::sync::Arc;
use std::time::SystemTime;

use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage_driver::{StoreError, StorePath};

use crate::checksum;
use crate::failure::S3Failure;
use crate::list::{PAGE, S3Listing};
use crate::multipart::UploadHandle;
use crate::store::{AT_ONCE, Bucket};
use crate::unfinished;

/// Removes a file, or the content of a directory.
pub(crate) async fn remove(store: &Bucket, path: &StorePath) -> Result<(), StoreError> {
    let key = store.keys.file(path);
    let file = async {
        match store.head(&key).await {
            Ok(_) => object(store, &key).await.map(|()| true),
            Err(failure) if failure.is_absent() => Ok(false),
            Err(failure) => Err(failure),
        }
    };
    let below = below(store, store.keys.directory(path));
    let (file, below) = futures::future::join(file, below).await;
    match (
        file.map_err(S3Failure::writing)?,
        below.map_err(S3Failure::writing)?,
    ) {
        (false, 0) => Err(StoreError::NotFound(path.clone())),
        _ => Ok(()),
    }
}

/// Removes all keys with that prefix, and returns their number.
async fn below(store: &Bucket, prefix: String) -> Result<usize, S3Failure> {
    let listing = S3Listing {
        prefix,
        page: PAGE,
        ..S3Listing::default()
    };
    let (mut removed, mut token) = (0, None);
    loop {
        let page = listing.page(store, token).await?;
        let keys = page.contents.unwrap_or_default().into_iter();
        let keys: Vec<String> = keys.filter_map(|object| object.key).collect();
        removed += keys.len();
        objects(store, keys).await?;
        token = page.next_continuation_token;
        if token.is_none() {
            return Ok(removed);
        }
    }
}

pub(crate) async fn object(store: &Bucket, key: &str) -> Result<(), S3Failure> {
    let delete = store.clients.quick.delete_object();
    let deleted = delete.bucket(&store.name).key(key).send().await;
    deleted
        .map(drop)
        .map_err(|error| S3Failure::of("DeleteObject", key, &error))
}

/// Removes an object if it has this content, and returns whether it did. A store without conditional deletion also removes a
/// version that was written in between.
pub(crate) async fn object_if(
    store: &Bucket,
    key: &str,
    content: &[u8],
) -> Result<bool, S3Failure> {
    let get = store.clients.quick.get_object().bucket(&store.name);
    let found = match get.key(key).send().await {
        Ok(found) => found,
        Err(error) => {
            let failure = S3Failure::of("GetObject", key, &error);
            return if failure.is_absent() {
                Ok(false)
            } else {
                Err(failure)
            };
        }
    };
    let is_as_long = found
        .content_length
        .and_then(|length| usize::try_from(length).ok());
    if is_as_long != Some(content.len()) {
        return Ok(false);
    }
    let etag = found.e_tag;
    let body = found.body.collect().await;
    let body = body.map_err(|error| S3Failure::odd("GetObject", key, error.to_string()))?;
    if body.into_bytes() != content {
        return Ok(false);
    }
    object_of(store, key, etag).await
}

/// Removes an object if it still has this entity tag, and returns whether it did.
pub(crate) async fn object_of(
    store: &Bucket,
    key: &str,
    etag: Option<String>,
) -> Result<bool, S3Failure> {
    let delete = store.clients.quick.delete_object().bucket(&store.name);
    match delete.key(key).set_if_match(etag).send().await {
        Ok(_) => Ok(true),
        Err(error) => {
            let failure = S3Failure::of("DeleteObject", key, &error);
            if failure.is_changed() || failure.is_absent() {
                return Ok(false);
            }
            if failure.is_not_implemented() {
                return object(store, key).await.map(|()| true);
            }
            Err(failure)
        }
    }
}

/// Removes objects. Missing ones are no error.
pub(crate) async fn objects(store: &Bucket, keys: Vec<String>) -> Result<(), S3Failure> {
    if let [key] = keys.as_slice() {
        return object(store, key).await;
    }
    for keys in keys.chunks(PAGE.unsigned_abs() as usize) {
        many(store, keys).await?;
    }
    Ok(())
}

async fn many(store: &Bucket, keys: &[String]) -> Result<(), S3Failure> {
    const DELETE: &str = "DeleteObjects";
    let prefix = keys.first().map_or("", String::as_str);
    let invalid =
        |error: aws_sdk_s3::error::BuildError| S3Failure::odd(DELETE, prefix, error.to_string());
    let named = keys
        .iter()
        .map(|key| ObjectIdentifier::builder().key(key).build());
    let named: Vec<ObjectIdentifier> = named.collect::<Result<_, _>>().map_err(invalid)?;
    let named = Delete::builder().set_objects(Some(named)).quiet(true);
    let named = named.build().map_err(invalid)?;
    let delete = store.clients.quick.delete_objects();
    let delete = delete.bucket(&store.name).delete(named).customize();
    let deleted = delete.mutate_request(checksum::replace).send().await;
    let deleted = match deleted.map_err(|error| S3Failure::of(DELETE, prefix, &error)) {
        Ok(deleted) => deleted,
        Err(failure) if failure.is_not_implemented() => return each(store, keys).await,
        Err(failure) => return Err(failure),
    };
    match deleted
        .errors()
        .iter()
        .find(|error| error.code() != Some("NoSuchKey"))
    {
        None => Ok(()),
        Some(error) => Err(S3Failure::coded(
            DELETE,
            error.key().unwrap_or_default(),
            error.code().unwrap_or_default(),
            error.message().unwrap_or_default(),
        )),
    }
}

/// For stores without a batch deletion.
async fn each(store: &Bucket, keys: &[String]) -> Result<(), S3Failure> {
    let removals = keys.iter().map(|key| object(store, key));
    let removals: Vec<_> = removals.collect();
    let removed = stream::iter(removals).buffer_unordered(AT_ONCE);
    removed.try_collect().await
}

/// Aborts unfinished publications that began before this time, and returns their number. Incomplete staged places stay: an
/// upload may need them, and `discard` removes them.
pub(crate) async fn sweep(store: &Arc<Bucket>, before: SystemTime) -> Result<usize, S3Failure> {
    let old = unfinished::older(store, &store.keys.blobs(), before).await?;
    let ended = stream::iter(old.into_iter().map(|upload| {
        let upload = UploadHandle {
            store: Arc::clone(store),
            key: upload.key.unwrap_or_default(),
            id: upload.upload_id.unwrap_or_default(),
        };
        async move { upload.abort().await }
    }));
    let ended = ended.buffer_unordered(AT_ONCE);
    ended
        .try_fold(0, |sum, ()| std::future::ready(Ok(sum + 1)))
        .await
}
