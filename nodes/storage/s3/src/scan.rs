//! Finding the same file in many directories.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use md5::{Digest as _, Md5};
use roadstead_objects::ObjectScan;
use roadstead_storage_driver::{ScanContent, ScannedEntry, ScannedFile, StoreError, StorePath};

use crate::failure::S3Failure;
use crate::list::{PAGE, S3Listing};
use crate::read;
use crate::store::{AT_ONCE, Bucket};

pub(crate) async fn scan(
    store: &Arc<Bucket>,
    directory: &StorePath,
    file: &str,
    read: ScanContent<'_>,
) -> Result<Vec<ScannedEntry>, StoreError> {
    let prefix = store.keys.directory(directory);
    let listing = S3Listing {
        prefix: prefix.clone(),
        page: PAGE,
        ..S3Listing::default()
    };
    let (mut scan, mut token) = (ObjectScan::new(directory, file, read), None);
    loop {
        let page = listing.page(store, token).await.map_err(S3Failure::other)?;
        for object in page.contents() {
            let Some(rest) = object.key().and_then(|key| key.strip_prefix(&prefix)) else {
                continue;
            };
            let modified = object.last_modified().copied();
            let found = ScannedFile {
                size: object
                    .size()
                    .and_then(|size| size.try_into().ok())
                    .unwrap_or(0),
                modified: modified.and_then(|time| SystemTime::try_from(time).ok()),
                content: None,
            };
            let etag = object.e_tag();
            scan.add(rest, found, |guess| {
                etag.is_some_and(|etag| is_of(etag, guess))
            });
        }
        token = page.next_continuation_token;
        if token.is_none() {
            break;
        }
    }
    let whole = |path, limit| async move { read::whole(store, &path, limit).await };
    scan.finish(AT_ONCE, whole).await
}

/// Whether the entity tag is the hash of this content. It is the MD5 of an object that was written in one request and that
/// the store did not encrypt with a key of its own. Other tags never match.
fn is_of(etag: &str, content: &[u8]) -> bool {
    let digits = Md5::digest(content)
        .into_iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(u32::from(digit), 16));
    digits.eq(etag.trim_matches('"').chars())
}

pub(crate) async fn get_each(
    store: &Arc<Bucket>,
    paths: &[StorePath],
    limit: usize,
) -> Vec<Result<Bytes, StoreError>> {
    let reads: Vec<_> = paths
        .iter()
        .map(|path| read::whole(store, path, limit))
        .collect();
    stream::iter(reads).buffered(AT_ONCE).collect().await
}
