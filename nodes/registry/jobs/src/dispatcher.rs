//! Carries out commands in a server, or for a stopped registry in the command's own process.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use roadstead_admin::{
    AdminCommand, AdminError, AdminReply, CollectTiming, Envelope, Handler, Mailbox, OnReply,
    Output, PostedCommand, Replies, StopReason,
};
use roadstead_archive::Importer;
use roadstead_content::{Backend, ManifestKey};
use roadstead_gc::{Collector, carry_out, carry_out_offline};
use roadstead_metadata_client::{Command, Outcome, encode_access_tokens};
use roadstead_mirror::MirrorAdmin;
use roadstead_replication::Replication;
use roadstead_retention::Retention;
use roadstead_util::LogContext;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::repair::Repairer;

const READ_ONLY: &str = "storage.maintenance.readonly: the storage is read-only";
const NO_REPLICATION: &str =
    "the running registry has no section `replication`; restart it with this configuration";

/// Makes the document of `roadstead status`. `None` once the server stops.
pub trait StatusSource: Debug + Send + Sync {
    fn status(&self) -> Pin<Box<dyn Future<Output = Option<String>> + Send + '_>>;
}

/// Passes each command to the job or the feature that it is for. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Dispatcher {
    pub(crate) collector: Collector,
    pub retention: Retention,
    pub(crate) repairer: Repairer,
    pub(crate) importer: Importer,
    pub(crate) replication: Option<Arc<Replication>>,
    pub(crate) offline: Option<OfflineStorage>,
    pub drain: CancellationToken,
    /// Set when the server has its routes.
    pub status: Arc<OnceLock<Box<dyn StatusSource>>>,
}

/// A storage that no client uses, so that a collection need not wait for pushes.
#[derive(Debug, Clone)]
pub(crate) struct OfflineStorage {
    pub(crate) unsaved_uses: Arc<[ManifestKey]>,
}

impl Handler for Dispatcher {
    fn backend(&self) -> &Backend {
        &self.repairer.content.backend
    }

    fn start(&self, envelope: Envelope, posted: Option<PostedCommand>) -> Replies {
        let requester = envelope.requester.as_ref();
        let context = requester.map_or_else(LogContext::current, |requester| {
            let user = requester.user.as_deref();
            roadstead_telemetry::request::of_command(&requester.request, &requester.address, user)
        });

        let this = self.clone();
        let (output, replies) = mpsc::unbounded_channel();
        let running = async move {
            let user = envelope.requester.clone().unwrap_or_default();
            match user.acting(this.execute(envelope, posted, &output)).await {
                // The missing last reply tells the client that the server stops.
                Err(StopReason::Stopping) => {}
                // The next leader answers.
                Err(StopReason::NotLeading) if posted.is_some() => {}
                result => {
                    let end = AdminReply::End(result.map_err(|reason| reason.to_string()));
                    drop(output.send(end));
                }
            }
        };

        let running = self.drain.clone().run_until_cancelled_owned(running);
        self.backend().background().spawn(context.around(running));
        replies
    }

    async fn resume(&self) -> Result<(), StopReason> {
        self.collector.resume().await
    }
}

impl Dispatcher {
    async fn execute(
        &self,
        envelope: Envelope,
        posted: Option<PostedCommand>,
        output: &Output,
    ) -> Result<(), StopReason> {
        let metadata = &self.backend().metadata;
        let collector = &self.collector;
        let reply = |reply| drop(output.send(reply));

        match envelope.command {
            AdminCommand::Unknown => {
                return Err(StopReason::Other(AdminError::Unsupported.to_string()));
            }
            AdminCommand::Collect(options) => {
                let timing = CollectTiming::default();
                carry_out(collector, options, timing, posted, output).await?;
            }
            AdminCommand::CollectWith(options, timing) => {
                carry_out(collector, options, timing, posted, output).await?;
            }
            AdminCommand::CancelCollection => {
                collector.cancel(posted.map(|posted| posted.id)).await?;
            }
            AdminCommand::Status => {
                let starting = || StopReason::Other("the registry is starting".to_owned());
                let source = self.status.get().ok_or_else(starting)?;

                let status = source.status().await.ok_or(StopReason::Stopping)?;
                reply(AdminReply::Status(status));
            }

            // The order of the arms matters: a read-only registry refuses all commands below.
            _ if self.backend().config.storage.read_only => {
                return Err(StopReason::Other(READ_ONLY.to_owned()));
            }

            AdminCommand::CheckMailbox => self.backend().wakeup().wake_here(),
            AdminCommand::Retention(command) => {
                reply(AdminReply::RetentionSettings(self.retention.fingerprint()));

                let print = |progress| reply(AdminReply::Retention(progress));
                let mut retention = self.retention.clone();
                retention.interrupted = envelope.interrupted;
                retention.within = envelope.within;
                Box::pin(retention.carry_out(&command, &print)).await?;
            }
            AdminCommand::Repair(repairs) => {
                let warn = |warning| reply(AdminReply::Warning(warning));
                self.repairer.carry_out(&repairs, &warn).await;
            }
            AdminCommand::Mirror(command) => {
                let admin = MirrorAdmin::new(&self.repairer.mirrors);
                let print = |progress| reply(AdminReply::Mirror(progress));

                // This command ends when its replies are no longer read.
                tokio::select! {
                    ended = Box::pin(admin.execute(command, &print)) => ended.map_err(StopReason::failed)?,
                    () = output.closed() => {}
                }
            }
            AdminCommand::Import(batch) => {
                let print = |image| reply(AdminReply::Import(image));
                let stored = self.importer.store(&batch, &print).await;
                stored.map_err(StopReason::failed)?;
            }
            AdminCommand::Replication(request) => {
                let absent = || StopReason::Other(NO_REPLICATION.to_owned());
                let replication = self.replication.as_ref().ok_or_else(absent)?;

                let answer = replication.commands.carry_out(request).await;
                let outcome = answer.map_err(StopReason::failed)?;
                reply(AdminReply::Replication(outcome));
            }
            AdminCommand::ReadTokens => {
                let tokens = metadata.access_tokens(None, Duration::ZERO).await?;
                let encoded = encode_access_tokens(&tokens.unwrap_or_default());
                reply(AdminReply::Tokens(encoded.map_err(StopReason::failed)?));
            }
            AdminCommand::ChangeTokens(command) => {
                match metadata.propose(Command::AccessTokens(*command)).await? {
                    Outcome::AccessTokens(outcome) => reply(AdminReply::TokensChanged(outcome)),
                    other => return Err(StopReason::Other(format!("unexpected reply: {other:?}"))),
                }
            }
        }
        Ok(())
    }

    /// Sends a command of this process to the leading node, which may be this one. A shutdown ends it.
    pub async fn send(&self, envelope: Envelope, on_reply: OnReply<'_>) -> Result<(), AdminError> {
        let backend = self.backend();
        let sending = Box::pin(async {
            if backend.collection.is_leader(&backend.lease).await {
                return self.execute_here(envelope, on_reply).await;
            }

            if let AdminCommand::Retention(_) = envelope.command {
                tracing::info!("retention: passing the run on to the leading node");
            }
            let mailbox = Mailbox {
                store: Arc::clone(&backend.store),
                members: Some(Arc::clone(&backend.metadata)),
                socket: None,
            };
            mailbox.send(&envelope, on_reply).await
        });

        let ended = self.drain.run_until_cancelled(sending).await;
        ended.unwrap_or(Err(AdminError::Disconnected))
    }

    /// The command goes on if its replies cannot be printed.
    async fn execute_here(
        &self,
        envelope: Envelope,
        on_reply: OnReply<'_>,
    ) -> Result<(), AdminError> {
        let mut printed = Ok(());
        let mut print = |reply| {
            if printed.is_ok() {
                printed = on_reply(reply);
            }
        };

        if let Some(offline) = &self.offline
            && let Some((options, timing)) = envelope.command.collect_options()
        {
            // It names each layer of each image. A queue for a slow reader would outgrow the memory.
            let mut print = |event| print(AdminReply::Collect(event));
            let collecting = carry_out_offline(
                self.backend(),
                options,
                timing.now,
                &offline.unsaved_uses,
                &mut print,
            );
            Box::pin(collecting).await.map_err(StopReason::from)?;
        } else {
            let (output, mut replies) = mpsc::unbounded_channel();
            let user = envelope.requester.clone().unwrap_or_default();
            let running = async move { self.execute(envelope, None, &output).await };
            let reading = async {
                while let Some(reply) = replies.recv().await {
                    print(reply);
                }
            };
            let (ended, ()) = tokio::join!(user.acting(running), reading);
            ended?;
        }

        printed.map_err(AdminError::Output)
    }
}

#[cfg(test)]
mod tests;
