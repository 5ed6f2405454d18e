//! Reads requests from the store, and writes the responses.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use roadstead_metadata_client::SINGLE_NODE_EPOCH;
use roadstead_storage_driver::{Driver, Expected, StoreError, StorePath};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::super::collector::Collector;
use super::super::coordinator::StopReason;
use super::super::request_queue::{DONE, FAILED, GcCommand, GcRequest};
use super::{
    ACCEPTED, CANCEL, PAGE_LIMIT, REQUEST, REQUEST_LIMIT, RESPONSES, RequestFile, page_path, path,
    read_request, remove, write,
};

/// Limit of the pages that an interrupted response may have.
const PAGES: usize = 100_000;

/// An older request without a response is discarded: its client has given up.
const REQUEST_LIFETIME: Duration = Duration::from_mins(10);

/// Lines within this time share a page.
const PAGE_TIME: Duration = Duration::from_secs(1);

/// Attempts to write a page, and the pause between them.
const WRITE_ATTEMPTS: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The response that this node is writing.
struct ActiveResponse {
    request: RequestFile,
    writing: JoinHandle<()>,
}

impl Collector {
    /// Reads requests from the store and forwards them, until cancelled. Each check costs two requests to the store.
    pub async fn read_store_requests(
        &self,
        interval: Duration,
        requests: mpsc::Sender<GcRequest>,
        cancelled: CancellationToken,
    ) {
        let mut active = None;
        while cancelled
            .run_until_cancelled(sleep(interval))
            .await
            .is_some()
        {
            let check = self.check_store(&requests, &mut active);
            if let Some(Err(error)) = cancelled.run_until_cancelled(check).await {
                tracing::debug!(%error, "could not check the storage for requests to collect garbage");
            }
        }
    }

    async fn check_store(
        &self,
        requests: &mpsc::Sender<GcRequest>,
        active: &mut Option<ActiveResponse>,
    ) -> Result<(), StopReason> {
        let Some(epoch) = self.lease.epoch() else {
            return Ok(());
        };
        if epoch != SINGLE_NODE_EPOCH && !self.state.may_lead(epoch).await? {
            return Ok(());
        }
        self.check_cancellation(requests).await?;
        let Some((request, content)) = read_request(&*self.store).await? else {
            return Ok(());
        };
        let is_active = |active: &ActiveResponse| {
            active.request.id == request.id && !active.writing.is_finished()
        };
        if active.as_ref().is_some_and(is_active) {
            return Ok(());
        }
        if let Some(page) = self.first_page(&request, &content).await? {
            *active = Some(self.respond(request, content, page, requests).await);
        }
        Ok(())
    }

    async fn check_cancellation(
        &self,
        requests: &mpsc::Sender<GcRequest>,
    ) -> Result<(), StopReason> {
        let cancel = path(CANCEL)?;
        if self.store.get(&cancel, REQUEST_LIMIT).await.is_ok() {
            let (output, _no_reader) = mpsc::unbounded_channel();
            let request = GcRequest {
                command: GcCommand::Cancel,
                untagged: false,
                output,
            };
            // If it cannot be forwarded, the file stays for the next check.
            if requests.send(request).await.is_ok() {
                remove(&*self.store, &cancel).await?;
            }
        }
        Ok(())
    }

    /// The page with which the response begins or continues: another node may have written the pages before it. `None`
    /// for an expired request.
    async fn first_page(
        &self,
        request: &RequestFile,
        content: &Bytes,
    ) -> Result<Option<u64>, StopReason> {
        let responses = path(RESPONSES)?;
        let own = request.id.to_string();
        for response in list(&*self.store, &responses).await? {
            if let (true, Ok(stale)) = (response != own, responses.join(&response)) {
                remove(&*self.store, &stale).await?;
            }
        }
        let pages = match responses.join(&own) {
            Ok(own) => list(&*self.store, &own).await?,
            Err(_invalid) => return Ok(None),
        };
        let last = pages.last().and_then(|page| page.parse::<u64>().ok());
        if let Some(last) = last {
            return Ok(Some(last + 1));
        }
        let requested = self.store.stat(&path(REQUEST)?).await?.modified;
        let now = SystemTime::from(self.metadata.now().await?);
        let age = requested.and_then(|requested| now.duration_since(requested).ok());
        if age.is_some_and(|age| age > REQUEST_LIFETIME) {
            self.store
                .remove_if(&path(REQUEST)?, Expected::Content(content))
                .await?;
            return Ok(None);
        }
        Ok(Some(0))
    }

    async fn respond(
        &self,
        request: RequestFile,
        content: Bytes,
        next_page: u64,
        requests: &mpsc::Sender<GcRequest>,
    ) -> ActiveResponse {
        let (output, lines) = mpsc::unbounded_channel();
        let _has_reader = output.send(ACCEPTED.to_owned());
        let retention = request.retention.as_deref().map(str::parse);
        let forwarded = GcRequest {
            command: match retention {
                Some(Ok(command)) => GcCommand::Retention(command),
                // A command of a later version does no harm as a preview.
                Some(Err(_)) => GcCommand::Preview,
                None if !request.repairs.is_empty() => GcCommand::Repair(request.repairs.clone()),
                None if request.dry_run => GcCommand::Preview,
                None => GcCommand::Collect,
            },
            untagged: request.untagged,
            output,
        };
        let writer = ResponseWriter {
            store: Arc::clone(&self.store),
            id: request.id,
            next_page,
        };
        // If this node has stopped collecting, the request is dropped, and another node responds.
        let _stopped = requests.send(forwarded).await;
        let writing = tokio::spawn(writer.write(lines, content));
        ActiveResponse { request, writing }
    }
}

async fn list(store: &dyn Driver, directory: &StorePath) -> Result<Vec<String>, StoreError> {
    match store.list(directory, None, PAGES).await {
        Err(StoreError::NotFound(_)) => Ok(Vec::new()),
        entries => Ok(entries?.into_iter().map(|entry| entry.name).collect()),
    }
}

struct ResponseWriter {
    store: Arc<dyn Driver>,
    id: uuid::Uuid,
    next_page: u64,
}

impl ResponseWriter {
    /// Writes the output up to its last line, and removes the request. Without a last line, the request stays, and the
    /// next leading node continues the response.
    async fn write(mut self, mut lines: mpsc::UnboundedReceiver<String>, request: Bytes) {
        while let Some(first) = lines.recv().await {
            let mut page = first;
            let until = Instant::now() + PAGE_TIME;
            let mut is_complete = is_last(&page);
            while !is_complete
                && page.len() < PAGE_LIMIT
                && let Ok(Some(line)) = timeout_at(until, lines.recv()).await
            {
                is_complete = is_last(&line);
                page.push('\n');
                page.push_str(&line);
            }
            if page.ends_with(&lead_lost()) {
                return;
            }
            if let Err(error) = self.write_page(page.into()).await {
                tracing::warn!(%error, "could not write the output of a requested garbage collection to the storage");
                return;
            }
            if is_complete {
                self.remove_request(&request).await;
                return;
            }
        }
    }

    async fn remove_request(&self, request: &Bytes) {
        let removed = match path(REQUEST) {
            Ok(path) => {
                self.store
                    .remove_if(&path, Expected::Content(request))
                    .await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = removed {
            tracing::warn!(%error, "could not remove a completed request for a garbage collection from the storage; it may run again");
        }
    }

    async fn write_page(&mut self, page: Bytes) -> Result<(), StoreError> {
        let path = page_path(self.id, self.next_page)?;
        let mut written = Ok(());
        for _ in 0..WRITE_ATTEMPTS {
            written = write(&*self.store, path.clone(), page.clone()).await;
            if written.is_ok() {
                self.next_page += 1;
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
        written
    }
}

fn is_last(line: &str) -> bool {
    line == DONE || line.starts_with(FAILED)
}

/// The last line of a node that has lost the lead. It is not written: the next leading node responds.
fn lead_lost() -> String {
    format!("{FAILED}{}", StopReason::NotLeading)
}
