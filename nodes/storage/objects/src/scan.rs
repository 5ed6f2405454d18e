//! Finding the same file in many directories: a listing without a delimiter returns all files, a thousand at a time.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt as _, stream};

use roadstead_storage_driver::{ScanContent, ScannedEntry, ScannedFile, StoreError, StorePath};

/// Files read at a time, of one directory.
const READ_AT_ONCE: usize = 1024;

/// The result of [`BulkReads::scan`](roadstead_storage_driver::BulkReads::scan), collected from all keys below a directory.
#[derive(Debug)]
pub struct ObjectScan<'a> {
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

impl<'a> ObjectScan<'a> {
    pub fn new(directory: &'a StorePath, file: &'a str, read: ScanContent<'a>) -> Self {
        Self {
            directory,
            file,
            read,
            leaves: Vec::new(),
            at: BTreeMap::new(),
            unread: Vec::new(),
        }
    }

    /// Adds an object by its key below the directory. `holds` tells whether the store's checksum is that of a content.
    pub fn add(&mut self, rest: &str, mut found: ScannedFile, holds: impl FnOnce(&[u8]) -> bool) {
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
        let limit = match self.read {
            ScanContent::Nothing => None,
            ScanContent::All(limit) | ScanContent::Unless(limit, _) => Some(limit),
        };
        if let ScanContent::Unless(_, guess) = self.read
            && let Some(guess) = guess(name)
            && guess.len() as u64 == found.size
            && holds(&guess)
        {
            found.content = Some(guess);
        } else if let Some(limit) = limit.filter(|limit| found.size <= *limit as u64)
            && let Ok(path) = self.directory.join(&format!("{name}/{}", self.file))
        {
            self.unread.push(UnreadFile { at, path, limit });
        }
        self.leaves[at].file = Some(found);
    }

    /// Reads the remaining files, so many at a time.
    pub async fn finish<F>(
        self,
        at_once: usize,
        read: impl Fn(StorePath, usize) -> F,
    ) -> Result<Vec<ScannedEntry>, StoreError>
    where
        F: Future<Output = Result<Bytes, StoreError>>,
    {
        let Self {
            mut leaves, unread, ..
        } = self;
        for some in unread.chunks(READ_AT_ONCE) {
            let reads = some.iter().map(|one| {
                let reading = read(one.path.clone(), one.limit);
                async { (one.at, reading.await) }
            });
            let reads: Vec<_> = reads.collect();
            let mut reads = stream::iter(reads).buffer_unordered(at_once);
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
