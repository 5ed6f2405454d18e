//! A cache of large directories: further pages of one that was just read cost no second reading.
//!
//! A listing is valid while its directory's change time stays the same. No program can set that time, and each created or
//! removed name advances it by the clock. The clock ticks every few milliseconds, or every second or two on file systems
//! with coarser times: a directory that changed within the last tick may change again without a trace, and is not cached.
//! When the clock is set back, times repeat, and the cache is cleared. Where names may be links, whose targets change
//! without a trace, and on network file systems, whose times may be late, nothing is cached.
//!
//! Of a directory with too many names, those after the requested page are cached, for the next pages.
//!
//! The cache also knows which names contain a certain file: a directory is a tag only if it has a `current/link`. Normally
//! that file disappears only together with its directory's name; another registry that was killed while it removed a tag, or
//! a manual clean-up, may leave the directory. So this knowledge is dropped when this process removes a file, and after a
//! few seconds.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{fstat, fstatfs};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use super::directory::{self, Listed};
use crate::driver::DirectoryEntry;

/// Several ticks of the coarsest usual clock.
const SURELY_TICKED: Duration = Duration::from_millis(100);

/// The same for times in whole seconds (ext4 with inodes of 128 bytes, ext3), or in even ones (FAT).
const SURELY_TICKED_SECONDS: Duration = Duration::from_secs(3);

/// How far the clock may seem to go back while it is slowed down. Less than the ticks above, so no time repeats.
const SLOWED_DOWN: Duration = Duration::from_secs(1);

/// Smaller directories are read as fast as the cache answers.
const LARGE: usize = 256;

/// The most names in the cache: some 6 MiB.
const NAMES: usize = 100_000;

/// The most names cached from one reading.
const AT_ONCE: usize = NAMES / 2;

/// File systems whose directories only this machine changes: ext2 to ext4, XFS, btrfs, tmpfs, overlayfs, ZFS, F2FS,
/// bcachefs, FAT, exFAT. The numbers are from the kernel (`linux/magic.h`), or from those modules.
const LOCAL: [i128; 10] = [
    0xEF53,
    0x5846_5342,
    0x9123_683E,
    0x0102_1994,
    0x794C_7630,
    0x2FC1_2FC1,
    0xF2F5_2010,
    0xCA45_1A4E,
    0x4D44,
    0x2011_BAB0,
];

fn is_local(directory: &OwnedFd) -> bool {
    // The type's width and sign depend on the architecture.
    let kind = |kind| i128::from(kind) & 0xFFFF_FFFF;
    fstatfs(directory).is_ok_and(|stat| LOCAL.contains(&kind(stat.f_type)))
}

/// A directory at a certain change time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DirectoryVersion {
    identity: (u64, u64),
    changed: Duration,
    size: i64,
}

impl DirectoryVersion {
    fn of(directory: &OwnedFd) -> Option<Self> {
        let stat = fstat(directory).ok()?;
        Some(Self {
            identity: (stat.st_dev, stat.st_ino),
            changed: Duration::new(
                u64::try_from(stat.st_ctime).ok()?,
                u32::try_from(stat.st_ctime_nsec).ok()?,
            ),
            size: stat.st_size,
        })
    }

    /// Whether any later change gives another change time.
    fn is_settled(&self) -> bool {
        self.is_settled_at(clock(ClockId::Realtime))
    }

    fn is_settled_at(&self, now: Duration) -> bool {
        let is_whole = self.changed.subsec_nanos() == 0;
        let ticked = if is_whole {
            SURELY_TICKED_SECONDS
        } else {
            SURELY_TICKED
        };
        now.checked_sub(self.changed)
            .is_some_and(|age| age > ticked)
    }
}

fn clock(id: ClockId) -> Duration {
    let now = clock_gettime(id);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or(0))
}

/// How long the presence of files is cached.
const BELIEVED: Duration = Duration::from_secs(10);

/// A listing, or a part of one.
#[derive(Debug)]
struct CachedListing {
    stamp: DirectoryVersion,
    /// The listing begins after this name.
    after: Option<String>,
    listed: Listed,
    files: Option<FilePresence>,
}

/// The names of a listing that contain a certain file.
#[derive(Debug)]
struct FilePresence {
    path: String,
    since: Instant,
    /// One per name of the listing.
    seen: Vec<bool>,
}

/// The state of a directory before a lookup, and the number of removals by then.
#[derive(Debug, Clone, Copy)]
pub(super) struct LookupStart {
    stamp: DirectoryVersion,
    removals: u64,
}

#[derive(Debug, Default)]
pub(super) struct Listings(Mutex<CachedListings>);

#[derive(Debug, Default)]
struct CachedListings {
    /// Least recently used first.
    kept: VecDeque<CachedListing>,
    removals: u64,
    /// Difference between the wall clock and the monotonic clock.
    ahead: Duration,
}

impl Listings {
    /// Like [`directory::list`], from the cache or into it. `None` where the directory cannot be cached.
    pub(super) fn list(
        &self,
        opened: &OwnedFd,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Option<Vec<DirectoryEntry>>, Errno> {
        self.check_clocks(clock(ClockId::Realtime), clock(ClockId::Boottime));
        let stamp =
            DirectoryVersion::of(opened).filter(|stamp| stamp.is_settled() && is_local(opened));
        let Some(stamp) = stamp else {
            return Ok(None);
        };
        if let Some(page) = self.known(&stamp, after, limit) {
            return Ok(Some(page));
        }
        let read = directory::list_plain(opened, after, limit.max(AT_ONCE))?;
        Ok(read.map(|listed| {
            let page = listed.entries.iter().take(limit).cloned().collect();
            if DirectoryVersion::of(opened) == Some(stamp) {
                self.keep(stamp, after, listed);
            }
            page
        }))
    }

    /// Clears the cache if the clock was set back.
    fn check_clocks(&self, now: Duration, since_boot: Duration) {
        let (ahead, mut state) = (now.saturating_sub(since_boot), self.lock());
        if ahead + SLOWED_DOWN < state.ahead {
            state.kept.clear();
        }
        state.ahead = ahead;
    }

    /// Which of these names contain a file of this path, as far as is cached.
    pub(super) fn held(&self, opened: &OwnedFd, path: &str, names: &[String]) -> Option<Vec<bool>> {
        let stamp = DirectoryVersion::of(opened).filter(DirectoryVersion::is_settled)?;
        let state = self.lock();
        let one = state.kept.iter().find(|one| one.has(&stamp, names))?;
        let files = one.files.as_ref().filter(|files| files.is_of(path))?;
        let seen = |name: &String| one.index(name).is_some_and(|at| files.seen[at]);
        Some(names.iter().map(seen).collect())
    }

    /// Call this before looking for files, and pass the result to [`hold`](Self::hold).
    pub(super) fn begin_lookup(&self, opened: &OwnedFd) -> Option<LookupStart> {
        let stamp = DirectoryVersion::of(opened).filter(DirectoryVersion::is_settled)?;
        let state = self.lock();
        let is_kept = state.kept.iter().any(|one| one.stamp == stamp);
        let removals = state.removals;
        is_kept.then_some(LookupStart { stamp, removals })
    }

    /// Caches which names contain the file, unless the directory changed or a file was removed since the lookup began.
    pub(super) fn hold(
        &self,
        opened: &OwnedFd,
        LookupStart { stamp, removals }: LookupStart,
        path: &str,
        names: &[String],
        there: &[bool],
    ) {
        if DirectoryVersion::of(opened) != Some(stamp) {
            return;
        }
        let mut state = self.lock();
        if state.removals != removals {
            return;
        }
        let Some(one) = state.kept.iter_mut().find(|one| one.has(&stamp, names)) else {
            return;
        };
        let mut files = match one.files.take() {
            Some(files) if files.is_of(path) => files,
            _ => FilePresence {
                path: path.to_owned(),
                since: Instant::now(),
                seen: vec![false; one.listed.entries.len()],
            },
        };
        for (name, is_there) in names.iter().zip(there) {
            if let Some(at) = one.index(name) {
                files.seen[at] = *is_there;
            }
        }
        one.files = Some(files);
    }

    /// Call this after removing a file.
    pub(super) fn forget_files(&self) {
        let mut state = self.lock();
        state.removals += 1;
        for one in &mut state.kept {
            one.files = None;
        }
    }

    fn lock(&self) -> MutexGuard<'_, CachedListings> {
        self.0.lock()
    }

    fn known(
        &self,
        stamp: &DirectoryVersion,
        after: Option<&str>,
        limit: usize,
    ) -> Option<Vec<DirectoryEntry>> {
        let kept = &mut self.lock().kept;
        let pages = kept.iter().map(|one| one.page(stamp, after, limit));
        let (at, page) = pages.enumerate().find_map(|(at, page)| Some((at, page?)))?;
        let used = kept.remove(at)?;
        kept.push_back(used);
        Some(page)
    }

    fn keep(&self, stamp: DirectoryVersion, after: Option<&str>, listed: Listed) {
        if listed.entries.len() < LARGE {
            return;
        }
        let kept = &mut self.lock().kept;
        let after = after.map(str::to_owned);
        kept.retain(|one| {
            one.stamp == stamp && one.after != after || one.stamp.identity != stamp.identity
        });
        kept.push_back(CachedListing {
            stamp,
            after,
            listed,
            files: None,
        });
        let count = |one: &CachedListing| one.listed.entries.len();
        while kept.len() > 1 && kept.iter().map(count).sum::<usize>() > NAMES {
            kept.pop_front();
        }
    }
}

impl CachedListing {
    /// The first names after `after`, if the listing has all of them.
    fn page(
        &self,
        stamp: &DirectoryVersion,
        after: Option<&str>,
        limit: usize,
    ) -> Option<Vec<DirectoryEntry>> {
        let Listed { entries, is_end } = &self.listed;
        if self.stamp != *stamp || after < self.after.as_deref() {
            return None;
        }
        let first = after.map_or(0, |after| {
            entries.partition_point(|entry| entry.name.as_str() <= after)
        });
        let rest = entries.get(first..).unwrap_or_default();
        let is_all = *is_end || rest.len() >= limit;
        is_all.then(|| rest.iter().take(limit).cloned().collect())
    }

    /// Whether this is the part of the directory with these names.
    fn has(&self, stamp: &DirectoryVersion, names: &[String]) -> bool {
        self.stamp == *stamp
            && names
                .first()
                .is_some_and(|first| self.index(first).is_some())
    }

    fn index(&self, name: &str) -> Option<usize> {
        let found = self
            .listed
            .entries
            .binary_search_by(|entry| entry.name.as_str().cmp(name));
        found.ok()
    }
}

impl FilePresence {
    fn is_of(&self, path: &str) -> bool {
        self.path == path && self.since.elapsed() < BELIEVED
    }
}

#[cfg(test)]
mod tests;
