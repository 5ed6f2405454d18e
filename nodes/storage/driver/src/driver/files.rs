//! Files in directories.

use std::fmt;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::BoxStream;
use roadstead_oci::Digest;

use crate::{DiskSpace, Optional as _, StoreError, StoreHealth, StorePath};

/// Each removal waits for the disk.
const REMOVED_AT_ONCE: usize = 16;

/// Content in pieces, each at most a few hundred KiB.
pub type ByteStream = BoxStream<'static, Result<Bytes, StoreError>>;

/// The kinds of stores, which differ in their costs and in their fences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    Directory,
    /// S3, Azure Blob Storage or Google Cloud Storage. Each request costs time and money.
    Bucket,
    Memory,
}

impl StoreKind {
    pub fn is_directory(self) -> bool {
        self == Self::Directory
    }

    pub fn is_bucket(self) -> bool {
        self == Self::Bucket
    }
}

/// Reads and writes files. The guarantees are those of [`Driver`](crate::Driver).
#[async_trait]
pub trait FileStore: Send + Sync + fmt::Debug {
    /// The name under which configurations know the driver.
    fn name(&self) -> &'static str;

    fn kind(&self) -> StoreKind;

    /// Whether the store is failing as a whole. Only drivers for buckets report that.
    fn health(&self) -> StoreHealth {
        StoreHealth::default()
    }

    /// The free space on the fullest of the store's disks. Only the driver for directories reports it.
    async fn disk_space(&self) -> Option<DiskSpace> {
        None
    }

    async fn stat(&self, path: &StorePath) -> Result<Stat, StoreError>;

    /// A small file, whole.
    async fn get(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError>;

    /// The digest in a link, if the store can read it without waiting. `None` says nothing: call [`get`](Self::get).
    fn link_at_hand(&self, _link: &StorePath) -> Option<Digest> {
        None
    }

    /// A file to read from. The stream gives the content of this moment, also when the file is replaced or removed meanwhile;
    /// where the store keeps nothing for its readers, the stream then ends with an error, never with other bytes or too few.
    async fn open(&self, path: &StorePath) -> Result<OpenFile, StoreError>;

    /// The names in a directory that sort after `after`, in byte order, at most `limit`.
    /// `NotFound` for a directory that does not exist, where the store can tell.
    async fn list(
        &self,
        directory: &StorePath,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<DirectoryEntry>, StoreError>;

    /// Writes small files and replaces existing ones; each is atomic, all are durable at the end, in no order: after a
    /// failure or a crash any of them may be there.
    async fn put(&self, writes: Vec<Put>) -> Result<(), StoreError>;

    /// Makes files durable that another request may have just written, and their names. Returns their sizes.
    /// `NotFound` when one is absent.
    async fn settle(&self, paths: &[StorePath]) -> Result<Vec<u64>, StoreError>;

    /// Removes a file, or a directory with all its content. `NotFound` when it is absent.
    async fn remove(&self, path: &StorePath) -> Result<(), StoreError>;

    /// Removes files that are known to be no directories, in no order. Absent ones are no error. A bucket needs at most one
    /// request for each, where [`remove`](Self::remove) takes three.
    async fn remove_files(&self, files: &[StorePath]) -> Result<(), StoreError> {
        for files in files.chunks(REMOVED_AT_ONCE) {
            for removed in join_all(files.iter().map(|file| self.remove(file))).await {
                removed.optional()?;
            }
        }
        Ok(())
    }

    /// Removes a directory, and those in it, if there is no file in them. A store without directories has nothing to do.
    async fn prune(&self, _directory: &StorePath) -> Result<(), StoreError> {
        Ok(())
    }

    /// A small file, whole, that another request may have just written: durable when this returns.
    async fn get_settled(&self, path: &StorePath, limit: usize) -> Result<Bytes, StoreError> {
        let content = self.get(path, limit).await?;
        self.settle(std::slice::from_ref(path)).await?;
        Ok(content)
    }

    /// Like [`put`](Self::put), but a file that has this content already may stay, where a check costs less than writing.
    async fn ensure(&self, writes: Vec<Put>) -> Result<(), StoreError> {
        let mut missing = Vec::new();
        for write in writes {
            let found = self.get_settled(&write.path, write.content.len()).await;
            match found {
                Ok(content) if content == write.content => {}
                Ok(_) | Err(StoreError::NotFound(_) | StoreError::TooLarge { .. }) => {
                    missing.push(write);
                }
                Err(error) => return Err(error),
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        self.put(missing).await
    }

    /// Whether [`redirect`](Self::redirect) can ever return a URL. A driver overrides both or neither.
    fn has_urls(&self) -> bool {
        false
    }

    /// A URL with which a client reads the file from the store directly, for that long, whether the file exists or not.
    /// `None` where the store has no URLs.
    async fn redirect(
        &self,
        _path: &StorePath,
        _fetch: UrlMethod,
        _valid: Duration,
    ) -> Result<Option<String>, StoreError> {
        Ok(None)
    }
}

/// The request for which a URL is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UrlMethod {
    /// The file, whole or in ranges.
    Get,
    /// Its length.
    Head,
}

/// Facts about a path that need no reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    /// Bytes; 0 for a directory.
    pub size: u64,
    pub is_directory: bool,
    /// When the content changed; of a directory, when an entry came or went, where the store keeps that.
    pub modified: Option<SystemTime>,
}

/// A name in a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryEntry {
    pub name: String,
    pub is_directory: bool,
}

/// A small file to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    pub path: StorePath,
    pub content: Bytes,
}

/// A file that is open for reading.
#[derive(Debug)]
pub struct OpenFile {
    pub size: u64,
    pub modified: Option<SystemTime>,
    pub object: Box<dyn FileContent>,
}

/// The content of an open file.
pub trait FileContent: Send + Sync + fmt::Debug {
    /// The local file that holds exactly this content, where there is one: `sendfile` costs less than reading.
    fn file(&self) -> Option<Arc<File>> {
        None
    }

    /// The same content for another read, where that needs no request.
    fn duplicate(&self) -> Option<Box<dyn FileContent>> {
        None
    }

    /// The store's name for this version of the file, where it has one.
    fn version(&self) -> Option<&str> {
        None
    }

    /// The bytes of `range`, which lies within the size. A file that turns out shorter is an error in the stream.
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream;
}
