//! Listing keys as directories.

use std::time::SystemTime;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use md5::{Digest as _, Md5};
use roadstead_objects::{ListedNames, ObjectScan};
use roadstead_storage_driver::{
    DirectoryEntry, ScanContent, ScannedEntry, ScannedFile, StoreError, StorePath,
};

use crate::failure::Failure;
use crate::read;
use crate::service::{ObjectListing, Source};
use crate::store::{AT_ONCE, Store};

/// Additional keys per request: for the directory itself, the previous name, and directories out of order.
const MARGIN: usize = 8;

/// Whether a directory has any object.
pub(crate) async fn is_directory(store: &Store, prefix: &str) -> Result<bool, Failure> {
    let listing = ObjectListing {
        prefix: prefix.to_owned(),
        page: Some(1),
        ..ObjectListing::default()
    };
    let mut next = None;
    loop {
        // A store may return an empty page that is not the last.
        let page = store.service.list(&listing, next.as_deref()).await?;
        next = page.next;
        if !page.objects.is_empty() || next.is_none() {
            return Ok(!page.objects.is_empty());
        }
    }
}

/// Names of a directory, as [`FileStore::list`](roadstead_storage_driver::FileStore::list) returns them.
pub(crate) async fn list(
    store: &Store,
    directory: &StorePath,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<DirectoryEntry>, StoreError> {
    let prefix = store.keys.directory(directory);
    let names = names(store, &prefix, after, limit).await;
    let names = names.map_err(Failure::other)?;
    let is_there =
        !names.is_empty() || is_directory(store, &prefix).await.map_err(Failure::other)?;
    if !is_there {
        return Err(StoreError::NotFound(directory.clone()));
    }
    Ok(names.entries(limit))
}

async fn names<'a>(
    store: &Store,
    prefix: &'a str,
    after: Option<&'a str>,
    limit: usize,
) -> Result<ListedNames<'a>, Failure> {
    let mut names = ListedNames::new(prefix, after);
    if limit == 0 {
        return Ok(names);
    }
    let listing = ObjectListing {
        prefix: prefix.to_owned(),
        from: after.map(|after| format!("{prefix}{after}")),
        folded: true,
        page: Some(limit.saturating_add(MARGIN)),
    };
    let mut next = None;
    loop {
        let page = store.service.list(&listing, next.as_deref()).await?;
        let files = page.objects.iter().map(|object| object.source.key.as_str());
        names.add(files, page.directories.iter().map(String::as_str));
        next = page.next;
        if next.is_none() {
            return Ok(names);
        }
        if names.len() >= limit {
            break;
        }
    }
    let looks = names.missed().into_iter().map(|name| async move {
        let there = is_directory(store, &format!("{prefix}{name}/")).await?;
        Ok::<_, Failure>(there.then_some(name))
    });
    let looks: Vec<_> = looks.collect();
    let missed: Vec<String> = stream::iter(looks)
        .buffer_unordered(AT_ONCE)
        .try_filter_map(|name| std::future::ready(Ok(name)))
        .try_collect()
        .await?;
    names.add_directories(missed);
    Ok(names)
}

/// All objects below a prefix.
pub(crate) async fn below(store: &Store, prefix: String) -> Result<Vec<Source>, Failure> {
    let listing = ObjectListing {
        prefix,
        ..ObjectListing::default()
    };
    let (mut all, mut next) = (Vec::new(), None);
    loop {
        let page = store.service.list(&listing, next.as_deref()).await?;
        all.extend(page.objects.into_iter().map(|object| object.source));
        next = page.next;
        if next.is_none() {
            return Ok(all);
        }
    }
}

/// Staged places older than `before`.
pub(crate) async fn staged(
    store: &Store,
    before: SystemTime,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, Failure> {
    let prefix = store.keys.places();
    let listing = ObjectListing {
        from: after.map(|after| format!("{prefix}{after}")),
        prefix,
        ..ObjectListing::default()
    };
    let (mut old, mut next) = (Vec::new(), None);
    while old.len() < limit {
        let page = store.service.list(&listing, next.as_deref()).await?;
        for Source { key, head } in page.objects.into_iter().map(|object| object.source) {
            if let Some(place) = key.strip_prefix(&listing.prefix)
                && after.is_none_or(|after| place > after)
                && head.modified.is_some_and(|modified| modified < before)
                && store.keys.place(place).is_some()
            {
                old.push(place.to_owned());
            }
        }
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    old.truncate(limit);
    Ok(old)
}

/// The same file in all directories, as [`BulkReads::scan`](roadstead_storage_driver::BulkReads::scan) returns it.
pub(crate) async fn scan(
    store: &Store,
    directory: &StorePath,
    file: &str,
    read: ScanContent<'_>,
) -> Result<Vec<ScannedEntry>, StoreError> {
    let listing = ObjectListing {
        prefix: store.keys.directory(directory),
        ..ObjectListing::default()
    };
    let (mut scan, mut next) = (ObjectScan::new(directory, file, read), None);
    loop {
        let page = store.service.list(&listing, next.as_deref()).await;
        let page = page.map_err(Failure::other)?;
        for object in &page.objects {
            let Source { key, head } = &object.source;
            let Some(rest) = key.strip_prefix(&listing.prefix) else {
                continue;
            };
            let found = ScannedFile {
                size: head.size,
                modified: head.modified,
                content: None,
            };
            let is_of = |guess: &[u8]| {
                let md5 = BASE64_STANDARD.encode(Md5::digest(guess));
                object.md5.as_deref() == Some(md5.as_str())
            };
            scan.add(rest, found, is_of);
        }
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    let whole = |path, limit| async move { read::whole(store, &path, limit).await };
    scan.finish(AT_ONCE, whole).await
}
