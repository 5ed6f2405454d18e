//! The leading node reads commands from the store, and writes their replies there.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use roadstead_config::DriverKind;
use roadstead_metadata_client::Timestamp;
use roadstead_storage_driver::layout::own::{
    COLLECT, COLLECT_CANCEL, COLLECT_REQUEST, COLLECT_RESPONSES, MIRROR_REPLIES, MIRROR_REQUESTS,
};
use roadstead_storage_driver::{Driver, Expected, StoreError, StorePath};
use roadstead_util::system_clock;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tracing::Span;
use uuid::Uuid;

use super::schedule::CheckSchedule;
use super::{IMPORT, MIRROR, Mailbox, PAGE_LIMIT, read_request};
use crate::admin::codec::{self, ACCEPTED, COMMAND_LIMIT};
use crate::admin::dispatcher::Dispatcher;
use crate::admin::{AdminCommand, AdminReply, Requester};
use crate::collect::PostedCommand;
use crate::scheduler::StopReason;

/// Interval of the check for commands. In a bucket, that of the check whether this node leads.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The same for commands for mirrors in a directory.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Commands for mirrors that a node carries out at a time, and the same for imports.
const MIRROR_COMMANDS: usize = 8;

/// An older command without a response is discarded: its client has given up.
const COLLECT_LIFETIME: Duration = Duration::from_mins(10);
const MIRROR_LIFETIME: Duration = Duration::from_mins(2);

/// Replies about mirrors whose client is gone are removed after this time.
const REPLY_LIFETIME: Duration = Duration::from_hours(24);

/// The pause before another attempt to write a page.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Answers the commands in `collect/` until the drain.
pub(crate) async fn serve_collect(dispatcher: Dispatcher, interval: Duration) {
    let (mut active, mut schedule) = (None, CheckSchedule::new(dispatcher.backend(), interval));
    let mut imports = JoinSet::new();
    loop {
        let check = async {
            schedule.due().await;
            match check_collect(&dispatcher, &mut active, &mut imports).await {
                Ok(true) => schedule.found_empty(),
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "could not check the storage for commands"),
            }
        };
        if dispatcher.drain.run_until_cancelled(check).await.is_none() {
            return imports.shutdown().await;
        }
    }
}

/// Returns whether the directory is known to have no command.
async fn check_collect(
    dispatcher: &Dispatcher,
    active: &mut Option<(Uuid, JoinHandle<()>)>,
    imports: &mut JoinSet<()>,
) -> Result<bool, StopReason> {
    let backend = dispatcher.backend();
    if !backend.collection.is_leader(&backend.lease).await {
        return Ok(false);
    }
    dispatcher.collector.resume().await?;
    let is_rung = backend.doorbell.is_connected();
    // A single registry in a directory gets its imports at the socket.
    if is_rung || !backend.lease.is_unlimited() {
        let mut files = backend.store.list_paths(&COLLECT).await?;
        let has_command = files.contains(&COLLECT_REQUEST) || files.contains(&COLLECT_CANCEL);
        files.retain(|file| file.name().starts_with(IMPORT));
        let is_empty = files.is_empty();
        take_repeatable(dispatcher, files, imports).await?;
        // One request in place of two. Machines that share a directory list new files late.
        if is_rung && !has_command {
            return Ok(is_empty);
        }
    }
    take_collect(dispatcher, active).await.map(|()| false)
}

/// `active` is the response that this node is writing.
async fn take_collect(
    dispatcher: &Dispatcher,
    active: &mut Option<(Uuid, JoinHandle<()>)>,
) -> Result<(), StopReason> {
    let (backend, store) = (dispatcher.backend(), &*dispatcher.backend().store);
    let request = read_request(store).await?;
    if store.get(&COLLECT_CANCEL, COMMAND_LIMIT).await.is_ok() {
        let is_earlier =
            store.modified(&COLLECT_REQUEST).await? <= store.modified(&COLLECT_CANCEL).await?;
        let earlier = request.as_ref().filter(|_| is_earlier).map(|(it, _)| it.id);
        // If this node stops, the file stays for the next leader.
        dispatcher.collector.cancel(earlier).await?;
        store.remove_if_exists(&COLLECT_CANCEL).await?;
    }
    let Some((request, content)) = request else {
        return Ok(());
    };
    if matches!(active, Some((id, writing)) if *id == request.id && !writing.is_finished()) {
        return Ok(());
    }
    let id = request.id;
    let first_page = first_page(store, &id.to_string()).await?;
    let written = store.stat(&COLLECT_REQUEST).await?.modified;
    let now = backend.metadata.now().await?;
    if first_page == 0 && is_older(written, now.into(), COLLECT_LIFETIME) {
        return Ok(remove_request(store, &content).await?);
    }
    let at = written.map_or(now, latest_time);
    let span = request
        .requester
        .as_ref()
        .map_or_else(Span::none, Requester::span);
    let (command, posted) = (request.command(), PostedCommand { id, at });
    let writer = PageWriter {
        replies: span.in_scope(|| dispatcher.start_posted(command.clone(), Some(posted))),
        command,
        id: id.to_string(),
        number: first_page,
    };
    let store = Arc::clone(&backend.store);
    // Outlives the drain, so that a command that has just ended is not repeated.
    let writing = tokio::spawn(async move {
        if writer.write(&*store).await
            && let Err(error) = remove_request(&*store, &content).await
        {
            tracing::warn!(%error, "could not remove a completed command from the storage; it may run again");
        }
    });
    *active = Some((id, writing));
    Ok(())
}

/// A bucket reports whole seconds for a single file, but may list others with milliseconds.
fn latest_time(written: SystemTime) -> Timestamp {
    match Timestamp::from(written) {
        time if time.0.is_multiple_of(1000) => time.plus(Duration::from_millis(999)),
        time => time,
    }
}

async fn remove_request(store: &dyn Driver, content: &Bytes) -> Result<(), StoreError> {
    let (path, expected) = (COLLECT_REQUEST, Expected::Content(content));
    store.remove_if(&path, expected).await.map(drop)
}

/// Removes earlier responses. Returns the page with which this one begins: another node may have written some.
async fn first_page(store: &dyn Driver, id: &str) -> Result<u64, StoreError> {
    for response in store.list_paths(&COLLECT_RESPONSES).await? {
        if response.name() != id {
            store.remove_if_exists(&response).await?;
        }
    }
    let pages = store.list_or_empty(&COLLECT_RESPONSES.join(id)?).await?;
    let last = pages.last().and_then(|page| page.name.parse::<u64>().ok());
    Ok(last.map_or(0, |last| last + 1))
}

/// Answers the commands in `mirror/` until the drain. The leader takes them, since it removes the data of evicted images.
pub(crate) async fn serve_mirror(dispatcher: Dispatcher) {
    let interval = match dispatcher.backend().config.storage.driver {
        DriverKind::Filesystem { .. } => DIRECTORY_CHECK_INTERVAL,
        _ => CHECK_INTERVAL,
    };
    let mut active = JoinSet::new();
    let mut schedule = CheckSchedule::new(dispatcher.backend(), interval);
    loop {
        let check = async {
            schedule.due().await;
            match check_mirror(&dispatcher, &mut active).await {
                Ok(true) => schedule.found_empty(),
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(%error, "could not check the storage for commands about mirrors");
                }
            }
        };
        if dispatcher.drain.run_until_cancelled(check).await.is_none() {
            return active.shutdown().await;
        }
    }
}

/// Returns whether the directory is empty.
async fn check_mirror(
    dispatcher: &Dispatcher,
    active: &mut JoinSet<()>,
) -> Result<bool, StoreError> {
    let (backend, store) = (dispatcher.backend(), &*dispatcher.backend().store);
    let waiting = store.list_paths(&MIRROR_REQUESTS).await?;
    if waiting.is_empty() || !backend.collection.is_leader(&backend.lease).await {
        return Ok(waiting.is_empty());
    }
    take_repeatable(dispatcher, waiting, active).await?;
    Ok(false)
}

/// Starts commands for mirrors, or imports.
async fn take_repeatable(
    dispatcher: &Dispatcher,
    waiting: Vec<StorePath>,
    active: &mut JoinSet<()>,
) -> Result<(), StoreError> {
    let (backend, store) = (dispatcher.backend(), &*dispatcher.backend().store);
    while active.try_join_next().is_some() {}
    let free = MIRROR_COMMANDS.saturating_sub(active.len());
    for request in waiting.into_iter().take(free) {
        let Some(content) = store.get_optional(&request, COMMAND_LIMIT).await? else {
            continue;
        };
        let written = store.stat(&request).await?.modified;
        // Of two nodes, one removes it.
        let removed = store.remove_if(&request, Expected::Content(&content));
        if !removed.await? || is_older(written, system_clock()(), MIRROR_LIFETIME) {
            continue;
        }
        let (id, command) = match request.name().strip_prefix(IMPORT) {
            Some(id) => (
                id,
                serde_json::from_slice(&content).map(AdminCommand::Import),
            ),
            None => (
                request.name(),
                serde_json::from_slice(&content).map(AdminCommand::Mirror),
            ),
        };
        let Ok(command) = command else {
            tracing::warn!(%request, "ignored an unknown command about mirrors or an import in the storage");
            continue;
        };
        let writer = PageWriter {
            replies: dispatcher.start(command.clone()),
            command,
            id: id.to_owned(),
            number: 0,
        };
        let store = Arc::clone(&backend.store);
        active.spawn(async move {
            writer.write(&*store).await;
            if let Err(error) = remove_old_replies(&*store).await {
                tracing::debug!(%error, "could not remove old replies to commands about mirrors");
            }
        });
    }
    Ok(())
}

async fn remove_old_replies(store: &dyn Driver) -> Result<(), StoreError> {
    for replies in store.list_paths(&MIRROR_REPLIES).await? {
        let written = store.modified(&MIRROR.page(replies.name(), 0)?).await?;
        if is_older(written, system_clock()(), REPLY_LIFETIME) {
            store.remove_if_exists(&replies).await?;
        }
    }
    Ok(())
}

fn is_older(written: Option<SystemTime>, now: SystemTime, lifetime: Duration) -> bool {
    let age = written.and_then(|written| now.duration_since(written).ok());
    age.is_some_and(|age| age > lifetime)
}

/// Writes the replies to a running command.
struct PageWriter {
    command: AdminCommand,
    replies: mpsc::Receiver<AdminReply>,
    id: String,
    number: u64,
}

impl PageWriter {
    /// Returns whether the last reply was written. It is not if this node stops or loses the lead.
    async fn write(mut self, store: &dyn Driver) -> bool {
        let mailbox = Mailbox::of(&self.command);
        // The first page shows the client soon that a node works.
        let (mut page, mut wait) = match self.command {
            AdminCommand::Mirror(_) => (None, Duration::ZERO),
            _ => (Some(ACCEPTED.to_owned()), mailbox.page_time),
        };
        loop {
            let (mut began, mut is_last) = (Instant::now(), false);
            while !is_last && page.as_ref().is_none_or(|page| page.len() < PAGE_LIMIT) {
                let left = wait.saturating_sub(began.elapsed());
                let reply = match timeout(left, self.replies.recv()).await {
                    Err(_elapsed) => break,
                    Ok(None | Some(AdminReply::End(Err(StopReason::NotLeading)))) => return false,
                    Ok(Some(reply)) => reply,
                };
                if page.is_none() {
                    (began, wait) = (Instant::now(), mailbox.page_time);
                }
                is_last = matches!(reply, AdminReply::End(_));
                codec::add_to_page(&mut page, &self.command, &reply);
            }
            let content = page.take().unwrap_or_default().into();
            if let Err(error) = self.write_page(store, content).await {
                tracing::warn!(%error, "could not write the replies to a command to the storage");
                return false;
            }
            if is_last {
                return true;
            }
            (self.number, wait) = (self.number + 1, mailbox.heartbeat);
        }
    }

    async fn write_page(&self, store: &dyn Driver, content: Bytes) -> Result<(), StoreError> {
        let mailbox = Mailbox::of(&self.command);
        let path = mailbox.page(&self.id, self.number)?;
        for _ in 1..mailbox.attempts {
            if store.put_one(&path, content.clone()).await.is_ok() {
                return Ok(());
            }
            sleep(RETRY_PAUSE).await;
        }
        store.put_one(&path, content).await
    }
}
