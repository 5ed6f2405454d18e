//! The storage that holds the backups. Code that removes its files first proves that no backup needs them.

use std::num::NonZeroU32;
use std::time::Duration;

use roadstead_oci::Digest;
use roadstead_storage_driver::layout::{self, own};
use roadstead_storage_driver::{StoreError, StorePath};
use roadstead_util::system_clock;
use uuid::Uuid;

use crate::blobs::{self, Blobs};
use crate::error::{BackupError, refuse, some_of};
use crate::files::{Files, image_name};
use crate::snapshot::{self, Snapshot};
use crate::storage::Storage;

const MARK_LIMIT: usize = 1024;

/// Whether the target has been made by `roadstead backup`. Fails if it has not, and is not empty either. Writes nothing.
pub async fn check_target(target: &Storage) -> Result<bool, BackupError> {
    let store = &*target.driver;
    let looking = async {
        let is_marked = store.stat_optional(&own::BACKUP_MARK).await?.is_some();
        let has_id = store.stat_optional(&own::STORE_ID).await?.is_some();
        let entries = store.list_or_empty(&StorePath::root()).await?;
        Ok::<_, StoreError>((is_marked, has_id, entries))
    };
    let (is_marked, has_id, entries) = looking.await.map_err(|error| target.unreadable(error))?;

    // File systems and network drives put hidden directories at the top of a volume. An interrupted start leaves the last one.
    let is_harmless = |name: &str| {
        name.starts_with(['.', '@', '#']) || ["lost+found", own::ROOT.name()].contains(&name)
    };
    if is_marked || (!has_id && entries.iter().all(|entry| is_harmless(&entry.name))) {
        return Ok(is_marked);
    }
    refuse(format!(
        "{} is not empty, and `roadstead backup` has not made it; name a new or empty one",
        target.location
    ))
}

/// The images in these files of a target that none of its snapshots has. Only a registry that served the target can have put
/// them there.
pub(crate) async fn foreign_images(
    target: &Storage,
    present: &Files,
    numbers: &[u64],
    last: Option<&Snapshot>,
) -> Result<Vec<String>, BackupError> {
    let is_in = |snapshot: &Snapshot, path: &StorePath| {
        snapshot.files.content(path) == present.content(path)
    };

    let mut unknown = Vec::from_iter(present.0.keys());
    unknown
        .retain(|path| !last.is_some_and(|last| is_in(last, path)) && image_name(path).is_some());

    // After a crash, the target still has images of the backup before the last.
    for number in numbers.iter().rev().skip(1) {
        if !unknown.is_empty() {
            let earlier = Snapshot::load(target, *number).await?;
            unknown.retain(|path| !is_in(&earlier, path));
        }
    }

    let mut names = Vec::from_iter(unknown.into_iter().filter_map(image_name));
    if names.iter().any(|name| !name.contains('@')) {
        names.retain(|name| !name.contains('@'));
    }
    Ok(names)
}

/// A target that this process holds against registries and other backups.
pub(crate) struct Target<'a> {
    pub(crate) storage: &'a Storage,
    /// Of the snapshots, the oldest first.
    pub(crate) numbers: Vec<u64>,
    /// The links and records of the storage are those of this snapshot.
    pub(crate) last: Option<Snapshot>,
    pub(crate) blobs: Blobs,
}

impl<'a> Target<'a> {
    /// Marks a new target, and completes the last backup if that was interrupted after its snapshot.
    pub(crate) async fn open(storage: &'a Storage, source: &Storage) -> Result<Self, BackupError> {
        if check_target(storage).await? {
            refuse_source(storage, source).await?;
        } else {
            write_mark(storage).await?;
        }

        let numbers = snapshot::numbers(storage).await?;
        let last = match numbers.last() {
            Some(number) => Some(Snapshot::load(storage, *number).await?),
            None => None,
        };

        let present = Files::read(storage).await?;
        let foreign = foreign_images(storage, &present, &numbers, last.as_ref()).await?;
        if !foreign.is_empty() {
            return refuse(format!(
                "{} has {} that no backup has put there, so a registry has taken pushes in it; a new backup would remove them. \
                 Name another target",
                storage.location,
                some_of(&foreign, "image", "images"),
            ));
        }

        if let Some(last) = &last {
            replace_files(storage, &present, &last.files).await?;
        }
        discard_leftovers(storage).await?;
        Ok(Self {
            storage,
            numbers,
            last,
            blobs: blobs::list(storage).await?,
        })
    }

    /// Saves a verified backup, and gives the storage its tags. Returns its number.
    pub(crate) async fn commit(&mut self, snapshot: Snapshot) -> Result<u64, BackupError> {
        let number = self.numbers.last().map_or(1, |last| last.saturating_add(1));
        let snapshot = snapshot.save(self.storage, number).await?;
        self.numbers.push(number);

        let former = self.last.take().map_or_default(|last| last.files);
        replace_files(self.storage, &former, &snapshot.files).await?;
        self.last = Some(snapshot);

        // The CNCF registry would list an empty directory as a tag or a repository.
        let pruned = self.storage.driver.prune(&layout::repositories()).await;
        pruned.map_err(|error| self.storage.unwritable(error))?;
        Ok(number)
    }

    pub(crate) fn has_more_than(&self, keep: NonZeroU32) -> bool {
        self.numbers.len() as u64 > u64::from(keep.get())
    }

    /// Removes the snapshots before the last `keep`, and then the blobs that are neither in a snapshot nor `wanted`.
    pub(crate) async fn remove_unneeded(
        &mut self,
        keep: NonZeroU32,
        wanted: &Blobs,
    ) -> Result<(), BackupError> {
        let storage = self.storage;
        let keep = usize::try_from(keep.get()).unwrap_or(usize::MAX);
        for number in self
            .numbers
            .drain(..self.numbers.len().saturating_sub(keep))
        {
            let removing = async {
                storage
                    .driver
                    .remove_files(&[snapshot::path(number)?])
                    .await
            };
            removing.await.map_err(|error| storage.unwritable(error))?;
        }

        let is_in_last = |digest: &Digest| self.last.iter().any(|it| it.blobs.contains_key(digest));
        let mut unneeded = Vec::from_iter(self.blobs.keys().cloned());
        unneeded.retain(|digest| !wanted.contains_key(digest) && !is_in_last(digest));

        for number in self.numbers.iter().rev().skip(1) {
            if !unneeded.is_empty() {
                let earlier = Snapshot::load(storage, *number).await?;
                unneeded.retain(|digest| !earlier.blobs.contains_key(digest));
            }
        }

        blobs::remove(storage, &unneeded).await?;
        for digest in &unneeded {
            self.blobs.remove(digest);
        }
        Ok(())
    }
}

async fn replace_files(storage: &Storage, present: &Files, new: &Files) -> Result<(), BackupError> {
    new.write(storage, present).await?;
    new.remove_others(storage, present).await
}

async fn write_mark(target: &Storage) -> Result<(), BackupError> {
    let text = format!("roadstead backup keeps this storage. {}\n", Uuid::new_v4());
    let written = target.driver.put_one(&own::BACKUP_MARK, text.into()).await;
    written.map_err(|error| target.unwritable(error))
}

/// Fails if a registry is configured to serve its own backup, by whatever path.
async fn refuse_source(target: &Storage, source: &Storage) -> Result<(), BackupError> {
    let mark = async |storage: &Storage| {
        let read = storage
            .driver
            .get_optional(&own::BACKUP_MARK, MARK_LIMIT)
            .await;
        read.map_err(|error| storage.unreadable(error))
    };

    // A storage that was restored with `cp` has the same mark, until one of the two gets a new one.
    let before = mark(source).await?;
    if before != mark(target).await? {
        return Ok(());
    }
    write_mark(target).await?;
    if mark(source).await? == before {
        return Ok(());
    }

    refuse(format!(
        "{} is the registry's own storage; name another target",
        target.location
    ))
}

/// Removes the staged files of an interrupted copy. No other process writes to the storage.
pub(crate) async fn discard_leftovers(storage: &Storage) -> Result<(), BackupError> {
    // The store's clock may be ahead.
    let later = system_clock()() + Duration::from_hours(24);
    let discarding = async {
        let staged = storage.driver.staged(later, None, usize::MAX).await?;
        storage.driver.discard(&staged).await?;
        storage.driver.sweep(later).await
    };
    let discarded = discarding.await;
    discarded
        .map(drop)
        .map_err(|error| storage.unwritable(error))
}
