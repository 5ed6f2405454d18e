//! Reads links and records as they are, for a copy of the storage.

use std::collections::HashSet;
use std::time::SystemTime;

use bytes::Bytes;
use roadstead_storage_driver::{Driver, StoreError, StorePath, TreePosition};
use roadstead_util::{REQUESTS_AT_ONCE, run_side_by_side};

use crate::walk::{LAYERS, REVISIONS, TAGS};

/// Far more than any record has.
const LARGEST_FILE: usize = 1 << 30;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SmallFile {
    pub content: Bytes,
    pub modified: Option<SystemTime>,
}

#[derive(Debug)]
pub struct ListedFile {
    pub path: StorePath,
    /// A bucket's listing tells the time, and the content of most links.
    modified: Option<SystemTime>,
    content: Option<Bytes>,
}

/// Reads in the reverse order of a push. In one pass, it could find a tag that has just moved, and miss the new image.
pub async fn read_links(
    store: &dyn Driver,
    repository: &StorePath,
) -> Result<Vec<(StorePath, SmallFile)>, StoreError> {
    let mut links = Vec::new();
    for part in [TAGS, REVISIONS, LAYERS] {
        let mut listed = list_below(store, &repository.join(part)?).await?;
        listed.retain(|file| file.path.name() == "link");
        links.extend(read_each(store, listed).await?);
    }
    Ok(links)
}

/// Leaves out the files that have vanished.
pub async fn read_each(
    store: &dyn Driver,
    listed: Vec<ListedFile>,
) -> Result<Vec<(StorePath, SmallFile)>, StoreError> {
    let reads = listed.into_iter().map(|file| file.read(store));
    let read = run_side_by_side(REQUESTS_AT_ONCE, reads).await?;
    Ok(read.into_iter().flatten().collect())
}

impl ListedFile {
    pub fn named(path: StorePath) -> Self {
        Self {
            path,
            modified: None,
            content: None,
        }
    }

    async fn read(self, store: &dyn Driver) -> Result<Option<(StorePath, SmallFile)>, StoreError> {
        let content = match self.content {
            Some(listed) => Some(listed),
            None => store.get_optional(&self.path, LARGEST_FILE).await?,
        };
        let Some(content) = content else {
            return Ok(None);
        };

        let modified = match self.modified {
            Some(listed) => Some(listed),
            None => store.modified(&self.path).await?,
        };

        // A copy, since the bytes may be part of a much larger buffer.
        let content = Bytes::copy_from_slice(&content);
        Ok(Some((self.path, SmallFile { content, modified })))
    }
}

/// All files in a directory and below it. No registry reads a file whose name is no valid path, so those are left out.
pub async fn list_below(
    store: &dyn Driver,
    directory: &StorePath,
) -> Result<Vec<ListedFile>, StoreError> {
    let mut files = Vec::new();
    let mut markers = HashSet::new();
    let mut next = store
        .list_tree_page(directory, TreePosition::FirstPage)
        .await?;
    if next.is_none() {
        return list_directories(store, directory).await;
    }

    while let Some(page) = next.take() {
        for file in page.files {
            files.extend(directory.join(&file.path).map(|path| ListedFile {
                path,
                modified: file.modified,
                content: file.content.map(|text| String::from(text).into()),
            }));
        }

        if let Some(marker) = page.next {
            if !markers.insert(marker.clone()) {
                let cause = "the store repeats a page";
                return Err(StoreError::other(format!("listing {directory}"), cause));
            }
            next = store
                .list_tree_page(directory, TreePosition::After(&marker))
                .await?;
        }
    }
    Ok(files)
}

/// The same in a store that lists one directory at a time.
async fn list_directories(
    store: &dyn Driver,
    root: &StorePath,
) -> Result<Vec<ListedFile>, StoreError> {
    let mut files = Vec::new();
    let mut level = vec![root.clone()];
    while !level.is_empty() {
        let directories = std::mem::take(&mut level);
        let listings = store.list_each(&directories, usize::MAX).await?;

        for (directory, entries) in directories.iter().zip(listings) {
            for entry in entries {
                match directory.join(&entry.name) {
                    Ok(path) if entry.is_directory => level.push(path),
                    Ok(path) => files.push(ListedFile::named(path)),
                    Err(_invalid) => {}
                }
            }
        }
    }
    Ok(files)
}
