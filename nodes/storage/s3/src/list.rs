//! Listing a bucket's keys as directories, in the order of names.

use std::collections::BTreeSet;
use std::time::SystemTime;

use aws_sdk_s3::operation::list_objects_v2::ListObjectsV2Output;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use roadstead_objects::ListedNames;
use roadstead_storage_driver::{DirectoryEntry, StoreError, StorePath};

use crate::completion;
use crate::failure::S3Failure;
use crate::store::{AT_ONCE, Bucket};

/// The most keys in one answer.
pub(crate) const PAGE: i32 = 1000;
/// Additional keys per request: for the directory itself, the previous name, and directories out of order.
const MARGIN: usize = 8;

/// A listing; each request returns a page of it.
#[derive(Debug, Default)]
pub(crate) struct S3Listing {
    pub(crate) prefix: String,
    /// Lists keys after this one.
    pub(crate) after: Option<String>,
    /// Returns one entry for all keys with a common directory.
    pub(crate) folded: bool,
    /// Keys of a page.
    pub(crate) page: i32,
}

impl S3Listing {
    pub(crate) async fn page(
        &self,
        store: &Bucket,
        token: Option<String>,
    ) -> Result<ListObjectsV2Output, S3Failure> {
        let list = store.clients.quick.list_objects_v2();
        let list = list.bucket(&store.name).prefix(&self.prefix);
        let list = list.set_start_after(self.after.clone().filter(|_| token.is_none()));
        let list = list.set_delimiter(self.folded.then(|| "/".to_owned()));
        let list = list.max_keys(self.page).set_continuation_token(token);
        let listed = list.send().await;
        listed.map_err(|error| S3Failure::of("ListObjectsV2", &self.prefix, &error))
    }
}

/// Whether a directory has any object.
pub(crate) async fn is_directory(store: &Bucket, prefix: &str) -> Result<bool, S3Failure> {
    let listing = S3Listing {
        prefix: prefix.to_owned(),
        page: 1,
        ..S3Listing::default()
    };
    let page = listing.page(store, None).await?;
    Ok(!page.contents().is_empty())
}

/// Names of a directory, as [`FileStore::list`](roadstead_storage_driver::FileStore::list) returns them.
pub(crate) async fn list(
    store: &Bucket,
    directory: &StorePath,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<DirectoryEntry>, StoreError> {
    let prefix = store.keys.directory(directory);
    let seen = names(store, &prefix, after, limit);
    let seen = seen.await.map_err(S3Failure::other)?;
    if seen.is_empty()
        && !is_directory(store, &prefix)
            .await
            .map_err(S3Failure::other)?
    {
        return Err(StoreError::NotFound(directory.clone()));
    }
    Ok(seen.entries(limit))
}

async fn names<'a>(
    store: &Bucket,
    prefix: &'a str,
    after: Option<&'a str>,
    limit: usize,
) -> Result<ListedNames<'a>, S3Failure> {
    let mut names = ListedNames::new(prefix, after);
    if limit == 0 {
        return Ok(names);
    }
    let page = i32::try_from(limit.saturating_add(MARGIN)).unwrap_or(PAGE);
    let listing = S3Listing {
        prefix: prefix.to_owned(),
        after: after.map(|after| format!("{prefix}{after}")),
        folded: true,
        page: page.min(PAGE),
    };
    let mut token = None;
    loop {
        let page = listing.page(store, token).await?;
        let files = page.contents().iter().filter_map(|object| object.key());
        let directories = page.common_prefixes().iter();
        names.add(
            files,
            directories.filter_map(|directory| directory.prefix()),
        );
        token = page.next_continuation_token;
        if token.is_none() {
            return Ok(names);
        }
        if names.len() >= limit {
            break;
        }
    }
    let missed: Vec<String> = names.missed();
    let missed: Vec<String> = stream::iter(missed)
        .map(|name| async move {
            let there = is_directory(store, &format!("{prefix}{name}/")).await?;
            Ok(there.then_some(name))
        })
        .buffer_unordered(AT_ONCE)
        .try_filter_map(|name| std::future::ready(Ok(name)))
        .try_collect()
        .await?;
    names.add_directories(missed);
    Ok(names)
}

/// Staged places older than `before`, incomplete ones included.
pub(crate) async fn staged(
    store: &Bucket,
    before: SystemTime,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, S3Failure> {
    let incomplete = completion::places(store, before).await?.into_iter();
    let incomplete = incomplete.filter(|place| after.is_none_or(|after| place.as_str() > after));
    let mut all: BTreeSet<String> = incomplete.collect();
    all.extend(complete(store, before, after, limit).await?);
    Ok(all.into_iter().take(limit).collect())
}

async fn complete(
    store: &Bucket,
    before: SystemTime,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, S3Failure> {
    let prefix = store.keys.places();
    let listing = S3Listing {
        after: after.map(|after| format!("{prefix}{after}")),
        page: PAGE,
        prefix,
        ..S3Listing::default()
    };
    let (mut old, mut token) = (Vec::new(), None);
    while old.len() < limit {
        let page = listing.page(store, token).await?;
        for object in page.contents() {
            let modified = object.last_modified().copied();
            let modified = modified.and_then(|time| SystemTime::try_from(time).ok());
            let place = object
                .key()
                .and_then(|key| key.strip_prefix(&listing.prefix));
            if let Some(place) = place
                && modified.is_some_and(|modified| modified < before)
                && store.keys.place(place).is_some()
            {
                old.push(place.to_owned());
            }
        }
        token = page.next_continuation_token;
        if token.is_none() {
            break;
        }
    }
    old.truncate(limit);
    Ok(old)
}
