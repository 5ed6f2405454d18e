//! Writes, reads and removes the files of intents.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use roadstead_machine::Timestamp;
use roadstead_storage_driver::layout::own::INTENTS;
use roadstead_storage_driver::{Driver, Optional as _, StoreError, StoreKind, StorePath, budget};
use roadstead_util::{LogContext, Supervisor, Worker, scaled};
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio::time::sleep;

use super::Doubtful;
use crate::AT_ONCE;
use crate::change::ChangeRecord;
use crate::files::{new_name, time_in};

/// The largest file that is read, in bytes: enough for the deletion of a million tags.
const LIMIT: usize = 256 << 20;

/// Files that are written at a time. Further records wait, and share the next file. A second sync would only queue behind the first,
/// while a bucket's requests do not delay each other.
const WRITES_TO_DIRECTORY: usize = 1;
const WRITES_TO_BUCKET: usize = 32;

/// A write without an answer may take effect for this long, so its file is removed afterwards.
const LATE_WRITE: Duration = Duration::from_secs(30);

/// The intents of this process.
pub(crate) struct Intents {
    pub(super) store: Arc<dyn Driver>,
    waiting: Mutex<Vec<WaitingRecord>>,
    writes: Semaphore,
    /// The files that this process has written or adopted, and not removed yet.
    held: Mutex<HashSet<StorePath>>,
    /// Those of them whose records have all ended.
    ended: Mutex<Vec<StorePath>>,
    is_removing: watch::Sender<bool>,
    pub(super) doubtful: Mutex<Vec<Doubtful>>,
    pub(super) doubted: Notify,
    workers: Supervisor,
}

struct WaitingRecord {
    record: ChangeRecord,
    written: oneshot::Sender<Result<Arc<IntentFile>, StoreError>>,
}

/// A stored file. It is removed when the last of its records lets go of it, but not when the whole journal is dropped.
pub(crate) struct IntentFile {
    path: StorePath,
    intents: Weak<Intents>,
}

#[derive(Debug)]
pub struct IntentFileName {
    pub(super) path: StorePath,
    pub written: Timestamp,
    /// The epoch of the writer's lease in the store.
    pub epoch: u64,
}

impl IntentFileName {
    fn parse(path: StorePath) -> Option<Self> {
        let (_id, epoch) = path.name().rsplit_once('-')?;
        Some(Self {
            written: time_in(path.name())?,
            epoch: epoch.parse().ok()?,
            path,
        })
    }
}

impl Drop for IntentFile {
    fn drop(&mut self) {
        if let Some(intents) = self.intents.upgrade() {
            intents.remove_soon(self.path.clone());
        }
    }
}

impl Intents {
    pub(crate) fn new(store: Arc<dyn Driver>) -> Arc<Self> {
        let writes = match store.kind() {
            StoreKind::Bucket => WRITES_TO_BUCKET,
            StoreKind::Directory | StoreKind::Memory => WRITES_TO_DIRECTORY,
        };
        Arc::new(Self {
            store,
            waiting: Mutex::default(),
            writes: Semaphore::new(writes),
            held: Mutex::default(),
            ended: Mutex::default(),
            is_removing: watch::Sender::new(false),
            doubtful: Mutex::default(),
            doubted: Notify::new(),
            workers: Supervisor::default(),
        })
    }

    /// Stores a record durably. The first caller that gets a turn writes the records of all that wait.
    pub(super) async fn write(
        self: &Arc<Self>,
        record: ChangeRecord,
        epoch: u64,
    ) -> Result<Arc<IntentFile>, StoreError> {
        // From here on the request runs to its end, so its client cannot fail the records of others by leaving.
        budget::begin_write()?;

        let (written, mut result) = oneshot::channel();
        self.waiting.lock().push(WaitingRecord { record, written });

        let received = tokio::select! {
            biased;
            received = &mut result => received,
            turn = self.writes.acquire() => {
                self.write_waiting(epoch).await;
                drop(turn);
                result.await
            }
        };
        received.map_err(|ended| StoreError::other("recording a change".to_owned(), ended))?
    }

    async fn write_waiting(self: &Arc<Self>, epoch: u64) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        if waiting.is_empty() {
            return;
        }

        let records: Vec<&ChangeRecord> = waiting.iter().map(|one| &one.record).collect();
        let file = self.write_file(&records, epoch).await;

        for WaitingRecord { written, .. } in waiting {
            let result = file.as_ref().map(Arc::clone).map_err(StoreError::duplicate);
            let _or_caller_has_ended = written.send(result);
        }
    }

    async fn write_file(
        self: &Arc<Self>,
        records: &[&ChangeRecord],
        epoch: u64,
    ) -> Result<Arc<IntentFile>, StoreError> {
        let content = serde_json::to_vec(records)
            .map_err(|cause| StoreError::other("encoding a change".to_owned(), cause))?;
        let path = INTENTS.join(&format!("{}-{epoch}", new_name()))?;

        // Held before it exists, so that a search of this process never takes it for abandoned.
        self.held.lock().insert(path.clone());
        let mut file = IntentFile {
            path,
            intents: Arc::downgrade(self),
        };

        match self.store.put_one(&file.path, content.into()).await {
            Ok(()) => Ok(Arc::new(file)),
            Err(error) if error.is_write_refused() || error.is_outage() => {
                self.held.lock().remove(&file.path);
                file.intents = Weak::new();
                Err(error)
            }
            Err(error) => {
                let removing = async move {
                    sleep(scaled(LATE_WRITE)).await;
                    drop(file);
                };
                LogContext::none().in_scope(|| self.workers.spawn("history", removing));
                Err(error)
            }
        }
    }

    /// `None` if this process holds the file already.
    pub(super) fn hold(self: &Arc<Self>, path: StorePath) -> Option<Arc<IntentFile>> {
        let is_new = self.held.lock().insert(path.clone());
        let intents = Arc::downgrade(self);
        is_new.then(|| Arc::new(IntentFile { path, intents }))
    }

    pub(super) async fn list_others(&self) -> Result<Vec<IntentFileName>, StoreError> {
        let mut files = list(&*self.store).await?;

        let held = self.held.lock();
        files.retain(|file| !held.contains(&file.path));
        Ok(files)
    }

    fn remove_soon(self: Arc<Self>, path: StorePath) {
        let mut ended = self.ended.lock();
        ended.push(path);

        // Without a runtime the process is ending, and the next one finds the file.
        if tokio::runtime::Handle::try_current().is_ok() && !self.is_removing.send_replace(true) {
            drop(ended);
            let removing = Arc::clone(&self).keep_removing();
            LogContext::none().in_scope(|| self.workers.spawn("history", removing));
        }
    }

    async fn keep_removing(self: Arc<Self>) {
        let failure = "could not remove the records of finished changes, and keeps trying";
        let worker = Worker::new("history", failure);

        loop {
            let paths = {
                let mut ended = self.ended.lock();
                self.is_removing.send_replace(!ended.is_empty());
                std::mem::take(&mut *ended)
            };
            if paths.is_empty() {
                return;
            }

            // If the store refuses, a later search finds the files, and that their changes have entries.
            let removing = || async { self.store.remove_files(&paths).await.unless_refused() };
            worker.retry(removing).await;

            let mut held = self.held.lock();
            for path in &paths {
                held.remove(path);
            }
        }
    }

    pub(crate) async fn removals_ended(&self) {
        let mut is_removing = self.is_removing.subscribe();
        let _sender_is_alive = is_removing.wait_for(|is_so| !is_so).await;
    }
}

async fn list(store: &dyn Driver) -> Result<Vec<IntentFileName>, StoreError> {
    let paths = store.list_paths(&INTENTS).await?;
    Ok(paths
        .into_iter()
        .filter_map(IntentFileName::parse)
        .collect())
}

/// A file that is gone or damaged has no records.
pub(super) async fn read(
    store: &dyn Driver,
    path: &StorePath,
) -> Result<Vec<ChangeRecord>, StoreError> {
    let Some(content) = store.get_lenient(path, LIMIT).await? else {
        return Ok(Vec::new());
    };

    Ok(serde_json::from_slice(&content).unwrap_or_else(|error| {
        tracing::warn!(%error, %path, "the record of an interrupted change is damaged, so the history may lack that change");
        Vec::new()
    }))
}

pub(crate) async fn read_all(store: &dyn Driver) -> Result<Vec<ChangeRecord>, StoreError> {
    let files = stream::iter(list(store).await?);
    let reads = files.map(|file| async move { read(store, &file.path).await });
    reads.buffered(AT_ONCE).try_concat().await
}
