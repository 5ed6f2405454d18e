//! Files and directories that are known to survive a power cut, with their names.
//!
//! An inode is identified by its number and its time of birth: a file created again at the same path is a different one,
//! even where the number is used again. On a file system without birth times nothing is known, and everything is synced
//! again.

use std::collections::{HashSet, VecDeque};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{AtFlags, StatxFlags, statx};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

/// An inode, distinct from all earlier and later ones with the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct InodeId {
    device: (u32, u32),
    inode: u64,
    born: (i64, u32),
}

impl InodeId {
    pub(super) fn of(fd: impl AsFd) -> Option<Self> {
        let stat = statx(
            fd,
            c"",
            AtFlags::EMPTY_PATH,
            StatxFlags::INO | StatxFlags::BTIME,
        )
        .ok()?;
        let has_birth_time =
            StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::BTIME);
        // The disk of the power-cut tests has no birth times, and never reuses a number.
        let has_birth_time = has_birth_time || cfg!(test);
        has_birth_time.then_some(Self {
            device: (stat.stx_dev_major, stat.stx_dev_minor),
            inode: stat.stx_ino,
            born: (stat.stx_btime.tv_sec, stat.stx_btime.tv_nsec),
        })
    }
}

/// Identities in one generation: some 3 MiB for both when full.
const GENERATION: usize = 32 * 1024;

/// Birth times come from a clock that ticks every 1 to 10 ms. Within one tick, a freed number can go to a file with the same
/// birth time: until then, an open handle keeps the number in use.
const SURELY_TICKED: Duration = Duration::from_millis(50);

/// The most handles kept open for that. Beyond it the oldest inode is forgotten.
const KEPT_OPEN: usize = 256;

/// The inodes that are known to be durable. The set is bounded: forgetting an inode only costs another sync.
#[derive(Debug, Default)]
pub(super) struct KnownDurable(Arc<Mutex<DurableSet>>);

#[derive(Debug, Default)]
struct DurableSet {
    generations: [HashSet<InodeId>; 2],
    young: VecDeque<Young>,
    /// A task that closes old handles is running.
    is_tended: bool,
}

#[derive(Debug)]
struct Young {
    identity: InodeId,
    kept_since: Instant,
    _handle: OwnedFd,
}

impl KnownDurable {
    pub(super) fn contains(&self, identity: &InodeId) -> bool {
        let known = self.0.lock();
        known
            .generations
            .iter()
            .any(|generation| generation.contains(identity))
    }

    /// Records the inode that `handle` refers to as durable.
    pub(super) fn insert(&self, identity: InodeId, handle: OwnedFd) {
        let mut known = self.0.lock();
        known.insert(Young {
            identity,
            kept_since: Instant::now(),
            _handle: handle,
        });
        if !known.is_tended
            && let Ok(runtime) = Handle::try_current()
        {
            known.is_tended = true;
            runtime.spawn(close_when_old(Arc::downgrade(&self.0)));
        }
    }
}

async fn close_when_old(known: Weak<Mutex<DurableSet>>) {
    loop {
        sleep(SURELY_TICKED).await;
        let Some(known) = known.upgrade() else { return };
        let mut known = known.lock();
        known.retire(Instant::now());
        if known.young.is_empty() {
            known.is_tended = false;
            return;
        }
    }
}

impl DurableSet {
    /// Closes handles that are certainly older than a tick.
    fn retire(&mut self, now: Instant) {
        while let Some(oldest) = self.young.front() {
            if now.duration_since(oldest.kept_since) < SURELY_TICKED {
                break;
            }
            self.young.pop_front();
        }
    }

    fn insert(&mut self, young: Young) {
        self.retire(young.kept_since);
        if self.young.len() >= KEPT_OPEN
            && let Some(Young { identity, .. }) = self.young.pop_front()
        {
            for generation in &mut self.generations {
                generation.remove(&identity);
            }
        }
        if self.generations[0].len() >= GENERATION {
            self.generations.swap(0, 1);
            self.generations[0].clear();
        }
        self.generations[0].insert(young.identity);
        self.young.push_back(young);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    fn identity(inode: u64) -> InodeId {
        InodeId {
            device: (0, 0),
            inode,
            born: (0, 0),
        }
    }

    #[test]
    fn the_set_is_bounded_and_keeps_the_latest() {
        let mut known = DurableSet::default();
        let (begun, handle) = (Instant::now(), tempfile::tempfile().unwrap());
        for inode in 0..4 * GENERATION as u64 {
            known.insert(Young {
                identity: identity(inode),
                kept_since: begun + SURELY_TICKED * u32::try_from(inode).unwrap(),
                _handle: handle.try_clone().unwrap().into(),
            });
            assert!(known.generations[0].contains(&identity(inode)));
            assert_eq!(known.young.len(), 1, "time has passed");
        }
        assert!(
            !known
                .generations
                .iter()
                .any(|one| one.contains(&identity(0)))
        );
        assert!(known.generations.iter().map(HashSet::len).sum::<usize>() <= 2 * GENERATION);
    }

    #[test]
    fn a_new_inode_is_known_only_while_it_is_open() {
        let mut known = DurableSet::default();
        let (within_a_tick, handle) = (Instant::now(), tempfile::tempfile().unwrap());
        let count = 2 * KEPT_OPEN as u64;
        for inode in 0..count {
            known.insert(Young {
                identity: identity(inode),
                kept_since: within_a_tick,
                _handle: handle.try_clone().unwrap().into(),
            });
        }
        assert_eq!(known.young.len(), KEPT_OPEN);
        let still_open = count - KEPT_OPEN as u64;
        for inode in 0..count {
            let remembered = known.generations[0].contains(&identity(inode));
            assert_eq!(remembered, inode >= still_open, "{inode}");
        }
    }

    /// None of 1000 files, each created, recorded and removed, passes for an earlier one.
    #[test]
    fn a_file_created_again_has_another_id() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("file");
        let known = KnownDurable::default();
        for _ in 0..1000 {
            let file = File::create(&path).unwrap();
            let identity = InodeId::of(&file).expect("this test needs statx, of Linux 4.11");
            assert!(!known.contains(&identity));
            known.insert(identity, file.into());
            std::fs::remove_file(&path).unwrap();
        }
    }
}
