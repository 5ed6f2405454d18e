//! State in `cachefile`, an append-only file.
//!
//! Each line is a complete state, and the last complete line counts: a power cut loses at most the line that was being
//! written, also where the file is a mount and cannot be replaced. The lease is the kernel's lock on the file: a paused
//! process keeps it, a dead one does not.

use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::{DocumentStore, DocumentStoreError, KeyChange, StoredDocument};
use crate::document::AcmeDocument;

/// In a directory, beside the files of the CNCF registry.
const NAME: &str = "roadstead-acme";

/// Begins each line of this version of the format.
const PREFIX: &str = "roadstead-acme 1 ";
const PREFIX_OF_ANY_VERSION: &str = "roadstead-acme ";

/// A longer file is truncated before the next write. A state takes a few kilobytes, with a hundred names about twenty.
const TRUNCATE_ABOVE: u64 = 256 << 10;

/// Bytes read at most.
const LARGEST: u64 = 4 << 20;

/// Readable by its owner alone: it contains private keys.
const MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

/// There is one term: a process keeps the lock until it ends.
const TERM: u64 = 1;

pub(crate) struct DocumentFile(Arc<Mutex<LockedFile>>);

struct LockedFile {
    path: PathBuf,
    file: File,
    has_lock: bool,
}

#[derive(Serialize, Deserialize)]
struct DocumentRecord {
    version: u64,
    document: AcmeDocument,
}

impl DocumentFile {
    /// Opens the file, or one in the directory. A missing path becomes a directory, as in the CNCF registry. Blocks.
    pub(crate) fn open(path: &Path) -> Result<Self, DocumentStoreError> {
        let failed = |source| DocumentStoreError::File {
            path: path.to_owned(),
            source,
        };
        let path = match std::fs::metadata(path) {
            Ok(found) if found.is_dir() => path.join(NAME),
            Ok(_file) => path.to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut builder = DirBuilder::new();
                let builder = builder.recursive(true).mode(DIRECTORY_MODE);
                builder.create(path).map_err(failed)?;
                path.join(NAME)
            }
            Err(error) => return Err(failed(error)),
        };
        let opened = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(MODE)
            .open(&path);
        let file = opened.map_err(failed)?;
        let mut file = LockedFile {
            path,
            file,
            has_lock: false,
        };
        file.read()?;
        // A file made by `touch` is world-readable. A refused file keeps its mode.
        let private = Permissions::from_mode(MODE);
        file.file.set_permissions(private).map_err(failed)?;
        Ok(Self(Arc::new(Mutex::new(file))))
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut LockedFile) -> Result<T, DocumentStoreError> + Send + 'static,
    ) -> Result<T, DocumentStoreError> {
        let file = Arc::clone(&self.0);
        spawn_blocking(move || work(&mut file.lock())).await?
    }
}

#[async_trait]
impl DocumentStore for DocumentFile {
    async fn refresh(&self, adopted: u64) -> Result<StoredDocument, DocumentStoreError> {
        self.with(move |file| {
            let lease = file.lock()?.then_some(TERM);
            let line = file.read()?;
            let version = line.as_ref().map_or(0, |line| line.version);
            let news = line.filter(|line| line.version != adopted);
            Ok(StoredDocument {
                version,
                document: news.map(|line| line.document),
                lease,
                unaware: 0,
                key_change: KeyChange::None,
            })
        })
        .await
    }

    async fn write(&self, _term: u64, document: &AcmeDocument) -> Result<u64, DocumentStoreError> {
        let document = document.clone();
        self.with(move |file| file.append(document)).await
    }

    /// The lock ends with the process.
    async fn leave(&self) {}
}

impl LockedFile {
    fn failed(&self, source: io::Error) -> DocumentStoreError {
        let path = self.path.clone();
        DocumentStoreError::File { path, source }
    }

    fn lock(&mut self) -> Result<bool, DocumentStoreError> {
        if self.has_lock {
            return Ok(true);
        }
        match self.file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Ok(false),
            Err(TryLockError::Error(error)) if error.kind() == io::ErrorKind::Unsupported => {
                tracing::warn!(
                    "cachefile is on a file system without locks: processes that share it may each order certificates"
                );
            }
            Err(TryLockError::Error(error)) => return Err(self.failed(error)),
        }
        self.has_lock = true;
        Ok(true)
    }

    /// The last complete line. `None` if the file is empty.
    fn read(&mut self) -> Result<Option<DocumentRecord>, DocumentStoreError> {
        let content = self.content().map_err(|error| self.failed(error))?;
        let path = || self.path.clone();
        // Also true of an incomplete first line.
        let (bytes, form) = (content.as_bytes(), PREFIX_OF_ANY_VERSION.as_bytes());
        let length = bytes.len().min(form.len());
        if bytes[..length] != form[..length] {
            return Err(DocumentStoreError::Foreign { path: path() });
        }
        let parsed = |line: &str| serde_json::from_str(line.strip_prefix(PREFIX)?).ok();
        let last = content.lines().rev().find(|line| !line.is_empty());
        if let Some(line) = last
            && line.len() >= PREFIX.len()
            && !line.starts_with(PREFIX)
        {
            return Err(DocumentStoreError::Newer { path: path() });
        }
        Ok(content.lines().rev().find_map(parsed))
    }

    fn content(&mut self) -> io::Result<String> {
        self.file.rewind()?;
        let mut bytes = Vec::new();
        (&self.file).take(LARGEST).read_to_end(&mut bytes)?;
        // A line that was cut within a character is incomplete anyway.
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn append(&mut self, document: AcmeDocument) -> Result<u64, DocumentStoreError> {
        if !self.has_lock {
            return Err(DocumentStoreError::Fenced);
        }
        let before = self.read()?.map(|line| line.version);
        let version = before.unwrap_or_default() + 1;
        let line = DocumentRecord { version, document };
        let json = serde_json::to_string(&line);
        let json = json.map_err(|error| DocumentStoreError::Unwritable(error.to_string()))?;
        self.add(&format!("{PREFIX}{json}\n"), before.is_some())
            .map_err(|error| self.failed(error))?;
        Ok(version)
    }

    fn add(&mut self, line: &str, has_lines: bool) -> io::Result<()> {
        let length = self.file.metadata()?.len();
        // Without a complete line, the file has at most the beginning of the first one.
        if !has_lines || length > TRUNCATE_ABOVE {
            self.file.set_len(0)?;
        } else {
            // The last line may be incomplete.
            self.file.write_all(b"\n")?;
        }
        self.file.write_all(line.as_bytes())?;
        self.file.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(tries: u32) -> AcmeDocument {
        AcmeDocument {
            tries,
            ..AcmeDocument::default()
        }
    }

    async fn tries(store: &DocumentFile) -> Option<u32> {
        let seen = store.refresh(0).await.unwrap();
        seen.document.map(|document| document.tries)
    }

    #[tokio::test]
    async fn a_file_a_directory_or_a_missing_path_can_be_used() {
        let home = tempfile::tempdir().unwrap();
        let touched = home.path().join("touched");
        std::fs::write(&touched, "").unwrap();
        let absent = home.path().join("a/b");
        for (path, kept) in [
            (home.path().to_owned(), home.path().join(NAME)),
            (touched.clone(), touched),
            (absent.clone(), absent.join(NAME)),
        ] {
            let store = DocumentFile::open(&path).unwrap();
            assert_eq!(tries(&store).await, None);
            assert_eq!(store.write(TERM, &document(7)).await.unwrap(), 1);
            drop(store);
            let mode = std::fs::metadata(&kept).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, MODE, "{}", kept.display());
            assert_eq!(tries(&DocumentFile::open(&path).unwrap()).await, Some(7));
        }
    }

    #[tokio::test]
    async fn of_two_processes_one_writes_and_both_read() {
        let home = tempfile::tempdir().unwrap();
        let first = DocumentFile::open(home.path()).unwrap();
        let second = DocumentFile::open(home.path()).unwrap();
        assert_eq!(first.refresh(0).await.unwrap().lease, Some(TERM));
        assert_eq!(second.refresh(0).await.unwrap().lease, None);
        let refused = second.write(TERM, &document(1)).await;
        assert!(matches!(refused, Err(DocumentStoreError::Fenced)));
        let version = first.write(TERM, &document(2)).await.unwrap();
        assert_eq!(tries(&second).await, Some(2));
        let seen = second.refresh(version).await.unwrap();
        assert!(seen.document.is_none(), "nothing new");
        drop(first);
        assert_eq!(second.refresh(0).await.unwrap().lease, Some(TERM));
    }

    #[tokio::test]
    async fn an_incomplete_line_is_ignored() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join(NAME);
        let store = DocumentFile::open(home.path()).unwrap();
        store.refresh(0).await.unwrap();
        for n in [1, 2] {
            store.write(TERM, &document(n)).await.unwrap();
        }
        drop(store);
        let whole = std::fs::read(&path).unwrap();
        let first = whole.iter().position(|byte| *byte == b'\n').unwrap() + 1;
        for length in 0..whole.len() {
            std::fs::write(&path, &whole[..length]).unwrap();
            let store = DocumentFile::open(home.path()).unwrap();
            let expected = match length {
                _ if length + 1 == whole.len() => Some(2),
                _ if length + 1 >= first => Some(1),
                _ => None,
            };
            assert_eq!(tries(&store).await, expected, "{length} bytes");
            store.write(TERM, &document(3)).await.unwrap();
            assert_eq!(tries(&store).await, Some(3), "{length} bytes, and another");
        }
    }

    #[tokio::test]
    async fn the_file_stays_small() {
        let home = tempfile::tempdir().unwrap();
        let store = DocumentFile::open(home.path()).unwrap();
        store.refresh(0).await.unwrap();
        let mut large = document(0);
        large.failure = Some("x".repeat(100 << 10));
        for n in 1..=9 {
            large.tries = n;
            assert_eq!(store.write(TERM, &large).await.unwrap(), u64::from(n));
        }
        let length = std::fs::metadata(home.path().join(NAME)).unwrap().len();
        assert!(length < 2 * TRUNCATE_ABOVE, "{length}");
        assert_eq!(tries(&store).await, Some(9));
    }

    #[test]
    fn other_files_are_refused_and_unchanged() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("cache");
        for content in [
            "{\"Email\": \"me@example.com\"}",
            "x",
            "-----BEGIN CERTIFICATE-----\n",
        ] {
            std::fs::write(&path, content).unwrap();
            let refused = DocumentFile::open(&path).err().unwrap();
            assert!(
                matches!(refused, DocumentStoreError::Foreign { .. }),
                "{content}"
            );
            assert_eq!(std::fs::read_to_string(&path).unwrap(), content);
        }
        std::fs::write(&path, "roadstead-acme 2 {\"version\": 3}\n").unwrap();
        let refused = DocumentFile::open(&path).err().unwrap();
        assert!(matches!(refused, DocumentStoreError::Newer { .. }));
    }
}
