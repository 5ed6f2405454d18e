//! Reads the links and records of a storage, in an order that pushes and compactions cannot break.

use std::collections::HashSet;

use roadstead_repository::small_files::{ListedFile, list_below, read_each, read_links};
use roadstead_repository::{CollectError, walk};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, StoreError, StorePath};
use roadstead_util::{ITEMS_AT_ONCE, run_side_by_side};

use super::Files;
use crate::error::BackupError;
use crate::storage::Storage;

/// The directories of records that a backup has. A compaction moves entries from `replication` to `journal`, so that comes last.
const RECORDS: [&str; 6] = [
    "tokens",
    "logouts",
    "retention",
    "mirror",
    "replication",
    "journal",
];

/// Listings of one directory of records, while files vanish from it.
const MOST_LISTINGS: usize = 100;

impl Files {
    /// The records come after the links, so the history has each change that the tags show.
    pub(crate) async fn read(storage: &Storage) -> Result<Self, BackupError> {
        let store = &*storage.driver;
        let reading = async {
            let mut files = Self::default();
            files.add_links(store).await?;
            files.add_records(store).await?;
            Ok::<_, CollectError>(files)
        };
        Box::pin(reading)
            .await
            .map_err(|error| storage.unreadable(error))
    }

    async fn add_links(&mut self, store: &dyn Driver) -> Result<(), CollectError> {
        let repositories = walk::repositories(store).await?;
        let reads = repositories.iter().map(|it| read_links(store, it));
        for links in run_side_by_side(ITEMS_AT_ONCE, reads).await? {
            self.0.extend(links);
        }
        Ok(())
    }

    async fn add_records(&mut self, store: &dyn Driver) -> Result<(), StoreError> {
        let single = [own::STORE_ID, own::BACKUPS].map(ListedFile::named);
        self.0.extend(read_each(store, single.into()).await?);

        for directory in RECORDS {
            self.add_directory(store, &own::ROOT.join(directory)?)
                .await?;
        }
        Ok(())
    }

    /// If a listed file vanishes, a compaction has written its content to another one, which only a new listing has.
    async fn add_directory(
        &mut self,
        store: &dyn Driver,
        directory: &StorePath,
    ) -> Result<(), StoreError> {
        let mut tried = HashSet::new();
        for _ in 0..MOST_LISTINGS {
            let mut unread = list_below(store, directory).await?;
            unread.retain(|file| tried.insert(file.path.clone()));

            let expected = unread.len();
            let read = read_each(store, unread).await?;
            let is_complete = read.len() == expected;
            self.0.extend(read);
            if is_complete {
                return Ok(());
            }
        }
        let cause = "its files change faster than they can be read";
        Err(StoreError::other(format!("listing {directory}"), cause))
    }
}
