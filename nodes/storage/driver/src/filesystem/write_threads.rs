//! The threads on which a directory is changed. A system call that hangs keeps its thread, and a frozen disk still answers
//! reads. So writes get only a part of the runtime's blocking threads, and pulls and listings keep the rest.

use std::sync::Arc;
use std::time::Duration;

use roadstead_util::{PendingWrites, Problems};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, spawn_blocking};

use super::{cut_off, joined};
use crate::StoreError;

/// The blocking threads of a runtime with tokio's defaults, as commands have it.
const DEFAULT_THREADS: usize = 512;

/// A slow disk is faster than these, so a large write does not count as hanging.
const TIME_PER_FILE: Duration = Duration::from_millis(100);
const BYTES_PER_SECOND: u64 = 5 << 20;

/// The amount of work in one write, which tells from when on it hangs.
#[derive(Debug, Clone, Copy)]
pub(super) enum WriteSize {
    Files(usize),
    Bytes(u64),
    /// It may take any time, as the removal of a tree does.
    Unknown,
}

impl WriteSize {
    fn patience(self) -> Option<Duration> {
        let work = match self {
            Self::Files(count) => TIME_PER_FILE * u32::try_from(count).ok()?,
            Self::Bytes(bytes) => Duration::from_secs(bytes / BYTES_PER_SECOND),
            Self::Unknown => return None,
        };
        Some(PendingWrites::PATIENCE + work)
    }
}

#[derive(Debug)]
pub(super) struct WriteThreads {
    free: Arc<Semaphore>,
    pending: PendingWrites,
}

impl Default for WriteThreads {
    fn default() -> Self {
        Self {
            free: Arc::new(Semaphore::new(share_of(DEFAULT_THREADS))),
            pending: Problems::current().pending_writes(),
        }
    }
}

impl WriteThreads {
    /// To be called before the first write.
    pub(super) fn fit_into(&self, blocking_threads: usize) {
        self.free.forget_permits(Semaphore::MAX_PERMITS);
        self.free.add_permits(share_of(blocking_threads));
    }

    /// Runs the work as soon as a thread is free, also if the handle is dropped.
    pub(super) fn start<T: Send + 'static>(
        &self,
        size: WriteSize,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> JoinHandle<Result<T, StoreError>> {
        let pending = size.patience().map(|patience| self.pending.begin(patience));
        let run = move |thread| {
            spawn_blocking(move || {
                let _until_the_end = (thread, pending);
                work()
            })
        };

        let free = Arc::clone(&self.free);
        match Arc::clone(&free).try_acquire_owned() {
            Ok(thread) => run(thread),
            Err(_all_taken) => tokio::spawn(async move {
                let thread = free.acquire_owned().await.map_err(cut_off)?;
                joined(run(thread).await)
            }),
        }
    }
}

/// Three quarters: writes wait for syncs, while most reads come from memory.
fn share_of(blocking_threads: usize) -> usize {
    (blocking_threads - blocking_threads / 4).min(Semaphore::MAX_PERMITS)
}
