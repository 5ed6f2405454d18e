//! Small records in the store, which another process may remove at any time.
//!
//! A missing record is not an error, and no failure counts as absence. The paths are in [`layout::own`](crate::layout::own).

use std::marker::PhantomData;
use std::time::SystemTime;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::layout::own;
use crate::{DirectoryEntry, Driver, Put, Stat, StoreError, StorePath, TreePosition};

/// For results of calls whose file may be absent.
pub trait Optional<T> {
    /// `None` in place of [`StoreError::NotFound`].
    fn optional(self) -> Result<Option<T>, StoreError>;

    /// `None` in place of [`StoreError::Full`].
    fn unless_full(self) -> Result<Option<T>, StoreError>;

    /// `None` in place of any refusal, for a write without which a server can still start and free space.
    fn unless_refused(self) -> Result<Option<T>, StoreError>;
}

impl<T> Optional<T> for Result<T, StoreError> {
    fn unless_full(self) -> Result<Option<T>, StoreError> {
        match self {
            Err(StoreError::Full(_)) => Ok(None),
            result => result.map(Some),
        }
    }

    fn unless_refused(self) -> Result<Option<T>, StoreError> {
        match self {
            Err(error) if error.is_write_refused() => Ok(None),
            result => result.map(Some),
        }
    }

    fn optional(self) -> Result<Option<T>, StoreError> {
        match self {
            Err(StoreError::NotFound(_)) => Ok(None),
            result => result.map(Some),
        }
    }
}

impl dyn Driver + '_ {
    pub async fn get_optional(
        &self,
        path: &StorePath,
        limit: usize,
    ) -> Result<Option<Bytes>, StoreError> {
        self.get(path, limit).await.optional()
    }

    /// Reads a record; `None` if it is missing or above the limit. Only for records whose loss does no harm.
    pub async fn get_lenient(
        &self,
        path: &StorePath,
        limit: usize,
    ) -> Result<Option<Bytes>, StoreError> {
        match self.get(path, limit).await {
            Err(StoreError::TooLarge { .. }) => Ok(None),
            content => content.optional(),
        }
    }

    pub async fn stat_optional(&self, path: &StorePath) -> Result<Option<Stat>, StoreError> {
        self.stat(path).await.optional()
    }

    /// The modification time of a file. `None` if it is missing, or the store keeps no time.
    pub async fn modified(&self, path: &StorePath) -> Result<Option<SystemTime>, StoreError> {
        Ok(self.stat_optional(path).await?.and_then(|it| it.modified))
    }

    /// All names in a directory, in byte order.
    pub async fn list_or_empty(
        &self,
        directory: &StorePath,
    ) -> Result<Vec<DirectoryEntry>, StoreError> {
        let entries = self.list(directory, None, usize::MAX).await;
        Ok(entries.optional()?.unwrap_or_default())
    }

    /// The same as paths, without names that no path can hold: those are not records.
    pub async fn list_paths(&self, directory: &StorePath) -> Result<Vec<StorePath>, StoreError> {
        let entries = self.list_or_empty(directory).await?;
        let paths = entries.iter().map(|entry| directory.join(&entry.name));
        Ok(paths.filter_map(Result::ok).collect())
    }

    /// Reads the first link of the first repository in a bucket, which may fail for images and work for these records.
    pub async fn check_image_reads(&self) -> Result<(), StoreError> {
        let root = crate::layout::repositories();
        if self.kind().is_bucket()
            && let Some(page) = self.list_tree_page(&root, TreePosition::AnyFile).await?
            && let Some(link) = page
                .files
                .iter()
                .filter(|file| file.size > 0)
                .find_map(|file| root.join(&file.path).ok())
        {
            self.get_lenient(&link, 0).await?;
        }
        Ok(())
    }

    /// Uploads a few bytes, and removes them. A record would prove less: a full disk lends it the reserve.
    pub async fn check_writes(&self) -> Result<(), StoreError> {
        self.check_room(5).await
    }

    /// Uploads so many bytes, and removes them.
    pub async fn check_room(&self, bytes: usize) -> Result<(), StoreError> {
        let staged = self
            .stage_whole(own::WRITE_TRIAL, vec![vec![1; bytes].into()])
            .await?;
        let _or_purged = self.discard(&[staged.staging_key]).await;
        Ok(())
    }

    pub async fn put_one(&self, path: &StorePath, content: Bytes) -> Result<(), StoreError> {
        let path = path.clone();
        self.put(vec![Put { path, content }]).await
    }

    pub async fn remove_if_exists(&self, path: &StorePath) -> Result<(), StoreError> {
        self.remove(path).await.optional().map(drop)
    }
}

impl Put {
    /// A flag: a file that matters only by its name. It is not empty, since some copy tools skip empty objects.
    pub fn flag(path: StorePath) -> Self {
        let content = Bytes::from_static(b"\n");
        Self { path, content }
    }
}

/// A file that holds a `T` in JSON.
#[derive(Debug)]
pub struct JsonRecord<T> {
    pub path: StorePath,
    /// The most bytes that are read.
    limit: usize,
    value: PhantomData<fn() -> T>,
}

impl<T> JsonRecord<T> {
    pub const fn new(path: StorePath, limit: usize) -> Self {
        Self {
            path,
            limit,
            value: PhantomData,
        }
    }

    /// A record that is too large or malformed counts as absent.
    pub async fn load_lenient(&self, store: &dyn Driver) -> Result<Option<T>, StoreError>
    where
        T: DeserializeOwned,
    {
        let content = store.get_lenient(&self.path, self.limit).await?;
        Ok(content.and_then(|it| serde_json::from_slice(&it).ok()))
    }

    pub async fn save(&self, store: &dyn Driver, value: &T) -> Result<(), StoreError>
    where
        T: Serialize,
    {
        let failed = |cause| StoreError::other(format!("encoding {}", self.path), cause);
        let content = serde_json::to_vec(value).map_err(failed)?;
        store.put_one(&self.path, content.into()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDriver;

    const RECORD: JsonRecord<u32> = JsonRecord::new(StorePath::literal("/records/a"), 4);

    #[tokio::test]
    async fn a_missing_record_is_not_an_error() {
        let store: &dyn Driver = &MemoryDriver::new();
        let directory = RECORD.path.parent().unwrap();
        assert_eq!(RECORD.load_lenient(store).await.unwrap(), None);
        assert_eq!(store.stat_optional(&RECORD.path).await.unwrap(), None);
        assert_eq!(store.list_paths(&directory).await.unwrap(), []);
        store.remove_if_exists(&RECORD.path).await.unwrap();

        RECORD.save(store, &7).await.unwrap();
        assert_eq!(RECORD.load_lenient(store).await.unwrap(), Some(7));
        assert_eq!(store.list_paths(&directory).await.unwrap(), [RECORD.path]);
    }

    #[tokio::test]
    async fn an_unreadable_record_counts_as_absent() {
        let store: &dyn Driver = &MemoryDriver::new();
        for content in ["{", "12345"] {
            store.put_one(&RECORD.path, content.into()).await.unwrap();
            assert_eq!(RECORD.load_lenient(store).await.unwrap(), None);
        }
    }

    #[test]
    fn a_failure_is_not_absence() {
        assert!(Err::<(), _>(StoreError::Vanished).optional().is_err());
    }
}
