//! One listing of a whole tree in a bucket, for a task that would otherwise list each directory in it.
//!
//! A small repository costs nine requests by its directories, and a hundredth of one as part of a tree. The task sees the tree as it
//! was at the listing, and reads the content of files from the store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use crate::{
    DirectoryEntry, Driver, DriverCall, Interceptor, ScanContent, ScannedEntry, ScannedFile, Stat,
    StoreError, StorePath, TreeFile, TreePosition,
};

/// About 150 MB of memory. A larger tree is listed by its directories.
const MOST_FILES: usize = 500_000;

/// So is a tree with more pages than these, and one for each repository: its directories fill their own pages, side by side.
const FIRST_PAGES: usize = 20;

/// Directories that a walk lists in the time of one page.
const LISTED_AT_ONCE: usize = 16;

/// Ends a listing whose pages repeat, or stay empty.
const MOST_PAGES: usize = 1000;

/// An [`Interceptor`] that answers listings from memory. The default has no tree, and passes all calls on.
#[derive(Default, derive_more::Debug)]
#[debug("ListedTree({root:?})")]
pub struct ListedTree {
    /// With its final slash.
    root: Option<String>,
    /// Sorted by path.
    files: Vec<TreeFile>,
    /// A listed file has turned out to be gone. To a strict reader, its entry would look like damage.
    is_outdated: AtomicBool,
}

impl ListedTree {
    pub async fn read(store: &dyn Driver, root: &StorePath) -> Result<Self, StoreError> {
        Self::read_within(store, root, |repositories| FIRST_PAGES + repositories).await
    }

    /// For a task that would list only one directory of each repository, which is faster unless they are small.
    pub async fn read_if_small(store: &dyn Driver, root: &StorePath) -> Result<Self, StoreError> {
        Self::read_within(store, root, |repositories| repositories / LISTED_AT_ONCE).await
    }

    /// `most_pages` gets the number of repositories so far.
    async fn read_within(
        store: &dyn Driver,
        root: &StorePath,
        most_pages: fn(usize) -> usize,
    ) -> Result<Self, StoreError> {
        let mut files = Vec::new();
        let mut next = None::<String>;
        let mut repositories = 0;

        for pages in 1..MOST_PAGES {
            let from = next
                .as_deref()
                .map_or(TreePosition::FirstPage, TreePosition::After);
            let Some(page) = store.list_tree_page(root, from).await? else {
                break;
            };
            repositories += page
                .files
                .windows(2)
                .filter(|pair| repository_of(&pair[0]) != repository_of(&pair[1]))
                .count();
            files.extend(page.files);

            let Some(marker) = page.next else {
                return Ok(Self::of(root, files));
            };
            let is_stuck = marker.is_empty() || next.as_ref() == Some(&marker);
            if is_stuck || files.len() > MOST_FILES || pages > most_pages(repositories) {
                break;
            }
            next = Some(marker);
        }
        Ok(Self::default())
    }

    fn of(root: &StorePath, mut files: Vec<TreeFile>) -> Self {
        files.sort_unstable_by(|one, other| one.path.cmp(&other.path));
        Self {
            root: Some(format!("{root}/")),
            files,
            is_outdated: AtomicBool::new(false),
        }
    }

    /// False for a store with directories, and for a tree that is too large.
    pub fn is_listed(&self) -> bool {
        self.root.is_some()
    }

    /// `None` if the store has to answer for this path.
    fn below_root<'a>(&self, path: &'a str) -> Option<&'a str> {
        let root = self
            .root
            .as_deref()
            .filter(|_| !self.is_outdated.load(Ordering::Relaxed))?;
        path.strip_prefix(root)
    }

    pub(crate) fn stat(&self, path: &StorePath) -> Option<Stat> {
        let path = self.below_root(path.as_str())?;
        let found = self
            .files
            .binary_search_by_key(&path, |file| &file.path)
            .ok()?;
        let TreeFile { size, modified, .. } = self.files[found];
        Some(Stat {
            size,
            is_directory: false,
            modified,
        })
    }

    pub(crate) fn directory(&self, path: &StorePath) -> Option<ListedDirectory<'_>> {
        let path = format!("{path}/");
        let prefix = self.below_root(&path)?;
        let rest = &self.files[self.files.partition_point(|file| *file.path < *prefix)..];
        Some(ListedDirectory {
            files: &rest[..rest.partition_point(|file| file.path.starts_with(prefix))],
            prefix_length: prefix.len(),
        })
    }
}

fn repository_of(file: &TreeFile) -> Option<&str> {
    file.path.split_once("/_").map(|(name, _)| name)
}

impl Interceptor for ListedTree {
    fn listed(&self) -> Option<&ListedTree> {
        self.is_listed().then_some(self)
    }

    fn ended(&self, _call: &DriverCall<'_>, result: Result<(), &StoreError>) {
        if let Err(StoreError::NotFound(path)) = result
            && self.stat(path).is_some()
        {
            self.is_outdated.store(true, Ordering::Relaxed);
        }
    }
}

/// The files in a directory and below it.
pub(crate) struct ListedDirectory<'a> {
    files: &'a [TreeFile],
    prefix_length: usize,
}

impl ListedDirectory<'_> {
    /// The name in this directory that leads to a file, and the rest of its path.
    fn split<'f>(&self, file: &'f TreeFile) -> (&'f str, Option<&'f str>) {
        let path = file.path.get(self.prefix_length..).unwrap_or_default();
        path.split_once('/')
            .map_or((path, None), |(name, rest)| (name, Some(rest)))
    }

    /// Each name, and whether it is a directory.
    fn names(&self) -> BTreeMap<&str, bool> {
        let mut names = BTreeMap::new();
        for (name, rest) in self.files.iter().map(|file| self.split(file)) {
            *names.entry(name).or_default() |= rest.is_some();
        }
        names.remove("");
        names
    }

    /// `None` if the directory does not exist.
    pub(crate) fn entries(&self, after: Option<&str>, limit: usize) -> Option<Vec<DirectoryEntry>> {
        let later = self
            .names()
            .into_iter()
            .filter(|(name, _)| Some(*name) > after);
        let entries = later.map(|(name, is_directory)| DirectoryEntry {
            name: name.to_owned(),
            is_directory,
        });
        (!self.files.is_empty()).then(|| entries.take(limit).collect())
    }

    /// `None` if the listing has not told all content that the caller wants.
    pub(crate) fn scan(&self, wanted: &str, read: ScanContent) -> Option<Vec<ScannedEntry>> {
        let mut found = BTreeMap::new();
        for file in self.files {
            let (name, rest) = self.split(file);
            if rest != Some(wanted) {
                continue;
            }

            let content = match read.limit() {
                Some(limit) if file.size <= limit as u64 => {
                    Some(Bytes::copy_from_slice(file.content.as_ref()?.as_bytes()))
                }
                _ => None,
            };
            found.insert(
                name,
                ScannedFile {
                    size: file.size,
                    modified: file.modified,
                    content,
                },
            );
        }

        let entries = self
            .names()
            .into_iter()
            .map(|(name, is_directory)| ScannedEntry {
                name: name.to_owned(),
                is_directory,
                file: found.remove(name),
            });
        Some(entries.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Intercepted, MemoryDriver};

    const FILES: [&str; 6] = [
        "a-b/link",
        "a/link",
        "a/b/link",
        "a.c/other",
        "a0",
        "ab/link",
    ];

    fn path(text: &str) -> StorePath {
        text.parse().unwrap()
    }

    async fn listed(store: &dyn Driver) -> ListedTree {
        for file in FILES {
            store
                .put_one(&path(&format!("/r/{file}")), "x".into())
                .await
                .unwrap();
        }
        let files = FILES.map(|file| TreeFile {
            path: file.into(),
            size: 1,
            modified: None,
            content: None,
        });
        ListedTree::of(&path("/r"), files.into())
    }

    #[tokio::test]
    async fn a_tree_lists_like_its_store() {
        let store: &dyn Driver = &MemoryDriver::new();
        let tree = listed(store).await;
        assert!(tree.directory(&path("/r2")).is_none());

        for directory in ["/r", "/r/a", "/r/a/b", "/r/b"].map(path) {
            for after in [None, Some("a"), Some("a-b")] {
                let entries = tree.directory(&directory).unwrap().entries(after, 3);
                assert_eq!(
                    entries,
                    store.list(&directory, after, 3).await.ok(),
                    "{directory} after {after:?}"
                );
            }
        }
    }

    #[tokio::test]
    async fn the_store_answers_for_unknown_content_and_after_a_file_has_vanished() {
        let store: &dyn Driver = &MemoryDriver::new();
        let tree: &dyn Driver = &Intercepted::around(store, listed(store).await);
        let scanned = tree
            .scan(&path("/r"), "link", ScanContent::All(9))
            .await
            .unwrap();
        assert_eq!(
            scanned
                .into_iter()
                .filter_map(|entry| entry.file?.content)
                .count(),
            3
        );

        store.remove(&path("/r/a/link")).await.unwrap();
        assert_eq!(tree.list_or_empty(&path("/r/a")).await.unwrap().len(), 2);
        tree.get(&path("/r/a/link"), 9).await.unwrap_err();
        assert_eq!(tree.list_or_empty(&path("/r/a")).await.unwrap().len(), 1);
    }
}
