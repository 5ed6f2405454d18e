//! Requests for a collection through files in the store: from `garbage-collect` to the registry that serves the store.
//!
//! ```text
//! /roadstead/collect/asked           the request, until its response is complete
//! /roadstead/collect/cancel          a request to cancel the collection
//! /roadstead/collect/said/ID/N       the pages of the response
//! ```
//! A client that can write here can also remove all content, so a request needs no further right. No removal depends on
//! these files: a late, torn or repeated one costs a line of output.

mod responder;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_storage_driver::{Driver, Put, StoreError, StorePath};
use roadstead_verify::Repair;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::retention::RetentionCommand;

const REQUEST: &str = "/roadstead/collect/asked";
const CANCEL: &str = "/roadstead/collect/cancel";
const RESPONSES: &str = "/roadstead/collect/said";

/// Limits of a request and of a page, in bytes.
const REQUEST_LIMIT: usize = 1 << 16;
const PAGE_LIMIT: usize = 1 << 20;

/// How long a client waits for the first line: a paused node loses its lease first, and another node reads the request.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// Interval of the check for the next page: in the first minute, and during a long collection.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const LATER_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The first line of each response. Clients of earlier versions hide exactly this text.
const ACCEPTED: &str = "the registry that serves the storage has heard it";

/// The content of the request file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RequestFile {
    id: uuid::Uuid,
    dry_run: bool,
    untagged: bool,
    /// A command for retention instead of a collection. Earlier versions do not know it: so it comes with `dry_run`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retention: Option<String>,
    /// Repairs instead of a collection, also with `dry_run`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    repairs: Vec<Repair>,
}

impl RequestFile {
    fn asks_for_the_same(&self, other: &Self) -> bool {
        let Self {
            id: _,
            dry_run,
            untagged,
            retention,
            repairs,
        } = self;
        (*dry_run, *untagged, retention) == (other.dry_run, other.untagged, &other.retention)
            && *repairs == other.repairs
    }
}

#[derive(Debug, thiserror::Error)]
pub enum StoreRequestError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("another collection has been requested and has not ended; cancel it with --cancel")]
    Conflict,
    #[error("no registry that serves the storage has responded")]
    NoResponse,
    #[error("the registry stopped responding; its log says how the collection ended")]
    Interrupted,
}

fn path(path: &str) -> Result<StorePath, StoreError> {
    path.parse().map_err(|_invalid| StoreError::Damaged)
}

fn page_path(id: uuid::Uuid, number: u64) -> Result<StorePath, StoreError> {
    path(&format!("{RESPONSES}/{id}/{number:08}"))
}

/// The present request, parsed and as stored. Invalid content counts as absent.
async fn read_request(store: &dyn Driver) -> Result<Option<(RequestFile, Bytes)>, StoreError> {
    let content = match store.get(&path(REQUEST)?, REQUEST_LIMIT).await {
        Err(StoreError::NotFound(_) | StoreError::TooLarge { .. }) => return Ok(None),
        content => content?,
    };
    let request = serde_json::from_slice(&content).ok();
    Ok(request.map(|request| (request, content)))
}

async fn write(store: &dyn Driver, path: StorePath, content: Bytes) -> Result<(), StoreError> {
    store.put(vec![Put { path, content }]).await
}

async fn remove(store: &dyn Driver, path: &StorePath) -> Result<(), StoreError> {
    match store.remove(path).await {
        Err(StoreError::NotFound(_)) => Ok(()),
        removed => removed,
    }
}

/// A request in the store, with its response.
#[derive(Debug)]
pub struct StoreRequest {
    store: Arc<dyn Driver>,
    request: RequestFile,
    next_page: u64,
    last_response: Instant,
}

impl StoreRequest {
    /// Requests a collection. If the same has been requested already, follows that response.
    pub async fn send(
        store: Arc<dyn Driver>,
        dry_run: bool,
        untagged: bool,
    ) -> Result<Self, StoreRequestError> {
        let request = RequestFile {
            id: uuid::Uuid::new_v4(),
            dry_run,
            untagged,
            retention: None,
            repairs: Vec::new(),
        };
        Self::send_request(store, request).await
    }

    /// Sends a command for retention.
    pub async fn send_retention(
        store: Arc<dyn Driver>,
        command: &RetentionCommand,
    ) -> Result<Self, StoreRequestError> {
        let request = RequestFile {
            id: uuid::Uuid::new_v4(),
            dry_run: true,
            untagged: false,
            retention: Some(command.to_string()),
            repairs: Vec::new(),
        };
        Self::send_request(store, request).await
    }

    /// Sends repairs.
    pub async fn send_repairs(
        store: Arc<dyn Driver>,
        repairs: &[Repair],
    ) -> Result<Self, StoreRequestError> {
        let request = RequestFile {
            id: uuid::Uuid::new_v4(),
            dry_run: true,
            untagged: false,
            retention: None,
            repairs: repairs.to_vec(),
        };
        Self::send_request(store, request).await
    }

    async fn send_request(
        store: Arc<dyn Driver>,
        request: RequestFile,
    ) -> Result<Self, StoreRequestError> {
        let request = match read_request(&*store).await? {
            Some((other, _)) if !other.asks_for_the_same(&request) => {
                return Err(StoreRequestError::Conflict);
            }
            Some((other, _)) => other,
            None => request,
        };
        let content = serde_json::to_vec(&request).map_err(|_impossible| StoreError::Damaged)?;
        write(&*store, path(REQUEST)?, content.into()).await?;
        Ok(Self {
            store,
            request,
            next_page: 0,
            last_response: Instant::now(),
        })
    }

    /// Waits for the next lines of output. The last line is [`DONE`](super::DONE), or begins with
    /// [`FAILED`](super::FAILED).
    pub async fn next_lines(&mut self) -> Result<Vec<String>, StoreRequestError> {
        let began = Instant::now();
        loop {
            let page = page_path(self.request.id, self.next_page)?;
            match self.store.get(&page, 2 * PAGE_LIMIT).await {
                Err(StoreError::NotFound(_)) => {}
                page => {
                    let page = String::from_utf8_lossy(&page?).into_owned();
                    self.next_page += 1;
                    self.last_response = Instant::now();
                    let lines = page.lines().filter(|line| *line != ACCEPTED);
                    return Ok(lines.map(str::to_owned).collect());
                }
            }
            if self.last_response.elapsed() > RESPONSE_TIMEOUT {
                self.check_pending().await?;
            }
            let is_early = began.elapsed() < RESPONSE_TIMEOUT;
            sleep(if is_early {
                POLL_INTERVAL
            } else {
                LATER_POLL_INTERVAL
            })
            .await;
        }
    }

    /// While the request exists, its response continues: another node takes over if one fails.
    async fn check_pending(&self) -> Result<(), StoreRequestError> {
        if self.next_page == 0 {
            remove(&*self.store, &path(REQUEST)?).await?;
            return Err(StoreRequestError::NoResponse);
        }
        match read_request(&*self.store).await? {
            Some((request, _)) if request == self.request => Ok(()),
            _ => Err(StoreRequestError::Interrupted),
        }
    }

    /// Removes the response after its last line.
    pub async fn remove_response(self) -> Result<(), StoreRequestError> {
        let response = path(&format!("{RESPONSES}/{}", self.request.id))?;
        Ok(remove(&*self.store, &response).await?)
    }
}

/// Requests the end of the present collection. Objects whose removal has begun are removed.
pub async fn request_cancellation(store: &dyn Driver) -> Result<(), StoreRequestError> {
    Ok(write(store, path(CANCEL)?, "cancel".into()).await?)
}

/// Requests the end of the present collection, and waits until a registry has accepted it.
pub async fn cancel_collection(store: &dyn Driver) -> Result<(), StoreRequestError> {
    request_cancellation(store).await?;
    let cancel = path(CANCEL)?;
    let began = Instant::now();
    while began.elapsed() < RESPONSE_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        match store.get(&cancel, REQUEST_LIMIT).await {
            Err(StoreError::NotFound(_)) => return Ok(()),
            pending => drop(pending?),
        }
    }
    remove(store, &cancel).await?;
    Err(StoreRequestError::NoResponse)
}
