//! Removing objects and directories.
//!
//! In a store without conditional deletion, a removal of one version also removes a version that was written in between.

use roadstead_storage_driver::{FileVersion, IsHeld, StoreError, StorePath};

use crate::failure::optional;
use crate::list::ListPages;
use crate::{Failure, ObjectService, PutCondition, read, replace};

/// Removes a file, or the content of a directory.
pub(crate) async fn remove(
    service: &dyn ObjectService,
    path: &StorePath,
) -> Result<(), StoreError> {
    let keys = &service.bucket().keys;
    let key = keys.file(path);
    let removals = futures::future::join(file(service, &key), below(service, keys.directory(path)));
    match removals.await {
        (Err(failure), _) | (_, Err(failure)) => Err(failure.writing()),
        (Ok(false), Ok(0)) => Err(StoreError::NotFound(path.clone())),
        _ => Ok(()),
    }
}

/// Removes an object, and returns whether there was one.
async fn file(service: &dyn ObjectService, key: &str) -> Result<bool, Failure> {
    let needs_check = !service.bucket().profile.reports_missing_deletes;
    if needs_check && optional(service.head(key).await)?.is_none() {
        return Ok(false);
    }
    object(service, key, None).await
}

/// Removes all keys with that prefix, a page at a time, and returns their number.
async fn below(service: &dyn ObjectService, prefix: String) -> Result<usize, Failure> {
    let (mut pages, mut removed) = (ListPages::below(service, prefix), 0);
    while let Some(page) = pages.next_page().await? {
        let keys: Vec<String> = page.objects.into_iter().map(|object| object.key).collect();
        removed += keys.len();
        service.delete_all(&keys).await?;
    }
    Ok(removed)
}

/// Removes an object, or only this version of it, and returns whether it did.
pub(crate) async fn object(
    service: &dyn ObjectService,
    key: &str,
    version: Option<&str>,
) -> Result<bool, Failure> {
    was_there(match version {
        Some(version) => service.delete_version(key, version, &|| true).await,
        None => service.delete(key, None).await,
    })
}

fn was_there(deleted: Result<(), Failure>) -> Result<bool, Failure> {
    match deleted {
        Ok(()) => Ok(true),
        Err(failure) if failure.is_gone() => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Removes an object if it has this content, and returns whether it did.
pub(crate) async fn if_content(
    service: &dyn ObjectService,
    key: &str,
    content: &[u8],
    is_held: IsHeld<'_>,
) -> Result<bool, Failure> {
    let Some(version) = read::version_with(service, key, content).await? else {
        return Ok(false);
    };
    was_there(service.delete_version(key, &version, is_held).await)
}

/// Removes an object if it is the version that was seen, and returns whether it did.
pub(crate) async fn if_version(
    service: &dyn ObjectService,
    key: &str,
    seen: &FileVersion,
    is_held: IsHeld<'_>,
) -> Result<bool, Failure> {
    let seen = PutCondition::of(seen);
    let PutCondition::HasVersion(version) = &seen else {
        return Ok(false);
    };
    let needs_check = !service.bucket().profile.has_strict_conditions;
    if needs_check && PutCondition::of(&replace::version(service, key).await?) != seen {
        return Ok(false);
    }
    was_there(service.delete_version(key, version, is_held).await)
}
