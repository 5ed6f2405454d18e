//! Replacing a file only if it is not newer than expected, on file systems without compare-and-rename.
//!
//! A writer *claims* the path: it renames its synced file to `epochs/<epoch>/<hash of the path>.<random>`. Then, in this
//! order, it unlinks the claims of all other writers, checks for a newer file at the path, and renames its claim to the
//! path. Of two writers, the later one unlinks the claim of the earlier, or finds its file in place. So after a rename, no
//! writer that checked before can rename any more, however long it was paused. A writer that loses its claim begins again
//! instead of waiting, since the other may be paused, too.
//!
//! A file is newer if its writer read the version later: its modification time holds the time of that lookup, by the file
//! system's clock. A writer that finds the file of an earlier lookup replaces it: that writer's client may have given up
//! before this request began.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::{Duration, SystemTime};

use rustix::fs::{
    AtFlags, StatxFlags, Timespec, Timestamps, UTIME_NOW, renameat, statat, statx, unlinkat,
    utimensat,
};
use rustix::io::Errno;
use uuid::Uuid;

use roadstead_oci::{Algorithm, Digest};

use super::super::directory;
use super::volumes::Staging;
use super::{Tree, modified, parent, relative, write_error};
use crate::driver::{DirectoryEntry, Existing, FencedPut, FileVersion, Put};
use crate::{Optional as _, StoreError, StorePath};

/// Attempts while other writers claim the same path. From claim to rename takes some 50 µs.
const ATTEMPTS: u32 = 24;

/// The longest pause before the second attempt; doubles up to [`LONGEST`].
const BACKOFF: Duration = Duration::from_micros(200);
const LONGEST: Duration = Duration::from_millis(50);

/// A file that replaces the version that was seen, or an older one.
struct Replacement {
    put: Put,
    seen: FileVersion,
}

impl Tree {
    /// Keeps the file open, so that its inode number is not reused.
    pub(in super::super) fn seen(&self, path: &StorePath) -> Result<FileVersion, StoreError> {
        let at = self.time(path)?;
        Ok(match self.open_file(path).optional()? {
            Some(file) => FileVersion::file(file, at),
            None => FileVersion::nothing(at),
        })
    }

    /// The file system's clock, which may be a server's: the time of a directory that was just touched. This machine's clock
    /// where times cannot be set.
    fn time(&self, path: &StorePath) -> Result<SystemTime, StoreError> {
        if let Some(clock) = self.simulated_clock.get() {
            return Ok(clock());
        }

        let volume = self.volume_of(parent(relative(path)));
        let touched = volume.at(Staging::Temporary);
        let now = Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_NOW,
        };
        let stat = self
            .touch(&touched, now)
            .and_then(|()| statat(&self.root, touched, AtFlags::empty()));
        match stat {
            Ok(stat) => Ok(modified(&stat)),
            Err(_cannot_be_set) => self.check_root().map(|()| own_time()),
        }
    }

    /// Needs as many syncs as [`Tree::put`].
    pub(in super::super) fn put_fenced(
        &self,
        epoch: u64,
        writes: Vec<FencedPut>,
    ) -> Result<(), StoreError> {
        let (mut puts, mut ensured, mut replacements) = (Vec::new(), Vec::new(), Vec::new());
        let mut created = Vec::new();
        for FencedPut { put, existing } in writes {
            match existing {
                Existing::Replace => puts.push(put),
                Existing::Keep => created.push(put),
                Existing::KeepEqual => ensured.push(put),
                Existing::KeepNewer(seen) => replacements.push(Replacement { put, seen }),
            }
        }
        puts.extend(self.absent(ensured)?);
        self.create_under(epoch, &created)
            .and_then(|()| self.place_and_replace(epoch, &puts, &replacements))
            .or_else(|error| {
                let replaced = replacements.iter().map(|it| &it.put);
                let written = created.iter().chain(&puts).chain(replaced);
                let paths = written.map(|it| &it.path);
                self.failed_under(epoch, &paths.collect::<Vec<_>>(), error)
            })
    }

    /// Also syncs a newer file of another writer.
    fn place_and_replace(
        &self,
        epoch: u64,
        puts: &[Put],
        replacements: &[Replacement],
    ) -> Result<(), StoreError> {
        let mut installed = self.install(Staging::Epoch(epoch), puts)?;
        for replacement in replacements {
            let path = &replacement.put.path;
            self.with_room(&replacement.put, |volume| {
                self.replace_one(&volume.at(Staging::Epoch(epoch)), replacement)
            })?;
            installed.push(path);
        }
        self.settle_names(&installed)
    }

    /// Replaces one file. `epoch` is the epoch's directory on the file system of the path.
    fn replace_one(&self, epoch: &str, replacement: &Replacement) -> Result<(), StoreError> {
        let path = &replacement.put.path;
        let claims = claims_on(path);
        for attempt in 0..ATTEMPTS {
            let staged = self.write_in(epoch, &replacement.put.content)?;
            let claim = format!("{epoch}/{claims}{}", Uuid::new_v4().simple());
            renameat(&self.root, &staged, &self.root, &claim)
                .map_err(|errno| write_error("claiming a path", errno.into()))?;
            match self.rename_claim(&claims, &claim, replacement) {
                Ok(true) => return Ok(()),
                // Another writer unlinked the claim. An epoch that ended takes all claims with it.
                Err(StoreError::Damaged) if self.is_there(epoch)? => pause(attempt),
                given_up => {
                    let _gone_with_the_epoch = self.unlink(&claim);
                    return given_up.map(|_is_replaced| {
                        tracing::debug!(%path, "kept the newer file of another writer");
                    });
                }
            }
        }
        Err(StoreError::io(
            format!("replacing {path}, which other writers replace all the time"),
            Errno::BUSY,
        ))
    }

    /// Whether the claim replaced the file; `Damaged` if another writer unlinked it.
    fn rename_claim(
        &self,
        claims: &str,
        claim: &str,
        Replacement { put, seen }: &Replacement,
    ) -> Result<bool, StoreError> {
        self.date(claim, seen.at());
        self.unlink_others(claims, claim)?;
        if self.is_newer(&put.path, seen)? {
            return Ok(false);
        }
        self.rename(claim, &put.path).map(|()| true)
    }

    /// Unlinks all other claims on the path: of other nodes, and of other requests of this one.
    fn unlink_others(&self, claims: &str, own: &str) -> Result<(), StoreError> {
        let epochs = parent(parent(own));
        for epoch in self.fresh_names(epochs)? {
            let directory = format!("{epochs}/{}", epoch.name);
            for DirectoryEntry { name, .. } in self.fresh_names(&directory)? {
                let claim = format!("{directory}/{name}");
                if !name.starts_with(claims) || claim == own {
                    continue;
                }
                match unlinkat(&self.root, claim, AtFlags::empty()) {
                    // Another writer may have unlinked it first.
                    Ok(()) | Err(Errno::NOENT | Errno::STALE) => {}
                    Err(errno) => return Err(write_error("claiming a path", errno.into())),
                }
            }
        }
        Ok(())
    }

    /// Lists a directory without the client cache of a network file system, which may be half a minute old.
    fn fresh_names(&self, name: &str) -> Result<Vec<DirectoryEntry>, StoreError> {
        let listed = self.open_directory(name).and_then(|opened| {
            let now = AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC;
            let _unknown_to_old_kernels = statx(&opened, c"", now, StatxFlags::CTIME);
            directory::list(&opened, None, usize::MAX)
        });
        match listed {
            // The epoch ended meanwhile.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::STALE) => Ok(Vec::new()),
            listed => listed.map_err(|errno| write_error("looking for claims", errno.into())),
        }
    }

    /// Whether the path has a different file than the one seen, from a writer with a later lookup. A removed file is not
    /// newer.
    fn is_newer(&self, path: &StorePath, seen: &FileVersion) -> Result<bool, StoreError> {
        let Some(now) = self.open_file(path).optional()? else {
            return Ok(false);
        };
        let failed = |error| write_error("comparing a file", error);
        let modified = now.metadata().and_then(|now| now.modified());
        Ok(modified.map_err(failed)? >= seen.at() && !is_seen(&now, seen)?)
    }

    /// Records the time of the writer's lookup as the modification time. Where that cannot be set, the file has the time of
    /// the write, which is later.
    fn date(&self, file: &str, seen_at: SystemTime) {
        let since = seen_at.duration_since(SystemTime::UNIX_EPOCH);
        let since = since.unwrap_or_default();
        let time = Timespec {
            tv_sec: i64::try_from(since.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: since.subsec_nanos().into(),
        };
        let _or_unlinked_by_another = self.touch(file, time);
    }

    fn touch(&self, name: &str, at: Timespec) -> Result<(), Errno> {
        let times = Timestamps {
            last_access: at,
            last_modification: at,
        };
        utimensat(&self.root, name, &times, AtFlags::empty())
    }

    /// Removes the file if it is the version that was seen.
    pub(in super::super) fn remove_seen(
        &self,
        path: &StorePath,
        seen: &FileVersion,
    ) -> Result<bool, StoreError> {
        self.remove_where(path, |path| self.has_version(path, seen))
    }

    pub(super) fn has_version(
        &self,
        path: &StorePath,
        seen: &FileVersion,
    ) -> Result<bool, StoreError> {
        match self.open_file(path).optional()? {
            Some(now) => is_seen(&now, seen),
            None => Ok(false),
        }
    }
}

/// Whether this is the file that was seen. Equal inode numbers prove it; different ones prove nothing on file systems that
/// make them up.
fn is_seen(now: &File, seen: &FileVersion) -> Result<bool, StoreError> {
    let Some(before) = seen.version::<File>() else {
        return Ok(false);
    };
    let failed = |error| write_error("comparing a file", error);
    let now_is = now.metadata().map_err(failed)?;
    let links = match links(before) {
        Err(Errno::STALE) => return Ok(false),
        links => links.map_err(|errno| failed(errno.into()))?,
    };
    // Some file systems report no links for any file.
    if links == 0 && now_is.nlink() > 0 {
        return Ok(false);
    }
    let was = before.metadata().map_err(failed)?;
    if (was.dev(), was.ino()) == (now_is.dev(), now_is.ino()) {
        return Ok(true);
    }
    Ok(content(before).map_err(failed)? == content(now).map_err(failed)?)
}

#[expect(
    clippy::disallowed_methods,
    reason = "compared with file times, which come from the system clock"
)]
fn own_time() -> SystemTime {
    SystemTime::now()
}

/// Prefix of all claims on a path. 256 bits, so that a writer never unlinks a claim on another path.
fn claims_on(path: &StorePath) -> String {
    let hash = Digest::of(Algorithm::Sha256, relative(path).as_bytes());
    format!("{}.", hash.hex())
}

/// The number of names of an open file, as the server of a network file system counts them.
fn links(file: &File) -> Result<u32, Errno> {
    let now = AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC;
    match statx(file, c"", now, StatxFlags::NLINK) {
        Ok(stat) => Ok(stat.stx_nlink),
        Err(Errno::STALE) => Err(Errno::STALE),
        Err(_unknown_to_old_kernels) => {
            let stat = rustix::fs::fstat(file)?;
            Ok(u32::try_from(stat.st_nlink).unwrap_or(u32::MAX))
        }
    }
}

fn content(file: &File) -> std::io::Result<Vec<u8>> {
    let length = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    // A link holds a digest; a longer file differs in its beginning.
    let mut content = vec![0; length.min(4096)];
    file.read_exact_at(&mut content, 0)?;
    Ok(content)
}

/// Sleeps for a random time, so that two writers do not keep unlinking each other's claims.
#[expect(
    clippy::disallowed_methods,
    reason = "on a thread that may wait for the disk"
)]
fn pause(attempt: u32) {
    let longest = BACKOFF.saturating_mul(1 << attempt.min(16)).min(LONGEST);
    let random = f64::from(Uuid::new_v4().as_fields().0) / f64::from(u32::MAX);
    std::thread::sleep(longest.mul_f64(random));
}
