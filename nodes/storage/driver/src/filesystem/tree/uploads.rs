//! Staged uploads: files outside the layout until they are published.

use std::fs::File;
use std::io::{self, Read as _};
use std::time::SystemTime;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, openat, statat, unlinkat};
use rustix::io::Errno;

use super::volumes::{Staging, is_apart};
use super::{Tree, modified, relative, write_error};
use crate::driver::{PublishAttempt, PublishOutcome, StagedUpload};
use crate::{Optional as _, StoreError, StorePath, layout};

/// Names per page of a listing.
const PAGE: usize = 1000;

/// Two blocks of this size stay in the processor's cache.
const COMPARED_AT_ONCE: usize = 64 << 10;

impl Tree {
    /// The directory for new uploads: on the file system of the blobs that they become.
    pub(super) fn uploads(&self) -> String {
        let blobs = self.volume_of(relative(&layout::blobs()));
        blobs.at(Staging::Uploads)
    }

    /// Returns the directory as well; a sync of it makes the name durable.
    pub(in super::super) fn create_staged(
        &self,
        staging_key: &str,
    ) -> Result<(File, String), StoreError> {
        self.reserve().refill().map_err(StoreError::Full)?;
        let directory = self.uploads();
        let file = self.create(&format!("{directory}/{}", checked(staging_key)?))?;
        Ok((file, directory))
    }

    pub(in super::super) fn open_staged(&self, staging_key: &str) -> Result<File, StoreError> {
        self.find_staged(staging_key).map(|(file, _)| file)
    }

    /// Returns the path as well. An upload may be older than the disk that is mounted on its directory now.
    fn find_staged(&self, staging_key: &str) -> Result<(File, String), StoreError> {
        let staging_key = checked(staging_key)?;
        for directory in self.all_at(Staging::Uploads) {
            let name = format!("{directory}/{staging_key}");
            let flags = OFlags::RDONLY | OFlags::CLOEXEC;
            match openat(&self.root, &name, flags, Mode::empty()) {
                Ok(file) => return Ok((file.into(), name)),
                Err(Errno::NOENT) => {}
                Err(errno) => {
                    return Err(StoreError::io("opening an upload's bytes", errno));
                }
            }
        }
        self.check_root().and(Err(StoreError::Damaged))
    }

    pub(in super::super) fn sync_uploads(&self, directory: &str) -> Result<(), StoreError> {
        let uploads = self.settle_directory(directory)?;
        self.sync_directory(&uploads)
    }

    pub(in super::super) fn publish(
        &self,
        segments: &[StagedUpload],
        target: &StorePath,
        attempt: PublishAttempt,
    ) -> Result<PublishOutcome, StoreError> {
        let total: u64 = segments.iter().map(|staged| staged.length).sum();
        let (before, may_stay) = (self.length(target)?, attempt != PublishAttempt::Replace);
        if may_stay && before == Some(total) && self.is_settled(target, total)? {
            // After an error the caller hashes the target: another request may just have removed the segments.
            return Ok(match self.has_same_bytes(segments, target) {
                Ok(true) => PublishOutcome::Identical,
                Ok(false) | Err(_) => PublishOutcome::Existed,
            });
        }

        let moved = match segments {
            [one] => self
                .whole(one)
                .and_then(|name| match self.rename(&name, target) {
                    Err(error) if is_apart(&error) => self.join(segments, target),
                    moved => moved,
                }),
            many => self.join(many, target),
        };
        match moved {
            // Another request may have published the same session, by moving its file.
            Err(StoreError::Damaged | StoreError::NotFound(_))
                if may_stay && self.is_settled(target, total)? =>
            {
                return Ok(PublishOutcome::Existed);
            }
            moved => moved?,
        }
        self.settle_names(&[target])?;
        Ok(before.map_or(PublishOutcome::New, |_| PublishOutcome::Replaced))
    }

    /// Compares a target of the right length with the segments. That costs a fraction of hashing it.
    fn has_same_bytes(
        &self,
        segments: &[StagedUpload],
        target: &StorePath,
    ) -> Result<bool, StoreError> {
        let failed = |source| StoreError::io("comparing an upload with its blob", source);
        let mut stored = self.open_file(target)?;
        let mut stored_block = Vec::new();
        let mut staged_block = Vec::new();

        for segment in segments {
            let mut staged = self.open_staged(&segment.staging_key)?;
            let mut left = segment.length;
            while left > 0 {
                let length = usize::try_from(left)
                    .unwrap_or(usize::MAX)
                    .min(COMPARED_AT_ONCE);
                stored_block.resize(length, 0);
                staged_block.resize(length, 0);

                stored.read_exact(&mut stored_block).map_err(failed)?;
                staged.read_exact(&mut staged_block).map_err(failed)?;
                if stored_block != staged_block {
                    return Ok(false);
                }
                left -= length as u64;
            }
        }
        Ok(true)
    }

    fn length(&self, target: &StorePath) -> Result<Option<u64>, StoreError> {
        let stat = self.stat(target).optional()?;
        Ok(stat.filter(|it| !it.is_directory).map(|it| it.size))
    }

    /// Whether the target has this length; if so, it is durable.
    fn is_settled(&self, target: &StorePath, length: u64) -> Result<bool, StoreError> {
        Ok(self.settle(target).optional()? == Some(length))
    }

    /// Checks the length, and returns the path.
    fn whole(&self, expected: &StagedUpload) -> Result<String, StoreError> {
        let (file, name) = self.find_staged(&expected.staging_key)?;
        let length = file
            .metadata()
            .map_err(|source| StoreError::io("stat", source))?
            .len();
        if length == expected.length {
            Ok(name)
        } else {
            Err(StoreError::Damaged)
        }
    }

    /// Concatenates the segments into one file, and moves that to the target.
    fn join(&self, segments: &[StagedUpload], target: &StorePath) -> Result<(), StoreError> {
        self.on_volume_of(relative(target), |volume| {
            let joined = self.join_in(&volume.at(Staging::Temporary), segments)?;
            self.rename(&joined, target).inspect_err(|_| {
                let _swept_later = self.unlink(&joined);
            })
        })
    }

    /// Concatenates the segments into a synced temporary file. Copies in the kernel where it can.
    fn join_in(&self, directory: &str, segments: &[StagedUpload]) -> Result<String, StoreError> {
        let (name, mut joined) = self.create_in(directory)?;
        let copied = segments.iter().try_for_each(|staged| {
            let mut segment = self.open_staged(&staged.staging_key)?;
            let length = io::copy(&mut segment, &mut joined)
                .map_err(|error| write_error("joining chunks", error))?;
            if length == staged.length {
                Ok(())
            } else {
                Err(StoreError::Damaged)
            }
        });
        let synced = copied.and_then(|()| {
            self.stamp(&joined)
                .and_then(|()| joined.sync_data())
                .map_err(|error| write_error("syncing", error))
        });
        if let Err(error) = synced {
            let _swept_later = self.unlink(&name);
            return Err(error);
        }
        Ok(name)
    }

    pub(in super::super) fn discard(&self, staging_key: &str) -> Result<(), StoreError> {
        let staging_key = checked(staging_key)?;
        for directory in self.all_at(Staging::Uploads) {
            let name = format!("{directory}/{staging_key}");
            match unlinkat(&self.root, name, AtFlags::empty()) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(write_error("removing an upload's bytes", errno.into())),
            }
        }
        Ok(())
    }

    pub(in super::super) fn staged(
        &self,
        before: SystemTime,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, StoreError> {
        let mut all = Vec::new();
        for directory in self.all_at(Staging::Uploads) {
            let (mut after, end) = (after.map(str::to_owned), all.len().saturating_add(limit));
            let listed = StorePath::of(format_args!("/{directory}"));
            let is_own = self.is_own_directory(&directory);
            while all.len() < end {
                let page = self.list(&listed, after.as_deref(), PAGE);
                let page = page.optional()?.unwrap_or_default();
                let Some(last) = page.last() else { break };
                after = Some(last.name.clone());
                let files = page.into_iter().filter(|entry| !entry.is_directory);
                let names = files
                    .map(|entry| entry.name)
                    .filter(|name| checked(name).is_ok() && (is_own || is_generated(name)));
                all.extend(
                    names.filter(|staging_key| self.is_older(&directory, staging_key, before)),
                );
            }
        }
        all.sort_unstable();
        all.truncate(limit);
        Ok(all)
    }

    pub(in super::super) fn sweep(&self, before: SystemTime) -> Result<usize, StoreError> {
        let mut swept = 0;
        for directory in self.all_at(Staging::Temporary) {
            let listed = StorePath::of(format_args!("/{directory}"));
            let is_own = self.is_own_directory(&directory);
            for entry in self.list_if_there(&listed, usize::MAX)? {
                if !(is_own || is_generated(&entry.name))
                    || !self.is_older(&directory, &entry.name, before)
                {
                    continue;
                }
                let path = self.path.join(&directory).join(&entry.name);
                let removed = if entry.is_directory {
                    std::fs::remove_dir_all(path)
                } else {
                    std::fs::remove_file(path)
                };
                match removed {
                    Ok(()) => swept += 1,
                    // The request that created it removed it first.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(write_error("sweeping", error)),
                }
            }
        }
        Ok(swept)
    }

    /// A symbolic link may lead to a directory that other programs use as well, such as `/tmp`.
    fn is_own_directory(&self, directory: &str) -> bool {
        let stat = statat(&self.root, directory, AtFlags::SYMLINK_NOFOLLOW);
        stat.is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
    }

    fn is_older(&self, directory: &str, name: &str, before: SystemTime) -> bool {
        let stat = statat(
            &self.root,
            format!("{directory}/{name}"),
            AtFlags::SYMLINK_NOFOLLOW,
        );
        stat.is_ok_and(|stat| modified(&stat) < before)
    }
}

/// Whether a name has the form of this driver's staged files: a random UUID, after a hint or alone.
fn is_generated(name: &str) -> bool {
    let id = name.rsplit('.').next().unwrap_or(name);
    id.len() == 32 && uuid::Uuid::try_parse(id).is_ok_and(|id| id.get_version_num() == 4)
}

/// Checks a staging key, which comes from the metadata log.
fn checked(staging_key: &str) -> Result<&str, StoreError> {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-');
    let is_right = !staging_key.is_empty()
        && staging_key.bytes().all(allowed)
        && !staging_key.starts_with('.');
    is_right.then_some(staging_key).ok_or(StoreError::Damaged)
}
