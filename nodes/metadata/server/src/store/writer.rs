//! The thread that writes the raft log. Waiting writes share one transaction.

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use redb::WriteTransaction;
use roadstead_telemetry::metrics::MemberMetrics;
use tokio::sync::{mpsc, oneshot, watch};

use super::MemberStoreError;
use super::disk::{Disk, LOG, META};
use super::health::{HANGS_AFTER, WriteTimes};
use crate::types::TypeConfig;

/// Writes in one transaction at most, which bounds the time until the first of them is synced.
const BATCH: usize = 64;

/// One change of the file.
pub(super) enum LogWrite {
    /// Encoded entries by index.
    Append(Vec<(u64, Vec<u8>)>),
    /// Removes entries from this index on.
    Truncate(u64),
    /// Removes entries up to this index; with the encoded id of the last one.
    Purge(u64, Vec<u8>),
    /// Single values by name.
    Set(Vec<(&'static str, Vec<u8>)>),
}

/// The receiver of a write's result.
pub(super) enum Completion {
    Raft(IOFlushed<TypeConfig>),
    Caller(oneshot::Sender<io::Result<()>>),
}

type WriteRequest = (LogWrite, Option<Completion>);

#[derive(Debug)]
pub(super) struct LogWriter {
    requests: Option<mpsc::UnboundedSender<WriteRequest>>,
    thread: Option<JoinHandle<()>>,
    pub(super) status: Arc<WriterStatus>,
}

/// The thread's reports.
#[derive(Debug, Default)]
pub(super) struct WriterStatus {
    /// The reason of the first failed write. None follows it.
    pub(super) failure: watch::Sender<Option<String>>,
    pub(super) metrics: OnceLock<MemberMetrics>,
    pub(super) times: Mutex<WriteTimes>,
}

impl LogWriter {
    pub(super) fn start(disk: Arc<Disk>) -> io::Result<Self> {
        let (mut this, mut writer) = Self::of(disk);
        let thread = std::thread::Builder::new()
            .name("raft-log".to_owned())
            .spawn(move || {
                while let Some(first) = writer.queue.blocking_recv() {
                    writer.write(first);
                }
            })?;
        this.thread = Some(thread);
        Ok(this)
    }

    /// Writes in a task, with a delay before each transaction. Writes that are pending when the disk is lost get no
    /// answer.
    pub(super) fn paced(disk: Arc<Disk>, pace: super::WriteDelay) -> Self {
        let (this, mut writer) = Self::of(disk);
        tokio::spawn(async move {
            while let Some(first) = writer.queue.recv().await {
                tokio::time::sleep(pace()).await;
                writer.write(first);
            }
        });
        this
    }

    fn of(disk: Arc<Disk>) -> (Self, WriterThread) {
        let (requests, queue) = mpsc::unbounded_channel();
        let status = Arc::default();
        let this = Self {
            requests: Some(requests),
            thread: None,
            status: Arc::clone(&status),
        };
        let writer = WriterThread {
            disk,
            queue,
            status,
        };
        (this, writer)
    }

    /// Queues a write, after all earlier ones.
    pub(super) fn submit(&self, task: LogWrite, waiting: Option<Completion>) {
        let sent = match &self.requests {
            Some(requests) => requests.send((task, waiting)).map_err(|unsent| unsent.0.1),
            None => Err(waiting),
        };
        if let Err(Some(waiting)) = sent {
            waiting.complete(Err(io::Error::other("the log is closed")));
        }
    }

    /// Queues a write, and waits until it is durable.
    pub(super) async fn write(&self, task: LogWrite) -> io::Result<()> {
        let (done, waiting) = oneshot::channel();
        self.submit(task, Some(Completion::Caller(done)));
        waiting.await.map_err(io::Error::other)?
    }
}

impl Drop for LogWriter {
    /// Closes the file with the last handle, so that it can be opened again. A disk that hangs is left behind.
    fn drop(&mut self) {
        self.requests = None;
        let (thread, mut pauses) = (self.thread.take(), 0..HANGS_AFTER.as_millis());
        while thread.as_ref().is_some_and(|it| !it.is_finished()) {
            if pauses.next().is_none() {
                return;
            }
            std::thread::park_timeout(Duration::from_millis(1));
        }
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the thread that writes the raft log has failed");
        }
    }
}

impl Completion {
    fn complete(self, result: io::Result<()>) {
        match self {
            Self::Raft(flushed) => flushed.io_completed(result),
            Self::Caller(caller) => {
                let _caller_gone = caller.send(result);
            }
        }
    }
}

/// The state of the writer thread.
struct WriterThread {
    disk: Arc<Disk>,
    queue: mpsc::UnboundedReceiver<WriteRequest>,
    status: Arc<WriterStatus>,
}

impl WriterThread {
    /// Writes this request and all that are waiting.
    fn write(&mut self, first: WriteRequest) {
        let more = std::iter::from_fn(|| self.queue.try_recv().ok()).take(BATCH - 1);
        let (tasks, waiting): (Vec<LogWrite>, Vec<_>) = std::iter::once(first).chain(more).unzip();
        let (status, mut failure) = (&self.status, self.status.failure.borrow().clone());
        if failure.is_none() {
            status.times.lock().begin();
            failure = commit(&self.disk, &tasks).err().map(|it| it.to_string());
            let took = status.times.lock().end();
            if let Some(reason) = &failure {
                tracing::error!(error = %reason, "cannot write the raft log: this member stops");
                status.failure.send_replace(failure.clone());
            } else if let Some(metrics) = status.metrics.get() {
                metrics.synced(took);
            }
        }
        for waiting in waiting.into_iter().flatten() {
            let failure = failure.clone().map(io::Error::other);
            waiting.complete(failure.map_or(Ok(()), Err));
        }
    }
}

fn commit(disk: &Disk, tasks: &[LogWrite]) -> Result<(), MemberStoreError> {
    let write = disk.database.begin_write()?;
    for task in tasks {
        write_one(&write, task)?;
    }
    write.commit()?;
    Ok(())
}

fn write_one(write: &WriteTransaction, task: &LogWrite) -> Result<(), MemberStoreError> {
    match task {
        LogWrite::Append(entries) => {
            let mut log = write.open_table(LOG)?;
            for (index, bytes) in entries {
                log.insert(index, bytes.as_slice())?;
            }
        }
        LogWrite::Truncate(from) => write.open_table(LOG)?.retain_in(*from.., |_, _| false)?,
        LogWrite::Purge(upto, id) => {
            write.open_table(LOG)?.retain_in(..=*upto, |_, _| false)?;
            write
                .open_table(META)?
                .insert(super::disk::PURGED, id.as_slice())?;
        }
        LogWrite::Set(values) => {
            let mut meta = write.open_table(META)?;
            for (name, bytes) in values {
                meta.insert(*name, bytes.as_slice())?;
            }
        }
    }
    Ok(())
}
