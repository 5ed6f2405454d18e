//! The leading node reads commands from the store, and writes their replies there.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use roadstead_metadata_client::Timestamp;
use roadstead_storage_driver::layout::own::{
    COLLECT, COLLECT_CANCEL, COLLECT_REQUEST, COLLECT_RESPONSES,
};
use roadstead_storage_driver::{Driver, Expected, StoreError, StorePath};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::schedule::CheckSchedule;
use super::{CommandFile, HEARTBEAT, PAGE_LIMIT, PAGE_PREFIX, POLL_INTERVAL, PREFIX, is_posted};
use crate::codec;
use crate::replies::{AdminError, beside};
use crate::scheduler::StopReason;
use crate::{AdminCommand, AdminReply, Handler, PostedCommand, Replies};

/// Interval of the check for commands. In a bucket, that of the check whether this node leads.
pub const MAILBOX_INTERVAL: Duration = Duration::from_secs(5);

/// Commands that a node carries out at a time. Each may hold a page in memory.
const COMMANDS: usize = 64;

/// An older command without a response is discarded: its client has given up.
const COMMAND_LIFETIME: Duration = Duration::from_mins(10);

/// Replies that no client has removed are removed this long after their last page.
const REPLY_LIFETIME: Duration = Duration::from_hours(1);

/// Replies within this time share a page.
const PAGE_TIME: Duration = Duration::from_millis(200);

/// Attempts to write a page, and the pause between them.
const ATTEMPTS: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The latest commands that must not run twice. A node takes far fewer in the minute in which a copy may arrive.
const REMEMBERED: usize = 4096;

/// The commands that this node has taken.
#[derive(Default)]
struct TakenCommands {
    /// The responses that it is writing.
    active: HashMap<Uuid, JoinHandle<()>>,
    /// The oldest first. A command's file may return: a bucket can carry out the client's write after its retry.
    unrepeatable: VecDeque<Uuid>,
}

impl TakenCommands {
    fn can_start(&self, id: Uuid) -> bool {
        self.active.len() < COMMANDS && !self.active.contains_key(&id)
    }

    /// Returns false if this node has taken the command before.
    fn take_once(&mut self, id: Uuid) -> bool {
        if self.unrepeatable.contains(&id) {
            return false;
        }

        if self.unrepeatable.len() == REMEMBERED {
            self.unrepeatable.pop_front();
        }
        self.unrepeatable.push_back(id);
        true
    }
}

/// Answers commands until it is dropped.
pub async fn serve_mailbox(handler: impl Handler, interval: Duration) {
    let mut schedule = CheckSchedule::new(handler.backend(), interval);
    let mut taken = TakenCommands::default();
    loop {
        schedule.due().await;
        // Before the listing, which may still have the file of a command that ends meanwhile.
        taken.active.retain(|_, writing| !writing.is_finished());
        match Box::pin(check(&handler, &mut taken)).await {
            Ok(true) => schedule.found_empty(),
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "could not check the storage for commands"),
        }
    }
}

/// Returns whether the mailbox is known to be empty. A file that fails does not stop the others.
async fn check(handler: &impl Handler, taken: &mut TakenCommands) -> Result<bool, StopReason> {
    let (backend, store) = (handler.backend(), &*handler.backend().store);
    if !backend.collection.is_leader(&backend.lease).await {
        return Ok(false);
    }
    let mut result = handler.resume().await;
    let mut files = store.list_paths(&COLLECT).await?;
    // Machines that share a directory list new files late.
    let is_shared = !backend.wakeup().is_connected() && !backend.lease.is_single_registry();
    let has_collection =
        is_shared || files.contains(&COLLECT_REQUEST) || files.contains(&COLLECT_CANCEL);
    files.retain(|file| file.name().starts_with(PREFIX));
    if has_collection {
        result = result.and(cancel(handler, store).await);
        files.extend(result.is_ok().then_some(COLLECT_REQUEST));
    }
    let is_empty = files.is_empty();
    for path in files {
        result = result.and(take(handler, taken, path).await);
    }
    result.map(|()| is_empty)
}

/// A cancellation includes an earlier request that this node has not read yet.
async fn cancel(handler: &impl Handler, store: &dyn Driver) -> Result<(), StopReason> {
    let Some(cancelled) = store.stat_optional(&COLLECT_CANCEL).await? else {
        return Ok(());
    };
    let request = CommandFile::read(store, COLLECT_REQUEST).await?;
    let written = store.modified(&COLLECT_REQUEST).await?;
    let at = written.map_or_default(latest_time);
    let earlier = request.filter(|_| written <= cancelled.modified);
    let earlier = earlier.map(|it| PostedCommand { id: it.id, at });
    let mut replies = handler.start(AdminCommand::CancelCollection.into(), earlier);
    // If this node stops, the file stays for the next leader.
    match replies.recv().await {
        Some(AdminReply::End(result)) => result.map_err(StopReason::Other)?,
        _ => return Err(StopReason::Stopping),
    }
    Ok(store.remove_if_exists(&COLLECT_CANCEL).await?)
}

async fn take(
    handler: &impl Handler,
    taken: &mut TakenCommands,
    path: StorePath,
) -> Result<(), StopReason> {
    let store = Arc::clone(&handler.backend().store);
    let file = CommandFile::read(&*store, path).await?;
    let Some(mut file) = file.filter(|file| taken.can_start(file.id)) else {
        return Ok(());
    };
    // Only the owner of a socket may manage access tokens.
    if let AdminCommand::ReadTokens | AdminCommand::ChangeTokens(_) = file.command() {
        file.envelope.command = AdminCommand::Unknown;
    }
    // Another node may have written some pages.
    let pages = store.list_or_empty(&file.pages()?).await?;
    let numbers = pages.iter().map(|it| it.name.replace(PAGE_PREFIX, ""));
    let last = numbers.filter_map(|it| it.parse::<u32>().ok()).max();
    let now = handler.backend().metadata.now_for_ages().await?;
    let written = store.stat(&file.path).await?.modified;
    let (id, at) = (file.id, written.map_or(now, latest_time));
    if last.is_none() && at.plus(COMMAND_LIFETIME) < now {
        return Ok(file.remove(&*store).await?);
    }

    if !file.command().is_resumed() {
        // Of two nodes, one removes it.
        let content = Expected::Content(&file.content);
        let is_removed_here = store.remove_if(&file.path, content).await?;
        if !is_removed_here || !taken.take_once(id) {
            return Ok(());
        }
    }

    let (stop, interrupted) = (file.stop_file()?, file.envelope.interrupted.clone());
    if pages.iter().any(|it| it.name == stop.name()) {
        interrupted.cancel();
    }
    let replies = handler.start(file.envelope.clone(), Some(PostedCommand { id, at }));
    // Outlives the drain, so that a command that has just ended is not repeated.
    let writing = tokio::spawn(async move {
        let first = last.map_or(0, |last| u64::from(last) + 1);
        let watching = async {
            while let AdminCommand::Retention(_) = file.command() {
                sleep(POLL_INTERVAL).await;
                if store.stat(&stop).await.is_ok() {
                    return interrupted.cancel();
                }
            }
        };
        if let Err(error) = beside(respond(&*store, &file, replies, first), watching).await {
            tracing::warn!(%error, "could not write the replies to a command to the storage");
        }
        if let Err(error) = remove_old_replies(&*store, now).await {
            tracing::debug!(%error, "could not remove old replies to commands");
        }
    });
    taken.active.insert(id, writing);
    Ok(())
}

/// A bucket reports whole seconds for a single file, but may list others with milliseconds.
fn latest_time(written: SystemTime) -> Timestamp {
    match Timestamp::from(written) {
        time if time.0.is_multiple_of(1000) => time.plus(Duration::from_millis(999)),
        time => time,
    }
}

/// Writes the replies, and removes the command. If this node stops or loses the lead, the command stays.
async fn respond(
    store: &dyn Driver,
    file: &CommandFile,
    mut replies: Replies,
    mut number: u64,
) -> Result<(), AdminError> {
    // The first page shows the client soon that a node works.
    let mut wait = PAGE_TIME;
    let mut is_last = false;

    while !is_last {
        let mut began = Instant::now();
        let mut page = Vec::new();
        while !is_last && page.len() < PAGE_LIMIT {
            let reply = match timeout(wait.saturating_sub(began.elapsed()), replies.recv()).await {
                Err(_elapsed) => break,
                Ok(None) => return Ok(()),
                Ok(Some(reply)) => reply,
            };
            if page.is_empty() {
                (began, wait) = (Instant::now(), PAGE_TIME);
            }
            is_last = matches!(reply, AdminReply::End(_));
            page.extend(codec::line(&reply)?);
        }

        write_page(store, &file.page(number)?, page.into()).await?;
        number += 1;
        wait = if file.needs_heartbeat() {
            HEARTBEAT
        } else {
            Duration::MAX
        };
    }
    if let Err(error) = file.remove(store).await {
        tracing::warn!(%error, "could not remove a completed command from the storage; it may run again");
    }
    Ok(())
}

async fn write_page(store: &dyn Driver, path: &StorePath, page: Bytes) -> Result<(), StoreError> {
    for _ in 1..ATTEMPTS {
        if store.put_one(path, page.clone()).await.is_ok() {
            return Ok(());
        }
        sleep(RETRY_PAUSE).await;
    }
    store.put_one(path, page).await
}

/// A collection that waits has no new page for days.
async fn remove_old_replies(store: &dyn Driver, now: Timestamp) -> Result<(), StoreError> {
    for response in store.list_paths(&COLLECT_RESPONSES).await? {
        if let Some(last) = store.list_paths(&response).await?.pop()
            && let Some(written) = store.modified(&last).await?
            && Timestamp::from(written).plus(REPLY_LIFETIME) < now
            && !is_posted(store, response.name().parse().unwrap_or_default()).await?
        {
            store.remove_if_exists(&response).await?;
        }
    }
    Ok(())
}
