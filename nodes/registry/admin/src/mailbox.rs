//! Commands through files in the store: to a cluster, or to the registry that serves a bucket.
//!
//! ```text
//! /roadstead/collect/command-ID      a command
//! /roadstead/collect/said/ID/0-N     the pages of its replies
//! /roadstead/collect/said/ID/0-stop  the client has interrupted it
//! ```
//! A client that can write here can also remove all content, so a command needs no further right. No removal depends on
//! these files: a late, torn or repeated one costs a line of output.

pub(crate) mod responder;
mod schedule;

use std::time::Duration;

use bytes::Bytes;
use roadstead_storage_driver::claim::{Addressee, Wakeup};
use roadstead_storage_driver::layout::own::{
    COLLECT, COLLECT_CANCEL, COLLECT_REQUEST, COLLECT_RESPONSES, MIRROR_REPLIES,
};
use roadstead_storage_driver::{Driver, Expected, Optional as _, Put, StoreError, StorePath};
use serde_json::from_slice;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::codec::{COMMAND_LIMIT, Codec, legacy};
use crate::replies::{AdminError, OnReply, read_replies};
use crate::{AdminCommand, Envelope};

const PREFIX: &str = "command-";

/// Sorts before the pages of [`Codec::Legacy`], whose writer continues after the last name.
const PAGE_PREFIX: &str = "0-";

/// A page is complete with this many bytes.
const PAGE_LIMIT: usize = 1 << 20;

/// How long a client waits for a page: a paused node loses its lease first, and another node reads the command.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

/// Interval of the check for the next page; and after that time, during a long collection.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const LATER_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Interval at which a client without a response repeats the wake-up: the node that took it may have stopped.
const WAKEUP_INTERVAL: Duration = Duration::from_secs(2);

/// A leader takes a command within this time. If not, it may know only [`Codec::Legacy`].
const TAKEN_WITHIN: Duration = Duration::from_secs(6);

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
                None => legacy::files::read(&path, &content)?,
            };
            Some(Self {
                id,
                envelope,
                path,
                content,
            })
        }))
    }

    /// A collection outlives its client, so it and its cancellation go where the leaders of all releases look.
    async fn post(store: &dyn Driver, envelope: &Envelope) -> Result<Self, AdminError> {
        let codec = match &envelope.command {
            AdminCommand::CancelCollection => Codec::Legacy,
            command if command.is_collection() => Codec::Legacy,
            _ => Codec::Json,
        };
        let file = Self::write(store, codec, Uuid::new_v4(), envelope.clone()).await?;
        Wakeup::send(store, Addressee::Leader).await;
        Ok(file)
    }

    /// Of clients that write one file at the same time, one creates it. Clients of the same collection share its response.
    async fn write(
        store: &dyn Driver,
        codec: Codec,
        id: Uuid,
        envelope: Envelope,
    ) -> Result<Self, AdminError> {
        let (path, content) = match codec {
            Codec::Json => (command_path(id)?, codec.write_command(&envelope)?),
            Codec::Legacy => legacy::files::write(id, &envelope)?,
        };
        let mut file = Self {
            id,
            envelope,
            path,
            content: content.into(),
        };
        if file.path == COLLECT_REQUEST {
            let (path, content) = (COLLECT_REQUEST, file.content.clone());
            if store.put_new(Put { path, content }).await? {
                return Ok(file);
            }
            match Self::read(store, COLLECT_REQUEST).await? {
                Some(it) if !it.command().is_collection() => return Err(AdminError::Occupied),
                Some(it) if it.command() != file.command() => return Err(AdminError::Conflict),
                // Written again, since a command without a response expires.
                present => file = present.unwrap_or(file),
            }
        }
        store.put_one(&file.path, file.content.clone()).await?;
        Ok(file)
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

    /// Each page is written in these, since clients of any release may wait for it.
    fn codecs(&self) -> &'static [Codec] {
        if self.path.name().starts_with(PREFIX) {
            &[Codec::Json]
        } else {
            &[Codec::Json, Codec::Legacy]
        }
    }

    fn pages(&self, codec: Codec) -> Result<StorePath, StoreError> {
        let directory = match codec {
            Codec::Legacy if !self.command().is_resumed() => MIRROR_REPLIES,
            _ => COLLECT_RESPONSES,
        };
        Ok(directory.join(&self.id.to_string())?)
    }

    fn page(&self, codec: Codec, number: u64) -> Result<StorePath, StoreError> {
        Ok(self.pages(codec)?.join(&match codec {
            Codec::Json => format!("{PAGE_PREFIX}{number:08}"),
            Codec::Legacy => format!("{number:08}"),
        })?)
    }

    fn stop_file(&self) -> Result<StorePath, StoreError> {
        Ok(self.pages(Codec::Json)?.join("0-stop")?)
    }

    /// Moves the command to where a leader of an earlier release finds it, and continues with page `number`.
    async fn fall_back(&mut self, store: &dyn Driver, number: u64) -> Result<(), AdminError> {
        if let Some(last) = number.checked_sub(1) {
            let last = self.page(Codec::Legacy, last)?;
            store.put_one(&last, Bytes::new()).await?;
        }
        let moved = Self::write(store, Codec::Legacy, self.id, self.envelope.clone()).await?;
        Ok(std::mem::replace(self, moved).remove(store).await?)
    }

    /// Reads the pages of the response. Returns its last reply.
    async fn follow(
        &mut self,
        store: &dyn Driver,
        on_reply: OnReply<'_>,
    ) -> Result<(), AdminError> {
        let (mut number, mut last_page, mut woken_at) = (0, Instant::now(), Instant::now());
        let (mut obstacle, mut is_stopped) = (None, false);
        'pages: loop {
            if !is_stopped && self.envelope.interrupted.is_cancelled() {
                let path = self.stop_file()?;
                is_stopped = store.put_one(&path, Bytes::new()).await.is_ok();
            }
            for &codec in self.codecs() {
                // Its last line may end beyond the limit.
                let path = self.page(codec, number)?;
                if let Some(page) = store.get_optional(&path, 2 * PAGE_LIMIT).await? {
                    match read_replies(codec, self.command(), &mut &*page, on_reply).await {
                        Err(AdminError::Disconnected) => last_page = Instant::now(),
                        ended => return ended,
                    }
                    number += 1;
                    continue 'pages;
                }
            }
            if self.path == COLLECT_CANCEL && store.stat_optional(&self.path).await?.is_none() {
                return Ok(());
            }
            let silence = last_page.elapsed();
            if silence > RESPONSE_TIMEOUT {
                if number == 0 {
                    return Err(obstacle.unwrap_or(AdminError::NoResponse));
                }
                if self.needs_heartbeat() || !is_posted(store, self.id).await? {
                    return Err(AdminError::Interrupted);
                }
                sleep(LATER_POLL_INTERVAL).await;
            }
            let is_overdue = self.codecs() == [Codec::Json]
                && match number {
                    0 => silence > TAKEN_WITHIN,
                    _ => {
                        silence > 2 * HEARTBEAT
                            && self.needs_heartbeat()
                            && self.command().is_resumed()
                    }
                };
            if (number == 0 || is_overdue) && woken_at.elapsed() >= WAKEUP_INTERVAL {
                if is_overdue {
                    obstacle = self.fall_back(store, number).await.err();
                }
                Wakeup::send(store, Addressee::Leader).await;
                woken_at = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Leaves a command for the leading node, and does not wait.
pub async fn post_command(store: &dyn Driver, command: AdminCommand) -> Result<(), AdminError> {
    CommandFile::post(store, &command.into()).await.map(drop)
}

/// Posts a command, and reads its response.
pub async fn send_by_mailbox(
    store: &dyn Driver,
    envelope: &Envelope,
    on_reply: OnReply<'_>,
) -> Result<(), AdminError> {
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    let mut file = loop {
        match CommandFile::post(store, envelope).await {
            Err(AdminError::Occupied) if Instant::now() < deadline => sleep(WAKEUP_INTERVAL).await,
            // The shared file holds a collection with other options.
            Err(AdminError::Conflict) => {
                break CommandFile::write(store, Codec::Json, Uuid::new_v4(), envelope.clone())
                    .await?;
            }
            posted => break posted?,
        }
    };
    let ended = file.follow(store, on_reply).await;
    // After a failure of the client, the command goes on.
    if let Err(AdminError::Store(_) | AdminError::Connection(_) | AdminError::Output(_)) = ended {
        return ended;
    }
    let _or_by_the_server = file.remove(store).await;
    // Other clients may still read the pages of a collection.
    if !file.command().is_collection() {
        for &codec in file.codecs() {
            let _or_by_the_server = store.remove_if_exists(&file.pages(codec)?).await;
        }
    }
    ended
}
