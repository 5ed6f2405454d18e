//! Bounds on the memory of all requests together, for content that must be in memory as a whole.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::error::RegistryError;

/// Content up to this size needs no permit: nearly all manifests and lists.
pub const SMALL: usize = 64 * 1024;

/// Lists that are made at a time: the data for a list takes several times its length.
const LONG_LISTS: usize = 8;
const LONG_REFERRERS: usize = 2;

/// Time that a request waits for memory before it is refused.
const WITHIN: Duration = Duration::from_secs(20);

/// Memory in KiB, shared by all requests.
#[derive(Debug, Clone)]
pub struct MemoryBudget {
    kib: Arc<Semaphore>,
    all: u32,
}

/// Releases its memory when dropped.
#[derive(Debug)]
pub struct MemoryPermit(
    #[expect(dead_code, reason = "held until it is dropped")] OwnedSemaphorePermit,
);

impl MemoryBudget {
    pub fn of_kib(all: u32) -> Self {
        Self {
            kib: Arc::new(Semaphore::new(all as usize)),
            all,
        }
    }

    /// Waits for memory. Only for work that releases it at its own pace and not at a client's.
    pub async fn wait(&self, bytes: u64) -> Result<MemoryPermit, RegistryError> {
        let permit = Arc::clone(&self.kib).acquire_many_owned(self.permits(bytes));
        match timeout(WITHIN, permit).await {
            Ok(Ok(permit)) => Ok(MemoryPermit(permit)),
            Ok(Err(_)) | Err(_) => Err(RegistryError::Busy(
                "too many large manifests are being read",
            )),
        }
    }

    /// Wraps bytes so that they count against the budget until they are dropped. `None` if the budget has no room.
    pub fn hold(&self, bytes: Vec<u8>) -> Option<Bytes> {
        let permits = self.permits(bytes.len() as u64);
        let permit = Arc::clone(&self.kib).try_acquire_many_owned(permits).ok()?;
        Some(Bytes::from_owner(BudgetedBytes {
            bytes,
            _permit: MemoryPermit(permit),
        }))
    }

    /// Content larger than the budget takes all of it.
    fn permits(&self, bytes: u64) -> u32 {
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(self.all);
        kib.clamp(1, self.all)
    }
}

/// Limits how many long lists are made at a time.
#[derive(Debug)]
pub struct Slots {
    long_lists: Semaphore,
    long_referrers: Semaphore,
}

/// A slot that a request takes when its list turns out to be long.
#[derive(Debug)]
pub struct Slot<'a> {
    slots: &'a Semaphore,
    busy: &'static str,
    acquired: OnceCell<SemaphorePermit<'a>>,
}

impl Default for Slots {
    fn default() -> Self {
        Self::new()
    }
}

impl Slots {
    pub fn new() -> Self {
        Self {
            long_lists: Semaphore::new(LONG_LISTS),
            long_referrers: Semaphore::new(LONG_REFERRERS),
        }
    }

    /// The slot that a request needs for a list of more than a few names.
    pub fn long_list(&self) -> Slot<'_> {
        Slot::at(&self.long_lists, "too many long lists are requested")
    }

    /// The slot that a request needs for large referrers: each can be as long as a manifest.
    pub fn long_referrers(&self) -> Slot<'_> {
        Slot::at(
            &self.long_referrers,
            "too many long lists of referrers are requested",
        )
    }
}

impl<'a> Slot<'a> {
    fn at(slots: &'a Semaphore, busy: &'static str) -> Self {
        Self {
            slots,
            busy,
            acquired: OnceCell::new(),
        }
    }

    /// Waits for the slot, unless this request has it already. Dropping `self` releases it.
    pub async fn acquire(&self) -> Result<(), RegistryError> {
        let acquire = || async {
            match timeout(WITHIN, self.slots.acquire()).await {
                Ok(Ok(slot)) => Ok(slot),
                Ok(Err(_)) | Err(_) => Err(RegistryError::Busy(self.busy)),
            }
        };
        self.acquired.get_or_try_init(acquire).await.map(drop)
    }
}

struct BudgetedBytes {
    bytes: Vec<u8>,
    _permit: MemoryPermit,
}

impl AsRef<[u8]> for BudgetedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn memory_is_released_with_the_last_reference() {
        let budget = MemoryBudget::of_kib(4);
        let bytes = budget.hold(vec![b'x'; 3 << 10]).unwrap();
        let part = bytes.slice(5..6);
        assert!(budget.hold(vec![0; 2 << 10]).is_none());
        assert!(matches!(
            budget.wait(2 << 10).await,
            Err(RegistryError::Busy(_))
        ));
        drop(bytes);
        assert!(budget.hold(vec![0; 2 << 10]).is_none());
        drop(part);
        // More than the budget takes all of it.
        let all = budget.wait(1 << 40).await.unwrap();
        assert!(budget.hold(vec![0]).is_none());
        drop(all);
        assert!(budget.hold(vec![0]).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slot_is_acquired_once_and_released() {
        let slots = Slots::new();
        let acquired: Vec<Slot<'_>> = (0..LONG_REFERRERS)
            .map(|_| slots.long_referrers())
            .collect();
        for slot in &acquired {
            slot.acquire().await.unwrap();
            slot.acquire().await.unwrap();
        }
        let late = slots.long_referrers();
        assert!(matches!(late.acquire().await, Err(RegistryError::Busy(_))));
        drop(acquired);
        late.acquire().await.unwrap();
    }
}
