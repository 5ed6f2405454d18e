//! Commands through files in the store: to a cluster, or to the registry that serves a bucket.
//!
//! ```text
//! /roadstead/collect/command-ID      a command
//! /roadstead/collect/asked           a plain collection, which equal requests share
//! /roadstead/collect/cancel          the cancellation of collections
//! /roadstead/collect/said/ID/0-N     the pages of a command's replies
//! /roadstead/collect/said/ID/0-stop  the client has interrupted it
//! ```
//! A client that can write here can also remove all content, so a command needs no further right. No removal depends on
//! these files, and a node does not repeat a restoration whose file returns.

mod absence;
pub(crate) mod responder;
mod schedule;
mod shared_request;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_metadata_client::Metadata;
use roadstead_repository::CollectOptions;
use roadstead_storage_driver::claim::{Addressee, Wakeup};
use roadstead_storage_driver::layout::own::{
    COLLECT, COLLECT_CANCEL, COLLECT_REQUEST, COLLECT_RESPONSES,
};
use roadstead_storage_driver::{Driver, Expected, Optional as _, Put, StoreError, StorePath};
use serde_json::from_slice;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::codec::{self, COMMAND_LIMIT};
use crate::replies::{AdminError, OnReply, read_replies};
use crate::socket::exchange_at;
use crate::{AdminCommand, Envelope};

const PREFIX: &str = "command-";
const PAGE_PREFIX: &str = "0-";

/// A page is complete with this many bytes.
const PAGE_LIMIT: usize = 1 << 20;

/// How long a client waits for a page: a paused node loses its lease first, and another node reads the command.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// Interval of the check for the next page: right after a page, later, and after that timeout, during a long collection.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const LATER_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Interval at which a client without a response repeats the wake-up: the node that took it may have stopped.
const WAKEUP_INTERVAL: Duration = Duration::from_secs(2);

/// After this time without a reply, an empty page shows the client that the node works.
const HEARTBEAT: Duration = Duration::from_secs(15);

fn command_path(id: Uuid) -> Result<StorePath, StoreError> {
    Ok(COLLECT.join(&format!("{PREFIX}{id}"))?)
}

/// Whether a command is still in the mailbox.
pub async fn is_posted(store: &dyn Driver, id: Uuid) -> Result<bool, StoreError> {
    let shared = CommandFile::read(store, COLLECT_REQUEST).await?;
    Ok(shared.is_some_and(|it| it.id == id)
        || store.stat_optional(&command_path(id)?).await?.is_some())
}

struct CommandFile {
    id: Uuid,
    envelope: Envelope,
    path: StorePath,
    content: Bytes,
}

impl CommandFile {
    /// A file without an id counts as absent.
    async fn read(store: &dyn Driver, path: StorePath) -> Result<Option<Self>, StoreError> {
        let content = match store.get(&path, COMMAND_LIMIT).await {
            Err(StoreError::TooLarge { .. }) => Some(Bytes::new()),
            content => content.optional()?,
        };
        Ok(content.and_then(|content| {
            let (id, envelope) = match path.name().strip_prefix(PREFIX) {
                Some(id) => (id.parse().ok()?, from_slice(&content).unwrap_or_default()),
                None => shared_request::decode(&content)?,
            };
            Some(Self {
                id,
                envelope,
                path,
                content,
            })
        }))
    }

    /// Fails with [`AdminError::Conflict`] for a collection, if its shared file has another command.
    async fn post(store: &dyn Driver, envelope: &Envelope) -> Result<Self, AdminError> {
        let mut file = Self::new(envelope)?;
        match envelope.command {
            AdminCommand::CancelCollection => {
                file.path = COLLECT_CANCEL;
                file.content = "cancel".into();
            }
            AdminCommand::Collect(options) if !options.dry_run => {
                return file.share(store, options).await;
            }
            _ => {}
        }
        file.write(store).await
    }

    /// A file that only this command uses.
    fn new(envelope: &Envelope) -> Result<Self, AdminError> {
        let id = Uuid::new_v4();
        Ok(Self {
            id,
            envelope: envelope.clone(),
            path: command_path(id)?,
            content: codec::line(envelope)?.into(),
        })
    }

    async fn write(self, store: &dyn Driver) -> Result<Self, AdminError> {
        store.put_one(&self.path, self.content.clone()).await?;
        Ok(self)
    }

    /// A collection may wait for days, while a cron job repeats it. One client creates the file, and the others join it.
    async fn share(
        mut self,
        store: &dyn Driver,
        options: CollectOptions,
    ) -> Result<Self, AdminError> {
        self.path = COLLECT_REQUEST;
        self.content =
            shared_request::encode(self.id, options, self.envelope.requester.clone())?.into();

        let put = Put {
            path: COLLECT_REQUEST,
            content: self.content.clone(),
        };
        if store.put_new(put).await? {
            return Ok(self);
        }

        match Self::read(store, COLLECT_REQUEST).await? {
            Some(other) if other.command() != self.command() => Err(AdminError::Conflict),
            // Written again, since a command without a response expires.
            present => present.unwrap_or(self).write(store).await,
        }
    }

    /// Leaves a later command of the same name.
    async fn remove(&self, store: &dyn Driver) -> Result<(), StoreError> {
        if self.path != COLLECT_REQUEST {
            return store.remove_if_exists(&self.path).await;
        }
        let own = Expected::Content(&self.content);
        store.remove_if(&self.path, own).await.map(drop)
    }

    fn command(&self) -> &AdminCommand {
        &self.envelope.command
    }

    /// A collection waits for days, and another node takes over if one fails.
    fn needs_heartbeat(&self) -> bool {
        self.path != COLLECT_REQUEST && !self.command().is_collection()
    }

    fn pages(&self) -> Result<StorePath, StoreError> {
        Ok(COLLECT_RESPONSES.join(&self.id.to_string())?)
    }

    fn page(&self, number: u64) -> Result<StorePath, StoreError> {
        Ok(self.pages()?.join(&format!("{PAGE_PREFIX}{number:08}"))?)
    }

    fn stop_file(&self) -> Result<StorePath, StoreError> {
        Ok(self.pages()?.join("0-stop")?)
    }
}

/// Leaves a command for the leading node, and does not wait.
pub async fn post_command(store: &dyn Driver, command: AdminCommand) -> Result<(), AdminError> {
    CommandFile::post(store, &command.into()).await?;
    Wakeup::send(store, Addressee::Leader).await;
    Ok(())
}

/// The client's end of the mailbox.
#[derive(Debug, Clone)]
pub struct Mailbox {
    pub store: Arc<dyn Driver>,
    /// The members of the cluster that has claimed the store. They wake its nodes, and tell if there are none.
    pub members: Option<Arc<dyn Metadata>>,
    /// The socket of the single registry that has claimed it.
    pub socket: Option<PathBuf>,
}

impl Mailbox {
    pub fn in_store(store: Arc<dyn Driver>) -> Self {
        Self {
            store,
            members: None,
            socket: None,
        }
    }

    /// Has the leader look into the mailbox at once. Fails if it can only be woken through the store, which takes some seconds.
    pub async fn wake_directly(&self) -> Result<(), AdminError> {
        if let Some(path) = &self.socket {
            let check = AdminCommand::CheckMailbox.into();
            return exchange_at(path, &check, &mut |_reply| Ok(())).await;
        }

        let members = self.members.as_ref().ok_or(AdminError::NoMembers)?;
        let woken = members.wake_nodes().await;
        woken.map_err(|_unavailable| AdminError::NoMembers)
    }

    /// Repeats the wake-up: the leader may change, and machines that share a directory list new files late.
    async fn keep_waking(self) {
        while self.wake_directly().await.is_ok() {
            sleep(WAKEUP_INTERVAL).await;
        }
    }

    /// Posts a command, and reads its response.
    pub async fn send(&self, envelope: &Envelope, on_reply: OnReply<'_>) -> Result<(), AdminError> {
        let store = &*self.store;
        let file = match CommandFile::post(store, envelope).await {
            Err(AdminError::Conflict) => CommandFile::new(envelope)?.write(store).await?,
            posted => posted?,
        };
        Wakeup::send(store, Addressee::Leader).await;

        let ended = self.follow(&file, on_reply).await;
        // After a failure of the client, the command goes on.
        if let Err(AdminError::Store(_) | AdminError::Connection(_) | AdminError::Output(_)) = ended
        {
            return ended;
        }

        let _or_by_the_server = file.remove(store).await;
        // Other clients may still read the pages of a collection.
        if !file.command().is_collection() {
            let _or_by_the_server = store.remove_if_exists(&file.pages()?).await;
        }
        ended
    }

    /// Reads the pages of the response. Returns its last reply.
    async fn follow(&self, file: &CommandFile, on_reply: OnReply<'_>) -> Result<(), AdminError> {
        let store = &*self.store;
        let absence = self.members.clone().map(absence::until_no_node_can_answer);
        let mut absence = absence.map(|asking| AbortOnDropHandle::new(tokio::spawn(asking)));
        let mut waking = Some(AbortOnDropHandle::new(tokio::spawn(
            self.clone().keep_waking(),
        )));
        let mut number = 0;
        let mut last_page = Instant::now();
        let mut woken_at = Instant::now();
        let mut is_stopped = false;

        loop {
            if !is_stopped && file.envelope.interrupted.is_cancelled() {
                is_stopped = store
                    .put_one(&file.stop_file()?, Bytes::new())
                    .await
                    .is_ok();
            }

            // Its last line may end beyond the limit.
            if let Some(page) = store
                .get_optional(&file.page(number)?, 2 * PAGE_LIMIT)
                .await?
            {
                match read_replies(&mut &*page, on_reply).await {
                    Err(AdminError::Disconnected) => last_page = Instant::now(),
                    ended => return ended,
                }
                // A command that has begun may outlast a restart of all nodes.
                absence = None;
                drop(waking.take());
                number += 1;
                continue;
            }
            if file.path == COLLECT_CANCEL && store.stat_optional(&file.path).await?.is_none() {
                return Ok(());
            }

            if let Some(reason) = absence.take_if(|asking| asking.is_finished()) {
                return Err(reason.await.unwrap_or(AdminError::NoResponse));
            }
            if last_page.elapsed() > RESPONSE_TIMEOUT {
                if number == 0 {
                    return Err(AdminError::NoResponse);
                }
                if file.needs_heartbeat() || !is_posted(store, file.id).await? {
                    return Err(AdminError::Interrupted);
                }
                sleep(LATER_POLL_INTERVAL).await;
            }

            if number == 0 && woken_at.elapsed() >= WAKEUP_INTERVAL {
                Wakeup::send(store, Addressee::Leader).await;
                woken_at = Instant::now();
            }
            sleep((last_page.elapsed() / 4).clamp(FIRST_POLL_INTERVAL, POLL_INTERVAL)).await;
        }
    }
}
