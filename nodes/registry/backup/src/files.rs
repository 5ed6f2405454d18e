//! The links and records of a storage: all that a backup has beside the blobs.

mod reading;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use roadstead_oci::Digest;
pub(crate) use roadstead_repository::small_files::SmallFile;
use roadstead_storage_driver::layout::{self, LinkPath, own};
use roadstead_storage_driver::{Driver, MemoryDriver, Put, StorePath};
use roadstead_util::{REQUESTS_AT_ONCE, run_side_by_side};

use crate::error::BackupError;
use crate::storage::Storage;

/// Files in one write to a directory, which syncs their common parents once. A bucket gets a request for each.
const WRITTEN_TOGETHER: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Files(pub(crate) BTreeMap<StorePath, SmallFile>);

/// Files are written in this order, and removed in the opposite one. So each tag has its whole image at all times, and the
/// history names no tag that has yet to come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileKind {
    /// It may keep a mirror's images private, so it comes before them.
    Record,
    LayerLink,
    ManifestLink,
    Tag,
    History,
    /// It ends a restore.
    StorageId,
}

impl FileKind {
    const ALL: [Self; 6] = [
        Self::Record,
        Self::LayerLink,
        Self::ManifestLink,
        Self::Tag,
        Self::History,
        Self::StorageId,
    ];

    pub(crate) fn of(path: &StorePath) -> Self {
        let is_below = |directory: &str| path.as_str().starts_with(directory);
        match LinkPath::of(path) {
            Some(LinkPath::Layer) => Self::LayerLink,
            Some(LinkPath::Manifest { .. }) => Self::ManifestLink,
            Some(LinkPath::Tag { .. }) => Self::Tag,
            Some(LinkPath::Other) => Self::History,
            None if *path == own::STORE_ID => Self::StorageId,
            None if is_below(own::JOURNAL.as_str()) || is_below("/roadstead/replication/") => {
                Self::History
            }
            None => Self::Record,
        }
    }
}

/// The image that a tag or the link of a manifest names, as an operator writes it.
pub(crate) fn image_name(path: &StorePath) -> Option<String> {
    match LinkPath::of(path)? {
        LinkPath::Tag { repository, tag } => Some(format!("{repository}:{tag}")),
        LinkPath::Manifest {
            repository,
            algorithm,
            hex,
        } => Some(format!("{repository}@{algorithm}:{hex}")),
        LinkPath::Layer | LinkPath::Other => None,
    }
}

impl Files {
    pub(crate) fn of_kind(&self, kind: FileKind) -> impl Iterator<Item = (&StorePath, &SmallFile)> {
        self.0
            .iter()
            .filter(move |(path, _)| FileKind::of(path) == kind)
    }

    pub(crate) fn content(&self, path: &StorePath) -> Option<&Bytes> {
        self.0.get(path).map(|file| &file.content)
    }

    /// An operator may have written the file, with a line end or a byte order mark.
    pub(crate) fn storage_id(&self) -> Option<String> {
        let text = String::from_utf8_lossy(self.content(&own::STORE_ID)?);
        Some(text.trim_start_matches('\u{feff}').trim().to_owned()).filter(|id| !id.is_empty())
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        self.storage_id().as_deref() == Some(own::UNFINISHED_RESTORE)
    }

    /// Keeps registries off the storage that has these files, until it gets its id.
    pub(crate) async fn mark_unfinished(&mut self, storage: &Storage) -> Result<(), BackupError> {
        let mark = SmallFile {
            content: own::UNFINISHED_RESTORE.into(),
            modified: None,
        };
        let written = storage.driver.put(vec![put(&own::STORE_ID, &mark)]).await;
        self.0.insert(own::STORE_ID, mark);
        written.map_err(|error| storage.unwritable(error))
    }

    pub(crate) fn has_images(&self) -> bool {
        self.of_kind(FileKind::ManifestLink).next().is_some()
    }

    /// The blobs that the repositories link.
    pub(crate) fn linked_blobs(&self) -> impl Iterator<Item = Digest> {
        let links = self
            .of_kind(FileKind::LayerLink)
            .chain(self.of_kind(FileKind::ManifestLink));
        links.filter_map(|(_, link)| layout::link_target(&link.content))
    }

    /// A store with these files, for the readers of repositories and of the history.
    pub(crate) async fn in_memory(&self) -> Arc<dyn Driver> {
        let store: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
        let writes = self.0.iter().map(|(path, file)| put(path, file));
        let _never_fails = store.put(writes.collect()).await;
        store
    }

    /// Writes the files that differ from those that are `present` in the storage.
    pub(crate) async fn write(&self, storage: &Storage, present: &Self) -> Result<(), BackupError> {
        let together = if storage.driver.kind().is_bucket() {
            1
        } else {
            WRITTEN_TOGETHER
        };

        let mut times = Vec::new();
        for kind in FileKind::ALL {
            let mut changed = Vec::new();
            for (path, file) in self.of_kind(kind) {
                if present.content(path) != Some(&file.content) {
                    changed.push(put(path, file));
                }
                if present.0.get(path) != Some(file) {
                    times.extend(file.modified.map(|time| (path.clone(), time)));
                }
            }

            let writes = changed
                .chunks(together)
                .map(|files| storage.driver.put(files.to_vec()));
            let written = run_side_by_side(REQUESTS_AT_ONCE, writes).await;
            written.map_err(|error| storage.unwritable(error))?;
        }

        storage.set_times(times).await;
        Ok(())
    }

    /// Removes the `present` files of the storage that are not among these.
    pub(crate) async fn remove_others(
        &self,
        storage: &Storage,
        present: &Self,
    ) -> Result<(), BackupError> {
        for kind in FileKind::ALL.into_iter().rev() {
            let paths = present.of_kind(kind).map(|(path, _)| path);
            let gone = Vec::from_iter(paths.filter(|path| !self.0.contains_key(path)).cloned());
            if !gone.is_empty() {
                let removed = storage.driver.remove_files(&gone).await;
                removed.map_err(|error| storage.unwritable(error))?;
            }
        }
        Ok(())
    }
}

fn put(path: &StorePath, file: &SmallFile) -> Put {
    Put {
        path: path.clone(),
        content: file.content.clone(),
    }
}
