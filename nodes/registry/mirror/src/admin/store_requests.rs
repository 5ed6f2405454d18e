//! Commands through files in the store: from `roadstead mirror` to the cluster, or to the registry that serves a bucket.
//!
//! ```text
//! /roadstead/mirror/requests/ID      a command, until a node takes it
//! /roadstead/mirror/replies/ID/N     pages of replies, one in each line
//! ```
//! A client that can write here can also remove all content, so a command needs no further right. The node that leads the
//! garbage collection takes commands, since it removes the data of evicted images. Every command can be repeated: if the
//! node fails, the client says so.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use roadstead_storage_driver::{Driver, Expected, PathError, Put, StoreError, StorePath};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::MirrorAdmin;
use super::{MirrorCommand, MirrorReply};

const REQUESTS: &str = "/roadstead/mirror/requests";
const REPLIES: &str = "/roadstead/mirror/replies";

/// Limits of a command and of a page of replies, in bytes.
const REQUEST_LIMIT: usize = 1 << 16;
const PAGE_LIMIT: usize = 1 << 20;

/// Intervals of the check for commands: in a bucket, each costs money.
const CHECK_BUCKET: Duration = Duration::from_secs(5);
const CHECK_DIRECTORY: Duration = Duration::from_millis(500);

/// Commands that a node carries out at a time.
const AT_ONCE: usize = 8;

/// Replies within this time share a page. Without replies, an empty page tells the client that the node works.
const PAGE_TIME: Duration = Duration::from_millis(200);
const SILENCE: Duration = Duration::from_secs(15);

/// Time without a page after which a client gives up: a paused node loses its lease first, and another one takes the
/// command.
const PATIENCE: Duration = Duration::from_mins(1);

/// An older command is discarded, since its client has given up.
const REQUEST_LIFETIME: Duration = Duration::from_mins(2);

/// Replies whose client is gone are removed after this time.
const REPLY_LIFETIME: Duration = Duration::from_hours(24);

/// Interval at which a client looks for the next page.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum MirrorRequestError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("no registry that serves the storage has responded")]
    NoResponse,
    #[error("the registry stopped responding; repeat the command")]
    Interrupted,
}

impl MirrorAdmin {
    /// Carries out commands from the store until cancelled.
    pub async fn answer_mirror_requests(self, cancelled: CancellationToken) {
        let eviction = &self.evictor;
        if !eviction.is_enabled() {
            return;
        }
        let interval = if eviction.is_directory() {
            CHECK_DIRECTORY
        } else {
            CHECK_BUCKET
        };
        let mut answers = JoinSet::new();
        while cancelled
            .run_until_cancelled(sleep(interval))
            .await
            .is_some()
        {
            while answers.try_join_next().is_some() {}
            let taken = self.take_requests(AT_ONCE.saturating_sub(answers.len()));
            match cancelled.run_until_cancelled(taken).await {
                None => break,
                Some(Ok(requests)) => {
                    for (id, command) in requests {
                        answers.spawn(self.clone().answer_request(id, command));
                    }
                }
                Some(Err(error)) => {
                    tracing::debug!(%error, "could not check the storage for commands about mirrors");
                }
            }
        }
        answers.shutdown().await;
    }

    /// Removes commands from the store, which this node then carries out.
    async fn take_requests(&self, most: usize) -> Result<Vec<(String, MirrorCommand)>, StoreError> {
        let backend = self.backend();
        let (store, directory) = (&*backend.store, path(REQUESTS)?);
        let waiting = list(store, &directory).await?;
        let mut taken = Vec::new();
        if waiting.is_empty() || !backend.collection.is_leader(&backend.lease).await {
            return Ok(taken);
        }
        for id in waiting.into_iter().take(most) {
            let request = directory.join(&id).map_err(damaged)?;
            let content = match store.get(&request, REQUEST_LIMIT).await {
                Err(StoreError::NotFound(_)) => continue,
                content => content?,
            };
            let written = store.stat(&request).await?.modified;
            // Of two nodes, one removes it.
            let removed = store.remove_if(&request, Expected::Content(&content));
            if removed.await? && !self.is_older(written, REQUEST_LIFETIME) {
                match serde_json::from_slice(&content) {
                    Ok(command) => taken.push((id, command)),
                    Err(error) => {
                        tracing::warn!(%error, "ignored an unknown command about mirrors in the storage");
                    }
                }
            }
        }
        Ok(taken)
    }

    fn is_older(&self, written: Option<SystemTime>, lifetime: Duration) -> bool {
        let now = SystemTime::from(self.evictor.caches.now());
        let age = written.and_then(|written| now.duration_since(written).ok());
        age.is_some_and(|age| age > lifetime)
    }

    async fn answer_request(self, id: String, command: MirrorCommand) {
        let (sender, replies) = mpsc::channel(64);
        let store = Arc::clone(&self.backend().store);
        let writing = async {
            let written = write_replies(&*store, &id, replies).await;
            if let Err(error) = &written {
                tracing::warn!(%error, "could not write the replies to a command about mirrors to the storage");
            }
            written
        };
        let carrying_out = async {
            self.manage_mirrors(command, sender).await;
            Ok(())
        };
        // Without its replies, the client repeats the command.
        let _ended = tokio::try_join!(writing, carrying_out);
        if let Err(error) = self.remove_old_replies().await {
            tracing::debug!(%error, "could not remove old replies to commands about mirrors");
        }
    }

    async fn remove_old_replies(&self) -> Result<(), StoreError> {
        let backend = self.backend();
        let (store, directory) = (&*backend.store, path(REPLIES)?);
        for id in list(store, &directory).await? {
            let replies = directory.join(&id).map_err(damaged)?;
            let first = page_path(&id, 0)?;
            let written = match store.stat(&first).await {
                Ok(stat) => stat.modified,
                Err(StoreError::NotFound(_)) => continue,
                Err(error) => return Err(error),
            };
            if self.is_older(written, REPLY_LIFETIME) {
                remove(store, &replies).await?;
            }
        }
        Ok(())
    }
}

/// Writes pages until the last reply.
async fn write_replies(
    store: &dyn Driver,
    id: &str,
    mut replies: mpsc::Receiver<MirrorReply>,
) -> Result<(), StoreError> {
    let mut is_last = false;
    for number in 0.. {
        // The first page tells the client at once that a node works.
        let mut page = String::new();
        let silence = if number == 0 { Duration::ZERO } else { SILENCE };
        let mut until = Instant::now() + silence;
        while !is_last
            && page.len() < PAGE_LIMIT
            && let Ok(reply) = timeout_at(until, replies.recv()).await
        {
            let Some(reply) = reply else {
                is_last = true;
                break;
            };
            if page.is_empty() {
                until = Instant::now() + PAGE_TIME;
            }
            is_last = is_end(&reply);
            page.push_str(&serde_json::to_string(&reply).unwrap_or_default());
            page.push('\n');
        }
        let page = Put {
            path: page_path(id, number)?,
            content: page.into(),
        };
        store.put(vec![page]).await?;
        if is_last {
            break;
        }
    }
    Ok(())
}

fn is_end(reply: &MirrorReply) -> bool {
    matches!(reply, MirrorReply::Done | MirrorReply::Failed { .. })
}

/// A command in the store, with its replies.
#[derive(Debug)]
pub struct MirrorStoreRequest {
    store: Arc<dyn Driver>,
    id: String,
    next_page: u64,
}

impl MirrorStoreRequest {
    pub async fn send(
        store: Arc<dyn Driver>,
        command: &MirrorCommand,
    ) -> Result<Self, MirrorRequestError> {
        let id = uuid::Uuid::new_v4().to_string();
        let content = serde_json::to_vec(command).map_err(|_impossible| StoreError::Damaged)?;
        let request = Put {
            path: request_path(&id)?,
            content: content.into(),
        };
        store.put(vec![request]).await?;
        Ok(Self {
            store,
            id,
            next_page: 0,
        })
    }

    /// Waits for the next replies. The last one is `Done` or `Failed`.
    pub async fn next_replies(&mut self) -> Result<Vec<MirrorReply>, MirrorRequestError> {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            let page = page_path(&self.id, self.next_page)?;
            match self.store.get(&page, 2 * PAGE_LIMIT).await {
                Err(StoreError::NotFound(_)) => sleep(POLL_INTERVAL).await,
                page => {
                    self.next_page += 1;
                    return Ok(parse(&page?)?);
                }
            }
        }
        if self.next_page > 0 {
            return Err(MirrorRequestError::Interrupted);
        }
        remove(&*self.store, &request_path(&self.id)?).await?;
        Err(MirrorRequestError::NoResponse)
    }

    /// Removes the replies after the last one.
    pub async fn remove_replies(self) -> Result<(), MirrorRequestError> {
        let replies = path(REPLIES)?.join(&self.id).map_err(damaged)?;
        Ok(remove(&*self.store, &replies).await?)
    }
}

fn parse(page: &Bytes) -> Result<Vec<MirrorReply>, StoreError> {
    let lines = page.split(|byte| *byte == b'\n');
    let replies = lines.filter(|line| !line.is_empty());
    let replies: Result<_, serde_json::Error> = replies.map(serde_json::from_slice).collect();
    replies.map_err(|_of_a_newer_release| StoreError::Damaged)
}

async fn list(store: &dyn Driver, directory: &StorePath) -> Result<Vec<String>, StoreError> {
    match store.list(directory, None, usize::MAX).await {
        Err(StoreError::NotFound(_)) => Ok(Vec::new()),
        entries => Ok(entries?.into_iter().map(|entry| entry.name).collect()),
    }
}

async fn remove(store: &dyn Driver, path: &StorePath) -> Result<(), StoreError> {
    match store.remove(path).await {
        Err(StoreError::NotFound(_)) => Ok(()),
        removed => removed,
    }
}

fn path(path: &str) -> Result<StorePath, StoreError> {
    path.parse().map_err(damaged)
}

fn request_path(id: &str) -> Result<StorePath, StoreError> {
    path(REQUESTS)?.join(id).map_err(damaged)
}

fn page_path(id: &str, number: u64) -> Result<StorePath, StoreError> {
    path(&format!("{REPLIES}/{id}/{number:08}"))
}

fn damaged(_invalid: PathError) -> StoreError {
    StoreError::Damaged
}
