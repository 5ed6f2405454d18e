//! Carries out commands in the server.

use std::sync::Arc;
use std::time::Duration;

use roadstead_archive::Importer;
use roadstead_content::{Backend, RegistryError};
use roadstead_garbage::CollectOptions;
use roadstead_metadata_client::{Command, Outcome};
use roadstead_mirror::{MirrorAdmin, MirrorCommand, MirrorReply};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use super::client::{AdminError, Response};
use super::{AdminCommand, AdminReply, Requester, mailbox};
use crate::collect::{Collector, Coordinator, PostedCommand};
use crate::repair::Repairer;
use crate::retention::{Retention, RetentionCommand, TagSelection};
use crate::scheduler::{Output, Queue, StopReason};

/// Replies that wait for a slow client.
const REPLIES: usize = 64;

/// Its receiver may be gone: only a command for mirrors ends then.
type Replies = mpsc::Sender<AdminReply>;

/// Passes each command to the job or the feature that it is for. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Dispatcher {
    pub(crate) collector: Collector,
    pub(crate) retention: Retention,
    pub(crate) repairer: Repairer,
    pub(crate) importer: Importer,
    pub(crate) retentions: Queue<RetentionCommand>,
    /// Held during a dry run of the collection: each reads the whole store.
    pub(crate) preview: Arc<Mutex<()>>,
    pub(crate) drain: CancellationToken,
}

impl Dispatcher {
    pub(crate) fn backend(&self) -> &Backend {
        &self.repairer.content.backend
    }

    /// Carries out a command in the background, until its end or the drain.
    pub(super) fn start(&self, command: AdminCommand) -> mpsc::Receiver<AdminReply> {
        self.start_posted(command, None)
    }

    pub(super) fn start_posted(
        &self,
        command: AdminCommand,
        posted: Option<PostedCommand>,
    ) -> mpsc::Receiver<AdminReply> {
        let (this, (replies, receiver)) = (self.clone(), mpsc::channel(REPLIES));
        let running = async move {
            let (output, mut lines) = mpsc::unbounded_channel();
            let forwarding = async {
                while let Some(line) = lines.recv().await {
                    let _reader_gone = replies.send(AdminReply::Line(line)).await;
                }
            };
            let executing = Box::pin(this.execute(command, posted, output, &replies));
            let (result, ()) = tokio::join!(executing, forwarding);
            if !matches!(result, Err(StopReason::Stopping)) {
                let _reader_gone = replies.send(AdminReply::End(result)).await;
            }
        };
        let running = self.drain.clone().run_until_cancelled_owned(running);
        self.backend().background.spawn(running.in_current_span());
        receiver
    }

    async fn execute(
        &self,
        command: AdminCommand,
        posted: Option<PostedCommand>,
        output: Output,
        replies: &Replies,
    ) -> Result<(), StopReason> {
        let metadata = &self.backend().metadata;
        let reply = match command {
            AdminCommand::Collect(options) => return self.collect(options, posted, output).await,
            AdminCommand::CancelCollection => return self.collector.cancel(None).await,
            AdminCommand::Retention(_) | AdminCommand::Repair(_) | AdminCommand::Import(_)
                if self.backend().config.storage.read_only =>
            {
                let refusal = "storage.maintenance.readonly: the storage is read-only";
                return Err(StopReason::Other(refusal.to_owned()));
            }
            AdminCommand::Retention(command) => {
                let settings = AdminReply::RetentionSettings(self.retention.fingerprint());
                let _reader_gone = replies.send(settings).await;
                let if_full = "another run of retention is already waiting";
                return self.retentions.submit(command, output, if_full).await;
            }
            AdminCommand::Repair(repairs) => {
                let print = |line| drop(output.send(line));
                self.repairer.carry_out(&repairs, &print).await;
                return Ok(());
            }
            AdminCommand::Mirror(command) => return self.manage_mirrors(command, replies).await,
            AdminCommand::Import(batch) => {
                let print = |line| drop(output.send(line));
                let stored = self.importer.store(&batch, &print).await;
                return stored.map_err(|error| StopReason::Other(error.to_string()));
            }
            AdminCommand::ReadTokens => {
                let tokens = metadata.access_tokens(None, Duration::ZERO).await?;
                AdminReply::Tokens(tokens.unwrap_or_default())
            }
            AdminCommand::ChangeTokens(command) => {
                match metadata.propose(Command::AccessTokens(*command)).await? {
                    Outcome::AccessTokens(outcome) => AdminReply::TokensChanged(outcome),
                    other => return Err(StopReason::Other(format!("unexpected reply: {other:?}"))),
                }
            }
        };
        let _reader_gone = replies.send(reply).await;
        Ok(())
    }

    async fn collect(
        &self,
        options: CollectOptions,
        posted: Option<PostedCommand>,
        output: Output,
    ) -> Result<(), StopReason> {
        let untagged = options.delete_untagged;
        if options.dry_run {
            let Ok(_only_preview) = self.preview.try_lock() else {
                return Err(StopReason::Other("another preview is running".to_owned()));
            };
            let coordinator = Coordinator::new(self.collector.clone());
            return Box::pin(coordinator.preview(untagged, output)).await;
        }
        if let Some(refusal) = &self.collector.refusal {
            return Err(StopReason::Other(refusal.clone()));
        }
        self.collector.collect(untagged, posted, output).await
    }

    async fn manage_mirrors(
        &self,
        command: MirrorCommand,
        replies: &Replies,
    ) -> Result<(), StopReason> {
        let admin = MirrorAdmin::new(&self.repairer.mirrors);
        let (sender, mut receiver) = mpsc::channel(1);
        let managing = async {
            Box::pin(admin.manage_mirrors(command, sender)).await;
            Ok(())
        };
        let forwarding = async {
            loop {
                match receiver.recv().await {
                    Some(MirrorReply::Done) | None => return Ok(()),
                    Some(MirrorReply::Failed { reason }) => return Err(StopReason::Other(reason)),
                    Some(reply) => drop(replies.send(AdminReply::Mirror(reply)).await),
                }
            }
        };
        tokio::select! {
            ended = async { tokio::try_join!(managing, forwarding) } => ended.map(drop),
            () = replies.closed() => Err(StopReason::Stopping),
        }
    }

    /// Restores tags for the web UI. Like a push, that needs no leader, and it must not wait for a run.
    pub async fn restore(&self, tags: Vec<TagSelection>) -> Result<(), RegistryError> {
        Box::pin(
            self.retention
                .carry_out(&RetentionCommand::Restore(tags), &drop),
        )
        .await
    }

    /// Carries out a run of the web UI at the leading node. Returns the last line of its output.
    ///
    /// This node stands in if the leader cannot take it: a requested collection may occupy the mailbox for days.
    pub async fn run_retention(
        &self,
        command: RetentionCommand,
        requester: Requester,
    ) -> Result<String, AdminError> {
        let last_line = parking_lot::Mutex::new(String::new());
        let print = |line| *last_line.lock() = line;
        let running = async {
            let sent = AdminCommand::Retention(command.clone());
            match self.send_to_leader(sent, &requester, &print).await {
                Err(AdminError::Conflict | AdminError::Occupied | AdminError::EarlierRelease) => {
                    let ended = self.retention.carry_out(&command, &print).await;
                    ended.map_err(|error| AdminError::Failed(error.into()))
                }
                ended => ended,
            }
        };
        let ended = self.drain.run_until_cancelled(Box::pin(running)).await;
        ended.unwrap_or(Err(AdminError::Disconnected))?;
        Ok(last_line.into_inner())
    }

    async fn send_to_leader(
        &self,
        command: AdminCommand,
        requester: &Requester,
        print: &(dyn Fn(String) + Sync),
    ) -> Result<(), AdminError> {
        let mut on_reply = |reply| {
            if let AdminReply::Line(line) = reply {
                print(line);
            }
            Ok(())
        };
        let mut replies = self.start(command.clone());
        loop {
            match replies.recv().await.ok_or(AdminError::Disconnected)? {
                AdminReply::End(Err(StopReason::NotLeading)) => break,
                AdminReply::End(result) => return result.map_err(AdminError::Failed),
                reply => on_reply(reply)?,
            }
        }
        tracing::info!("retention: passing the run on to the leading node");
        let response = Response::new(&command, &mut on_reply);
        mailbox::exchange(&*self.backend().store, response, Some(requester)).await
    }
}
