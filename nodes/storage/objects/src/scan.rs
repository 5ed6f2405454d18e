//! Finding the same file in many directories: a listing without a delimiter returns all files, a thousand at a time.
//!
//! Links are seldom read. The listing has the MD5 of each, and keys that end in `<algorithm>/<hex>/link` name the digests
//! that it may hold. Only a match proves anything: each other file is read.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use md5::{Digest as _, Md5};
use roadstead_storage_driver::{
    ScanContent, ScannedEntry, ScannedFile, StoreError, StorePath, TreeFile, TreePage, TreePosition,
};

use crate::list::ListPages;
use crate::{AT_ONCE, Failure, ObjectInfo, ObjectListing, ObjectService, read};

/// Files read at a time. In a store that lists no MD5s, a client's deletion waits for all tags.
const READ_AT_ONCE: usize = 64;

/// Enough to get past the objects that stand for the directories above a file.
const FEW_KEYS: usize = 16;

/// The same file in all directories, as [`BulkReads::scan`](roadstead_storage_driver::BulkReads::scan) returns it.
pub(crate) async fn scan(
    service: &dyn ObjectService,
    directory: &StorePath,
    file: &str,
    read: ScanContent,
) -> Result<Vec<ScannedEntry>, StoreError> {
    let mut scan = ObjectScan {
        file,
        limit: read.limit(),
        ..ObjectScan::default()
    };
    let prefix = service.bucket().keys.directory(directory);
    let listed = scan.list(service, &prefix).await;
    listed.map_err(Failure::into_error)?;
    scan.read_rest(service, directory).await
}

/// A page of all files below a directory, with the content of the links that its keys explain.
pub(crate) async fn tree_page(
    service: &dyn ObjectService,
    directory: &StorePath,
    from: TreePosition<'_>,
) -> Result<TreePage, Failure> {
    let listing = ObjectListing {
        prefix: service.bucket().keys.directory(directory),
        page_size: matches!(from, TreePosition::AnyFile).then_some(FEW_KEYS),
        ..ObjectListing::default()
    };
    let marker = match from {
        TreePosition::After(marker) => Some(marker),
        TreePosition::AnyFile | TreePosition::FirstPage => None,
    };
    let page = service.list(&listing, marker).await?;

    let digests = page
        .objects
        .iter()
        .filter_map(|object| digest_in(&object.key));
    let by_md5: HashMap<[u8; 16], String> = digests
        .map(|digest| (Md5::digest(&digest).into(), digest))
        .collect();
    let files = page.objects.iter().filter_map(|object| {
        let content = object.md5.and_then(|md5| by_md5.get(&md5));
        let content = content.filter(|content| content.len() as u64 == object.size);
        Some(TreeFile {
            path: object.key.strip_prefix(&listing.prefix)?.into(),
            size: object.size,
            modified: object.modified,
            content: content.map(|content| content.as_str().into()),
        })
    });
    Ok(TreePage {
        files: files.collect(),
        next: page.next,
    })
}

/// The digest that the key of a link names.
fn digest_in(key: &str) -> Option<String> {
    let mut parts = key.strip_suffix("/link")?.rsplit('/');
    let hex = parts.next()?;
    Some([parts.next()?, ":", hex].concat())
}

/// The result of a scan, collected from all keys below a directory.
#[derive(Default)]
struct ObjectScan<'a> {
    file: &'a str,
    limit: Option<usize>,
    leaves: Vec<ScannedEntry>,
    /// The index of each name in `leaves`. Keys with one name need not be adjacent: `a.b/` comes between `a` and `a/`.
    at: BTreeMap<String, usize>,
    /// The leaves whose content is still unknown, by its listed MD5.
    unread: HashMap<Option<[u8; 16]>, Vec<usize>>,
}

impl ObjectScan<'_> {
    async fn list(&mut self, service: &dyn ObjectService, prefix: &str) -> Result<(), Failure> {
        let mut pages = ListPages::with_file(service, prefix, self.file);
        while let Some(page) = pages.next_page().await? {
            for object in &page.objects {
                self.add(object.key.strip_prefix(prefix).unwrap_or_default(), object);
                self.try_digest_of(&object.key);
            }
        }
        let Some(repository) = prefix.strip_suffix("/_manifests/tags/") else {
            return Ok(());
        };
        // A tag without a history points to one of the manifests. They are listed while that may save requests.
        let mut pages = ListPages::below(service, format!("{repository}/_manifests/revisions/"));
        let mut cost = AT_ONCE;
        while cost < self.unread_with_md5()
            && let Some(page) = pages.next_page().await?
        {
            cost += 1;
            for object in &page.objects {
                self.try_digest_of(&object.key);
            }
        }
        Ok(())
    }

    fn unread_with_md5(&self) -> usize {
        let listed = self.unread.iter().filter(|(md5, _)| md5.is_some());
        listed.map(|(_, leaves)| leaves.len()).sum()
    }

    /// Adds an object by its key below the directory.
    fn add(&mut self, rest: &str, object: &ObjectInfo) {
        let (name, inner) = rest.split_once('/').unwrap_or((rest, ""));
        // Web consoles create an object with the directory's own key.
        if name.is_empty() {
            return;
        }
        let next = self.leaves.len();
        let at = *self.at.entry(name.to_owned()).or_insert(next);
        if at == next {
            self.leaves.push(ScannedEntry {
                name: name.to_owned(),
                is_directory: false,
                file: None,
            });
        }
        let leaf = &mut self.leaves[at];
        leaf.is_directory |= name != rest;
        if inner == self.file && leaf.file.is_none() {
            leaf.file = Some(ScannedFile {
                size: object.size,
                modified: object.modified,
                content: None,
            });
            if self.limit.is_some_and(|limit| object.size <= limit as u64) {
                self.unread.entry(object.md5).or_default().push(at);
            }
        }
    }

    /// Fills in the files that hold the digest which this key names. A link that a script wrote may end in a newline.
    fn try_digest_of(&mut self, key: &str) {
        let Some(digest) = digest_in(key) else {
            return;
        };
        for ending in ["", "\n"] {
            if self.unread.is_empty() {
                return;
            }
            let content = Bytes::from([&digest, ending].concat());
            let md5: [u8; 16] = Md5::digest(&content).into();
            for at in self.unread.remove(&Some(md5)).unwrap_or_default() {
                match &mut self.leaves[at].file {
                    Some(file) if file.size == content.len() as u64 => {
                        file.content = Some(content.clone());
                    }
                    _ => self.unread.entry(None).or_default().push(at),
                }
            }
        }
    }

    async fn read_rest(
        mut self,
        service: &dyn ObjectService,
        directory: &StorePath,
    ) -> Result<Vec<ScannedEntry>, StoreError> {
        let unread = self.unread.into_values().flatten().filter_map(|at| {
            let path = directory.join(&format!("{}/{}", self.leaves[at].name, self.file));
            Some((at, path.ok()?, self.limit?))
        });
        let unread: Vec<(usize, StorePath, usize)> = unread.collect();
        let mut reads = stream::iter(unread)
            .map(|(at, path, limit)| async move { (at, read::whole(service, &path, limit).await) })
            .buffer_unordered(READ_AT_ONCE);
        while let Some((at, content)) = reads.next().await {
            match (content, &mut self.leaves[at].file) {
                (Ok(content), Some(file)) => file.content = Some(content),
                (Err(StoreError::NotFound(_)), file) => *file = None,
                (Ok(_) | Err(StoreError::TooLarge { .. }), _) => {}
                (Err(error), _) => return Err(error),
            }
        }
        Ok(self.leaves)
    }
}
