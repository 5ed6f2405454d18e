//! Listing keys: page by page, and as directories in the order of names.

mod holding;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use roadstead_storage_driver::{DirectoryEntry, StoreError, StorePath, layout};

use crate::names::ListedNames;
use crate::{Failure, ListPage, ObjectInfo, ObjectListing, ObjectService, all_unordered};
pub(crate) use holding::{LISTING_MILLIS, holding};

/// Additional keys per request: for the directory itself, the previous name, and directories out of order.
const MARGIN: usize = 8;

/// After a page that ends with so many keys of one tag's history, the rest of that history is skipped.
const LONG_HISTORY: usize = 100;

/// Stores send empty pages while they skip deleted keys. This many in a row would be ten million of those.
const MOST_EMPTY_PAGES: u32 = 10_000;

/// Ends a listing that would never be complete.
#[derive(Debug, Default)]
pub struct ListProgress {
    pages: u64,
    empty_pages: u32,
    /// The marker of page 1, 2, 4, 8 and so on: a circle of any length returns to one of them.
    checkpoint: String,
}

impl ListProgress {
    /// Records an incomplete page with the marker of the next one. Fails if that is empty or repeated.
    pub fn advance(&mut self, prefix: &str, marker: &str, is_empty: bool) -> Result<(), Failure> {
        self.empty_pages = if is_empty { self.empty_pages + 1 } else { 0 };
        if marker.is_empty() || marker == self.checkpoint || self.empty_pages > MOST_EMPTY_PAGES {
            let message = "the store says that the listing is incomplete, and does not continue it";
            return Err(Failure::invalid(&format!("list {prefix}"), message));
        }
        self.pages += 1;
        if self.pages.is_power_of_two() {
            marker.clone_into(&mut self.checkpoint);
        }
        Ok(())
    }
}

/// The pages of a listing, with a request for each.
pub(crate) struct ListPages<'a> {
    service: &'a dyn ObjectService,
    listing: ObjectListing,
    next: Option<String>,
    progress: ListProgress,
    is_complete: bool,
    skips_histories: bool,
    /// A key behind the long history in which the last page ended.
    skip_to: Option<String>,
}

impl<'a> ListPages<'a> {
    /// All keys with this prefix.
    pub(crate) fn below(service: &'a dyn ObjectService, prefix: String) -> Self {
        Self {
            service,
            listing: ObjectListing {
                prefix,
                ..ObjectListing::default()
            },
            next: None,
            progress: ListProgress::default(),
            is_complete: false,
            skips_histories: false,
            skip_to: None,
        }
    }

    /// The keys with this prefix, in search of the same file in each directory: a tag's link needs no whole history.
    pub(crate) fn with_file(service: &'a dyn ObjectService, prefix: &str, file: &str) -> Self {
        Self {
            skips_histories: file == layout::CURRENT_LINK,
            ..Self::below(service, prefix.to_owned())
        }
    }

    /// Skips the keys up to this name below the prefix.
    fn after(mut self, name: Option<&str>) -> Self {
        self.listing.after = name.map(|name| format!("{}{name}", self.listing.prefix));
        self
    }

    /// A page may be empty without being the last.
    pub(crate) async fn next_page(&mut self) -> Result<Option<ListPage>, Failure> {
        if self.is_complete {
            return Ok(None);
        }
        let mut page = self.request().await?;
        if self.skips_histories {
            self.skip_to = end_of_long_history(&self.listing.prefix, &page.objects);
        }
        if let Some(next) = &page.next {
            let is_empty = page.objects.is_empty() && page.directories.is_empty();
            self.progress
                .advance(&self.listing.prefix, next, is_empty)?;
        }
        self.next = page.next.take();
        self.is_complete = self.next.is_none();
        Ok(Some(page))
    }

    async fn request(&mut self) -> Result<ListPage, Failure> {
        if let Some(end) = self.skip_to.take() {
            let mut later = self.listing.clone();
            later.after = Some(end.clone());
            let page = self.service.list(&later, None).await?;
            // Some stores begin at the first key all the same.
            self.skips_histories = page.objects.last().is_none_or(|it| it.key >= end);
            if self.skips_histories {
                self.listing = later;
                return Ok(page);
            }
        }
        self.service.list(&self.listing, self.next.as_deref()).await
    }
}

/// All keys with this prefix, without it.
pub(crate) async fn tree(
    service: &dyn ObjectService,
    prefix: String,
) -> Result<Vec<String>, Failure> {
    let (mut pages, mut files) = (ListPages::below(service, prefix.clone()), Vec::new());
    while let Some(page) = pages.next_page().await? {
        let keys = page
            .objects
            .iter()
            .filter_map(|it| it.key.strip_prefix(&prefix));
        files.extend(keys.map(str::to_owned));
    }
    Ok(files)
}

fn end_of_long_history(tags: &str, page: &[ObjectInfo]) -> Option<String> {
    let (tag, _) = page.last()?.key.strip_prefix(tags)?.split_once('/')?;
    let history = format!("{tags}{tag}/{}", layout::INDEXES);
    let earlier = page.iter().nth_back(LONG_HISTORY)?;
    let is_long = earlier.key.strip_prefix(&history)?.starts_with('/');
    // `0` is the character after the slash.
    is_long.then(|| history + "0")
}

/// The first key with this prefix, if one request finds it. The cheapest request whose failure tells its reason: the
/// response to a HEAD has no body.
pub async fn first_key(
    service: &dyn ObjectService,
    prefix: &str,
) -> Result<Option<String>, Failure> {
    let mut pages = ListPages::below(service, prefix.to_owned());
    pages.listing.page_size = Some(1);
    let objects = pages.next_page().await?.unwrap_or_default().objects;
    Ok(objects.into_iter().next().map(|object| object.key))
}

/// All objects in a directory and below it.
pub async fn objects_below(
    service: &dyn ObjectService,
    directory: &StorePath,
) -> Result<Vec<ObjectInfo>, Failure> {
    let mut pages = ListPages::below(service, service.bucket().keys.directory(directory));
    let mut all = Vec::new();
    while let Some(page) = pages.next_page().await? {
        all.extend(page.objects);
    }
    Ok(all)
}

/// Whether a directory has any object.
pub async fn is_directory(service: &dyn ObjectService, prefix: String) -> Result<bool, Failure> {
    let mut pages = ListPages::below(service, prefix);
    pages.listing.page_size = Some(1);
    while let Some(page) = pages.next_page().await? {
        if !page.objects.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Names of a directory, as [`FileStore::list`](roadstead_storage_driver::FileStore::list) returns them.
pub(crate) async fn list(
    service: &dyn ObjectService,
    directory: &StorePath,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<DirectoryEntry>, StoreError> {
    let prefix = service.bucket().keys.directory(directory);
    let entries = entries(service, &prefix, after, limit).await;
    let entries = entries.map_err(Failure::into_error)?;
    entries.ok_or_else(|| StoreError::NotFound(directory.clone()))
}

/// `None` if no key has the prefix.
async fn entries(
    service: &dyn ObjectService,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Option<Vec<DirectoryEntry>>, Failure> {
    let doubts = service
        .connection()
        .lists_deleted_directories
        .load(Ordering::Relaxed);
    if doubts && prefix.ends_with("/_manifests/tags/") {
        // Tags are many and small: their keys cost less than a question about each.
        let tags = holding(service, prefix, layout::CURRENT_LINK, after, limit).await?;
        let exists = !tags.is_empty() || is_directory(service, prefix.to_owned()).await?;
        let entry = |(name, is_directory)| DirectoryEntry { name, is_directory };
        return Ok(exists.then(|| tags.into_iter().map(entry).collect()));
    }
    let mut names = ListedNames::new(prefix, after);
    let mut pages = ListPages::below(service, prefix.to_owned()).after(after);
    pages.listing.delimited = true;
    pages.listing.page_size = Some(limit.saturating_add(MARGIN));
    let (mut is_absent, mut has_object) = (after.is_none(), false);
    while names.len() < limit
        && let Some(mut page) = pages.next_page().await?
    {
        if doubts {
            page.directories = with_objects(service, page.directories, str::to_owned).await?;
        }
        has_object |= !page.objects.is_empty();
        is_absent &= !has_object && page.directories.is_empty();
        let files = page.objects.iter().map(|object| object.key.as_str());
        names.add(files, page.directories.iter().map(String::as_str));
    }
    if !pages.is_complete {
        let missed = with_objects(service, names.missed(), |name| format!("{prefix}{name}/"));
        names.add_directories(missed.await?.into_iter());
    }
    let exists = has_object
        || names.len() > 0
        || (!(is_absent && pages.is_complete) && is_directory(service, prefix.to_owned()).await?);
    Ok(exists.then(|| names.entries(limit)))
}

/// Those of the directories that have an object.
async fn with_objects(
    service: &dyn ObjectService,
    directories: Vec<String>,
    key_of: impl Fn(&str) -> String,
) -> Result<Vec<String>, Failure> {
    let checks = directories.into_iter().map(|directory| {
        let exists = is_directory(service, key_of(&directory));
        async move { Ok(exists.await?.then_some(directory)) }
    });
    let checks: Vec<_> = checks.collect();
    Ok(all_unordered::<_, Failure>(checks)
        .await?
        .into_iter()
        .flatten()
        .collect())
}

/// The staging keys of objects older than `before`, incomplete ones included.
pub(crate) async fn staged(
    service: &dyn ObjectService,
    before: SystemTime,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, Failure> {
    let keys = &service.bucket().keys;
    let wanted = |key: &str| {
        let staging_key = keys.staging_key(key)?;
        let is_after = after.is_none_or(|after| staging_key > after);
        is_after.then(|| staging_key.to_owned())
    };
    let incomplete = service.incomplete(before).await?;
    let mut pages = ListPages::below(service, keys.staging_prefix()).after(after);
    let mut old = BTreeSet::new();
    while old.len() < limit
        && let Some(page) = pages.next_page().await?
    {
        for object in page.objects {
            if object.modified.is_some_and(|modified| modified < before) {
                old.extend(wanted(&object.key));
            }
        }
    }
    old.extend(incomplete.iter().filter_map(|key| wanted(key)));
    Ok(old.into_iter().take(limit).collect())
}

pub(crate) async fn staged_bytes(service: &dyn ObjectService) -> Result<u64, Failure> {
    let mut bytes = service.incomplete_bytes().await?;
    let mut pages = ListPages::below(service, service.bucket().keys.staging_prefix());
    while let Some(page) = pages.next_page().await? {
        bytes += page.objects.iter().map(|it| it.size).sum::<u64>();
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listing_without_progress_fails() {
        let fails = |period: u32, is_empty| {
            let mut progress = ListProgress::default();
            let mut markers = (0..2 * MOST_EMPTY_PAGES).map(|page| (page % period).to_string());
            markers.any(|marker| progress.advance("", &marker, is_empty).is_err())
        };
        assert!(fails(1, false) && fails(77, false) && fails(u32::MAX, true));
        assert!(!fails(u32::MAX, false));
    }
}
