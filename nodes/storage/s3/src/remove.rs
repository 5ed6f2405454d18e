//! Removing objects, and leftovers of crashes.

use std::time::SystemTime;

use aws_sdk_s3::error::BuildError;
use aws_sdk_s3::operation::delete_objects::DeleteObjectsOutput;
use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use roadstead_objects::{Failure, ObjectService as _, all_unordered};

use crate::attempts::{Pace, send_once};
use crate::failure::{describe, invalid};
use crate::service::S3Service;
use crate::{checksum, unfinished};

const DELETE: &str = "DeleteObjects";

/// S3 allows 1,000. But some stores remove them one by one, and a busy one then misses the time limit of a request.
const IN_REQUEST: usize = 200;

/// Removes objects. Missing ones are no error.
pub(crate) async fn objects(store: &S3Service, keys: &[String]) -> Result<(), Failure> {
    if keys.len() == 1 {
        return store.delete_each(keys).await;
    }
    for keys in keys.chunks(IN_REQUEST) {
        many(store, keys).await?;
    }
    Ok(())
}

async fn many(store: &S3Service, keys: &[String]) -> Result<(), Failure> {
    let prefix = keys.first().map_or("", String::as_str);
    let malformed = |error: BuildError| invalid(DELETE, prefix, error.to_string());
    let named = keys
        .iter()
        .map(|key| ObjectIdentifier::builder().key(key).build());
    let named: Vec<ObjectIdentifier> = named.collect::<Result<_, _>>().map_err(malformed)?;
    let named = Delete::builder().set_objects(Some(named)).quiet(true);
    let named = named.build().map_err(malformed)?;
    let delete = store.clients.quick.delete_objects();
    let delete = delete.bucket(&store.name).delete(named);
    let request = || {
        let delete = delete.clone().customize();
        delete.mutate_request(checksum::replace).send()
    };
    let attempt = || async {
        let deleted = send_once(DELETE, prefix, &request).await?;
        check_each_key(deleted)
    };

    let what = describe(DELETE, prefix);
    match store.attempts(Pace::Quick).repeat(&what, attempt).await {
        Err(failure) if failure.is_not_implemented() => store.delete_each(keys).await,
        deleted => deleted,
    }
}

/// The store reports the failures of single keys within its 200, also those of throttled ones.
fn check_each_key(deleted: DeleteObjectsOutput) -> Result<(), Failure> {
    let mut errors = deleted.errors.unwrap_or_default().into_iter();
    let Some(error) = errors.find(|error| error.code() != Some("NoSuchKey")) else {
        return Ok(());
    };

    let what = describe(DELETE, error.key().unwrap_or_default());
    let code = error.code().unwrap_or_default();
    let message = error.message().unwrap_or_default();
    Err(Failure::refused(&what, 200, code, message))
}

/// Aborts unfinished publications that began before this time, and returns their number. Incomplete staged objects stay: an
/// upload may need them, and `discard` removes them.
pub(crate) async fn sweep(store: &S3Service, before: SystemTime) -> Result<usize, Failure> {
    let old = unfinished::older(store, &store.bucket.keys.blobs(), before).await?;
    let aborted = all_unordered(old.iter().map(|upload| store.abort(upload)).collect()).await?;
    Ok(aborted.len())
}
