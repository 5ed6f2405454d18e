//! Finding the same file in many directories: a listing without a delimiter returns all files, a thousand at a time.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use md5::{Digest as _, Md5};
use roadstead_storage_driver::{ScanContent, ScannedEntry, ScannedFile, StoreError, StorePath};

use crate::list::ListPages;
use crate::{AT_ONCE, Failure, ObjectInfo, ObjectService, read};

/// Files read at a time, of one directory.
const READ_AT_ONCE: usize = 1024;

/// The same file in all directories, as [`BulkReads::scan`](roadstead_storage_driver::BulkReads::scan) returns it.
pub(crate) async fn scan(
    service: &dyn ObjectService,
    directory: &StorePath,
    file: &str,
    read: ScanContent<'_>,
) -> Result<Vec<ScannedEntry>, StoreError> {
    let mut scan = ObjectScan {
        directory,
        file,
        read,
        leaves: Vec::new(),
        at: BTreeMap::new(),
        unread: Vec::new(),
    };
    let prefix = service.bucket().keys.directory(directory);
    let mut pages = ListPages::below(service, prefix.clone());
    while let Some(page) = pages.next_page().await.map_err(Failure::into_error)? {
        for object in &page.objects {
            if let Some(rest) = object.key.strip_prefix(&prefix) {
                scan.add(rest, object);
            }
        }
    }
    scan.finish(service).await
}

/// The result of a scan, collected from all keys below a directory.
struct ObjectScan<'a> {
    directory: &'a StorePath,
    file: &'a str,
    read: ScanContent<'a>,
    leaves: Vec<ScannedEntry>,
    /// The index of each name in `leaves`. Keys with one name need not be adjacent: `a.b/` comes between `a` and `a/`.
    at: BTreeMap<String, usize>,
    unread: Vec<UnreadFile>,
}

/// A file whose content is still to be read.
#[derive(Debug)]
struct UnreadFile {
    at: usize,
    path: StorePath,
    limit: usize,
}

impl ObjectScan<'_> {
    /// Adds an object by its key below the directory.
    fn add(&mut self, rest: &str, object: &ObjectInfo) {
        let (name, inner) = match rest.split_once('/') {
            None => (rest, None),
            Some((name, inner)) => (name, Some(inner)),
        };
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
        self.leaves[at].is_directory |= inner.is_some();
        if inner != Some(self.file) {
            return;
        }
        let mut found = ScannedFile {
            size: object.size,
            modified: object.modified,
            content: None,
        };
        let limit = match self.read {
            ScanContent::Nothing => None,
            ScanContent::All(limit) | ScanContent::Unless(limit, _) => Some(limit),
        };
        if let ScanContent::Unless(_, guess) = self.read
            && let Some(guess) = guess(name)
            && guess.len() as u64 == found.size
            && object
                .md5
                .is_some_and(|md5| md5[..] == Md5::digest(&guess)[..])
        {
            found.content = Some(guess);
        } else if let Some(limit) = limit.filter(|limit| found.size <= *limit as u64)
            && let Ok(path) = self.directory.join(&format!("{name}/{}", self.file))
        {
            self.unread.push(UnreadFile { at, path, limit });
        }
        self.leaves[at].file = Some(found);
    }

    /// Reads the remaining files.
    async fn finish(self, service: &dyn ObjectService) -> Result<Vec<ScannedEntry>, StoreError> {
        let Self {
            mut leaves, unread, ..
        } = self;
        for some in unread.chunks(READ_AT_ONCE) {
            let reads = some.iter().map(|one| {
                let reading = read::whole(service, &one.path, one.limit);
                async { (one.at, reading.await) }
            });
            let reads: Vec<_> = reads.collect();
            let mut reads = stream::iter(reads).buffer_unordered(AT_ONCE);
            while let Some((at, content)) = reads.next().await {
                match content {
                    Ok(content) => {
                        if let Some(file) = &mut leaves[at].file {
                            file.content = Some(content);
                        }
                    }
                    Err(StoreError::NotFound(_)) => leaves[at].file = None,
                    Err(StoreError::TooLarge { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(leaves)
    }
}
