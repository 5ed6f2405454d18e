//! Calls to the disk, with a timeout, and the state of the disk.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_telemetry::metrics::DiskCacheMetrics;
use roadstead_util::{Alarm, Problem};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// A call that takes longer counts as hanging. A busy disk answers sooner, and a client waits longer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Threads for reads, and as many for writes: a disk that hangs leaves most of the runtime's hundred to other work.
const THREADS: usize = 16;
/// No blob is added for this long after a failure.
const PAUSE: Duration = Duration::from_secs(2);
/// The disk works again after this long without a failure, so that the log has no line for each of many.
const QUIET: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Disk {
    dir: PathBuf,
    metrics: DiskCacheMetrics,
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    /// Calls that have passed their timeout, and not returned.
    hanging: Arc<AtomicUsize>,
    /// The last failure, until the disk works again.
    failed_at: Mutex<Option<Instant>>,
    alarm: Alarm,
}

impl Disk {
    pub(crate) fn new(dir: &Path, metrics: DiskCacheMetrics) -> Self {
        Self {
            dir: dir.to_owned(),
            metrics,
            reads: Arc::new(Semaphore::new(THREADS)),
            writes: Arc::new(Semaphore::new(THREADS)),
            hanging: Arc::default(),
            failed_at: Mutex::default(),
            alarm: Alarm::default(),
        }
    }

    /// Runs a read. An error other than `TimedOut` concerns one file, and the caller reports it.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let result = self.run(&self.reads, call).await;
        result.inspect_err(|error| {
            if error.kind() == ErrorKind::TimedOut {
                self.failed(error);
            }
        })
    }

    /// Runs a write. Reports a failure, and then returns `None`.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let result = self.run(&self.writes, call).await;
        result.inspect_err(|error| self.failed(error)).ok()
    }

    async fn run<T: Send + 'static>(
        &self,
        threads: &Arc<Semaphore>,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let timed_out = || {
            let text = format!("the disk has not answered for {TIMEOUT:?}");
            io::Error::new(ErrorKind::TimedOut, text)
        };
        if self.is_hanging() {
            return Err(timed_out());
        }
        let deadline = Instant::now() + TIMEOUT;
        let Ok(Ok(thread)) = timeout_at(deadline, Arc::clone(threads).acquire_owned()).await else {
            return Err(timed_out());
        };
        let mut running = tokio::task::spawn_blocking(move || {
            let _thread = thread;
            call()
        });
        if let Ok(joined) = timeout_at(deadline, &mut running).await {
            return joined.map_err(io::Error::other)?;
        }
        let hanging = Arc::clone(&self.hanging);
        hanging.fetch_add(1, Ordering::SeqCst);
        tokio::spawn(async move {
            drop(running.await);
            hanging.fetch_sub(1, Ordering::SeqCst);
        });
        Err(timed_out())
    }

    pub(crate) fn is_hanging(&self) -> bool {
        self.hanging.load(Ordering::SeqCst) > 0
    }

    /// Whether a write is worth trying.
    pub(crate) fn takes_writes(&self) -> bool {
        !self.is_hanging() && self.failed_at.lock().is_none_or(|at| at.elapsed() >= PAUSE)
    }

    /// Whether the disk has failed, but not lately.
    pub(crate) fn may_have_recovered(&self) -> bool {
        self.failed_at
            .lock()
            .is_some_and(|at| at.elapsed() >= QUIET)
    }

    fn failed(&self, error: &io::Error) {
        self.metrics.failed();
        self.metrics.set_up(false);
        if self.failed_at.lock().replace(Instant::now()).is_none() {
            let dir = self.dir.display();
            tracing::warn!(%dir, %error, "the disk cache has failed: blobs come from the bucket until it works again");

            let sentence = format!(
                "The disk cache in {dir} has failed, so blobs come from the bucket: {error}"
            );
            self.alarm.raise(Problem::warning("disk cache", sentence));
        }
    }

    pub(crate) fn works(&self) {
        self.metrics.set_up(true);
        if self.failed_at.lock().take().is_some() {
            self.alarm.clear();
            tracing::info!(dir = %self.dir.display(), "the disk cache works again");
        }
    }
}
