//! Threads that each serve connections of their own.
//!
//! A runtime that shares tasks among threads pays for wake-ups and locks: a tenth to a fifth of a proxy's cost for a
//! small request. A gateway only forwards requests, and none of them blocks a thread for long. So each connection stays
//! on one thread, together with its upstream connections and timers. Registries compute and wait for disks, and use the
//! shared runtime.

use std::io;
use std::sync::Arc;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The threads stop when the last handle is dropped. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Workers {
    runtimes: Arc<[Arc<Handle>]>,
    _until_dropped: Arc<DropGuard>,
}

/// A connection's slot on a worker, until it is dropped: the references to a runtime count its connections.
pub(crate) type WorkerSlot = Arc<Handle>;

impl Workers {
    /// Starts this many threads, at least one.
    pub fn start(number: usize) -> io::Result<Self> {
        let stop = CancellationToken::new();
        let runtimes = (0..number.max(1)).map(|nth| start_worker(nth, stop.clone()));
        Ok(Self {
            runtimes: runtimes.collect::<io::Result<_>>()?,
            _until_dropped: Arc::new(stop.drop_guard()),
        })
    }

    /// Assigns the worker with the fewest connections.
    pub(crate) fn assign(&self) -> Option<WorkerSlot> {
        let runtimes = self.runtimes.iter();
        runtimes.min_by_key(|it| Arc::strong_count(it)).cloned()
    }
}

fn start_worker(nth: usize, stop: CancellationToken) -> io::Result<Arc<Handle>> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let worker = Arc::new(runtime.handle().clone());
    std::thread::Builder::new()
        .name(format!("serve-{nth}"))
        .spawn(move || {
            runtime.block_on(stop.cancelled());
            // A DNS lookup may still be running.
            runtime.shutdown_background();
        })?;
    Ok(worker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_goes_to_the_worker_with_the_fewest() {
        let workers = Workers::start(2).unwrap();
        let name = |slot: &WorkerSlot| {
            let (sender, receiver) = std::sync::mpsc::channel();
            slot.spawn(async move {
                let name = std::thread::current().name().map(str::to_owned);
                sender.send(name).unwrap();
            });
            receiver.recv().unwrap().unwrap()
        };
        let [first, second] = [(); 2].map(|()| workers.assign().unwrap());
        assert_eq!(name(&first), "serve-0");
        assert_eq!(name(&second), "serve-1");
        drop(second);
        let next = [(); 3].map(|()| name(&workers.assign().unwrap()));
        assert_eq!(next, ["serve-1", "serve-1", "serve-1"]);
    }

    #[test]
    fn workers_stop_with_their_last_handle() {
        let workers = Workers::start(1).unwrap();
        let slot = workers.assign().unwrap();
        let (sender, receiver) = std::sync::mpsc::channel::<()>();
        slot.spawn(async move {
            std::future::pending::<()>().await;
            drop(sender);
        });
        drop(workers);
        assert!(receiver.recv().is_err(), "the task was dropped");
    }
}
