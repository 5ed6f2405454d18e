//! Passes let the small requests of an unloaded process skip the lock.
//!
//! A request that takes the lock leaves passes for its client: as many as the pacer would let go without a sample. The next
//! request that takes the lock reports the used ones. Passes expire within a second, so the pacer knows who is present.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tokio::time::Instant;

/// Clients that share a cell replace each other's passes, and take the lock.
const CELLS: usize = 256;

/// Each cell has four bytes that name a client, two for the second, one for used passes, and one for those that are left.
#[derive(Debug)]
pub(crate) struct Passes {
    cells: [AtomicU64; CELLS],
    since: Instant,
}

impl Passes {
    pub(crate) fn new() -> Self {
        Self {
            cells: [const { AtomicU64::new(0) }; CELLS],
            since: Instant::now(),
        }
    }

    fn cell(&self, client: u64, now: Instant) -> (&AtomicU64, u64) {
        let owner = (client >> 32) << 16 | ((now - self.since).as_secs() & 0xffff);
        (&self.cells[usize::from(client.to_le_bytes()[0])], owner)
    }

    /// Uses a pass, if the client has one.
    pub(crate) fn take(&self, client: u64, now: Instant) -> bool {
        let (cell, owner) = self.cell(client, now);
        let take = |it: u64| (it >> 16 == owner && it & 0xff > 0).then(|| it + 0x100 - 1);
        cell.try_update(Relaxed, Relaxed, take).is_ok()
    }

    /// Sets the number of the client's passes. Returns how many of the earlier ones it has used.
    pub(crate) fn replace(&self, client: u64, now: Instant, passes: u8) -> u8 {
        let (cell, owner) = self.cell(client, now);
        let before = cell.swap(owner << 16 | u64::from(passes), Relaxed);
        u8::from(before >> 32 == owner >> 16) * before.to_le_bytes()[1]
    }
}
