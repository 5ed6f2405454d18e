//! Returns freed memory to the system.
//!
//! glibc keeps freed memory in several arenas, and returns only what is at their ends. After a burst of large
//! manifests it holds hundreds of MiB that are not used. So large blocks get memory of their own, which is returned
//! when they are freed, and `malloc_trim` returns the rest within milliseconds, except for the end of each thread's
//! arena. So there are few arenas.

use std::time::Duration;

use roadstead_util::spawn_worker;

/// Often enough for an operator who watches the memory after a burst, seldom enough to cost nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Memory below this size, in bytes, is not trimmed. An idle process has a fifth of it.
const LEFT_ALONE: u64 = 32 << 20;

/// Blocks above this size get memory of their own. More than the batches in which uploads are received, since new
/// memory costs more than reused memory: the kernel clears it. Without a fixed size, glibc raises its own up to 32 MiB.
#[cfg(target_env = "gnu")]
const LARGE_BLOCK: std::ffi::c_int = 1 << 20;

/// Free memory at the end of an arena that glibc keeps: a few batches. A fixed [`LARGE_BLOCK`] fixes this, too, at
/// 128 KiB, with which each batch would be returned and requested again.
#[cfg(target_env = "gnu")]
const KEPT_AT_END: std::ffi::c_int = 4 << 20;

/// One for each thread of the runtime, the main thread and the log's writer. Threads that wait for the disk share them.
/// glibc's own limit is eight for each processor of the host, and each arena keeps up to [`KEPT_AT_END`] for good.
#[cfg(target_env = "gnu")]
fn arenas() -> u16 {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    u16::try_from(processors + 2).unwrap_or(u16::MAX)
}

/// Has large blocks returned as soon as they are freed, and limits the arenas. Call it before the first thread starts.
#[cfg(target_env = "gnu")]
pub fn configure_allocator() {
    const M_TRIM_THRESHOLD: std::ffi::c_int = -1;
    const M_MMAP_THRESHOLD: std::ffi::c_int = -3;
    const M_ARENA_MAX: std::ffi::c_int = -8;
    #[expect(
        unsafe_code,
        reason = "the C library has no other way, and no crate wraps this one"
    )]
    // SAFETY: mallopt(3) takes any numbers, and refuses those that it does not know. It is called before any thread
    // starts, since it does not lock.
    unsafe extern "C" {
        safe fn mallopt(parameter: std::ffi::c_int, value: std::ffi::c_int) -> std::ffi::c_int;
    }
    // Refused, they only cost memory.
    let _accepted = mallopt(M_MMAP_THRESHOLD, LARGE_BLOCK);
    let _accepted = mallopt(M_TRIM_THRESHOLD, KEPT_AT_END);
    let _accepted = mallopt(M_ARENA_MAX, arenas().into());
}

/// Other C libraries keep less memory.
#[cfg(not(target_env = "gnu"))]
pub fn configure_allocator() {}

/// Returns freed memory regularly.
pub(crate) fn return_periodically() {
    spawn_worker("memory", async {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;

            // Allocations of other threads may wait meanwhile, so this does not run on a thread of the runtime.
            let before = resident();
            if before >= LEFT_ALONE && tokio::task::spawn_blocking(trim).await.is_ok() {
                let returned = before.saturating_sub(resident());
                tracing::debug!(returned, "returned freed memory to the system");
            }
        }
    });
}

/// Resident memory without mapped files, in bytes.
fn resident() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let mut pages = pages.split(' ').skip(1).map(str::parse::<u64>);
    let (Some(Ok(resident)), Some(Ok(of_files))) = (pages.next(), pages.next()) else {
        return 0;
    };
    resident.saturating_sub(of_files) * rustix::param::page_size() as u64
}

#[cfg(target_env = "gnu")]
fn trim() {
    #[expect(
        unsafe_code,
        reason = "the C library has no other way, and no crate wraps this one"
    )]
    // SAFETY: malloc_trim(3) takes any number, may be called by any thread at any time, and touches free memory alone.
    unsafe extern "C" {
        safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
    }
    let _whether_any_was_returned = malloc_trim(0);
}

/// Other C libraries keep less memory.
#[cfg(not(target_env = "gnu"))]
fn trim() {}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: usize = 64 * 1024;

    /// The tests measure the whole process.
    static ALONE: std::sync::Mutex<()> = std::sync::Mutex::new(());

    /// As when the disk is slow, and each request has a thread that waits for it.
    #[cfg(target_env = "gnu")]
    #[test]
    fn memory_that_many_threads_have_freed_is_returned() {
        let _alone = ALONE.lock();
        configure_allocator();
        // As many as glibc would give an arena each.
        let threads = 8 * usize::from(arenas() - 2);
        // A thread's start and end allocate small blocks. One behind the pieces would keep them in the arena until its next
        // large block is freed, which a server soon does, and this test never.
        let together = std::sync::Barrier::new(threads);
        let before = resident();
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    let mut pieces: Vec<Vec<u8>> = Vec::with_capacity(48);
                    together.wait();
                    pieces.extend((0..48).map(|_| vec![7; PIECE]));
                    together.wait();
                    drop(pieces);
                    together.wait();
                });
            }
        });
        trim();
        let kept = resident().saturating_sub(before);
        let ends = u64::from(arenas()) * u64::from(KEPT_AT_END.unsigned_abs());
        assert!(kept < ends, "{} MiB are kept", kept >> 20);
    }

    /// Every other of many small pieces is freed, so that no free memory is at the end of an arena.
    #[test]
    fn free_memory_between_used_blocks_is_returned() {
        let _alone = ALONE.lock();
        let mut pieces: Vec<Vec<u8>> = (0..2000).map(|_| vec![7; PIECE]).collect();
        let full = resident();
        let mut nth = 0;
        pieces.retain(|_| {
            nth += 1;
            nth % 2 == 0
        });
        trim();
        let freed = (pieces.len() * PIECE) as u64;
        assert!(resident() < full - freed / 2, "{full} then {}", resident());
    }
}
