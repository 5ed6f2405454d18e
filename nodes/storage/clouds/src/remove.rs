//! Removing objects and directories.
//!
//! Both stores delete on condition, so a late removal hits only the version that it was meant for.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_storage_driver::{RemovalOutcome, StillAllowed, StoreError, StorePath};

use crate::failure::Failure;
use crate::list;
use crate::service::Source;
use crate::store::{AT_ONCE, Store};

/// Removes a file, or the content of a directory.
pub(crate) async fn remove(store: &Store, path: &StorePath) -> Result<(), StoreError> {
    let key = store.keys.file(path);
    let file = object(store, &key, None);
    let below = async {
        let below = list::below(store, store.keys.directory(path)).await?;
        let keys = below.into_iter().map(|source| source.key);
        objects(store, keys.collect()).await
    };
    let (file, below) = futures::future::join(file, below).await;
    match (
        file.map_err(Failure::writing)?,
        below.map_err(Failure::writing)?,
    ) {
        (false, 0) => Err(StoreError::NotFound(path.clone())),
        _ => Ok(()),
    }
}

/// Removes an object, or only this version of it, and returns whether it did.
pub(crate) async fn object(
    store: &Store,
    key: &str,
    version: Option<&str>,
) -> Result<bool, Failure> {
    match store.service.delete(key, version).await {
        Ok(()) => Ok(true),
        Err(failure) if failure.is_absent() || failure.is_changed() => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Removes an object if it has this content, and returns whether it did.
pub(crate) async fn object_if(store: &Store, key: &str, content: &[u8]) -> Result<bool, Failure> {
    let head = match store.service.head(key).await {
        Ok(head) => head,
        Err(failure) if failure.is_absent() => return Ok(false),
        Err(failure) => return Err(failure),
    };
    if head.size != content.len() as u64 {
        return Ok(false);
    }
    let version = head.version.clone();
    if head.size > 0 {
        let source = Source {
            key: key.to_owned(),
            head,
        };
        let range = 0..source.head.size;
        match crate::read::part(&*store.service, &source, range).await {
            Ok(found) if found == content => {}
            Ok(_) => return Ok(false),
            Err(failure) if failure.is_absent() || failure.is_changed() => return Ok(false),
            Err(failure) => return Err(failure),
        }
    }
    object(store, key, Some(&version)).await
}

/// Removes objects, and returns their number. Missing ones are no error.
pub(crate) async fn objects(store: &Store, keys: Vec<String>) -> Result<usize, Failure> {
    let count = keys.len();
    stream::iter(keys)
        .map(|key| async move { object(store, &key, None).await })
        .buffer_unordered(AT_ONCE)
        .try_for_each(|_was_there| std::future::ready(Ok(())))
        .await?;
    Ok(count)
}

/// Removes the content that directories had before `still` allowed it.
pub(crate) async fn fenced(
    store: &Store,
    directories: &[StorePath],
    still: StillAllowed<'_>,
) -> Result<Vec<RemovalOutcome>, StoreError> {
    let listings: Vec<_> = directories
        .iter()
        .map(|directory| list::below(store, store.keys.directory(directory)))
        .collect();
    let listed: Vec<Vec<Source>> = stream::iter(listings)
        .buffered(AT_ONCE)
        .try_collect()
        .await
        .map_err(Failure::other)?;
    if !still().await {
        return Err(StoreError::Fenced);
    }
    let seen = listed.into_iter().enumerate();
    let seen = seen.flat_map(|(at, sources)| sources.into_iter().map(move |source| (at, source)));
    let removals: Vec<_> = seen
        .map(|(at, source)| async move {
            let has_changed = !is_removed(store, &source).await?;
            Ok::<_, Failure>(has_changed.then_some(at))
        })
        .collect();
    let mut outcomes = vec![RemovalOutcome::Removed; directories.len()];
    let mut removals = stream::iter(removals).buffer_unordered(AT_ONCE);
    while let Some(removed) = removals.next().await {
        if let Some(changed) = removed.map_err(Failure::writing)? {
            outcomes[changed] = RemovalOutcome::NotEmpty;
        }
    }
    Ok(outcomes)
}

/// Removes this version of an object. False if there is another version.
async fn is_removed(store: &Store, Source { key, head }: &Source) -> Result<bool, Failure> {
    match store.service.delete(key, Some(&head.version)).await {
        // Azure answers this for an absent object, too.
        Err(failure) if failure.is_changed() => match store.service.head(key).await {
            Ok(_other) => Ok(false),
            Err(failure) if failure.is_absent() => Ok(true),
            Err(failure) => Err(failure),
        },
        Err(failure) if !failure.is_absent() => Err(failure),
        _ => Ok(true),
    }
}
