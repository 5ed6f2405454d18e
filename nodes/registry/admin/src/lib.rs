//! Commands of operators, from the command line, the debug address or the web UI to the server that carries them out.
//!
//! ```text
//! client ──▶ socket ───┐
//!        ├─▶ mailbox ──┼─▶ a `Handler` ──▶ replies, from which the client makes text or JSON
//!        └─▶ a call ───┘
//! ```
//! Commands and replies travel as lines of JSON, between processes of different releases: add variants, and change none.
//!
//! The [`Scheduler`] runs a [`Job`] at the leading node, when it is requested or due.

mod client;
mod codec;
mod collection;
mod mailbox;
mod replies;
mod retention;
mod scheduler;
mod socket;

use roadstead_commands::{
    ImageReply, ImportBatch, MirrorCommand, MirrorReply, Request, RequestOutcome,
};
use roadstead_content::{Actor, Backend, OPERATOR};
use roadstead_metadata_client::{AccessTokenCommand, AccessTokenOutcome, Timestamp};
use roadstead_oci::NamePatterns;
use roadstead_repository::{CollectEvent, CollectOptions};
use roadstead_verify::Repair;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use client::AdminClient;
pub use collection::{CollectTiming, CollectTotals};
pub use mailbox::responder::{MAILBOX_INTERVAL, serve_mailbox};
pub use mailbox::{Mailbox, is_posted, post_command};
pub use replies::{AdminError, OnReply};
pub use retention::{
    ForgottenImage, ImageReference, InvalidRetentionCommand, RestoreSelection, RestoredImage,
    RetentionCommand, RetentionFingerprint, RetentionReply, TagSelection,
};
pub use scheduler::{Job, JobProgress, Needs, NextRun, Schedule, Scheduler, StopReason, Turn};
pub use socket::AdminSocket;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdminCommand {
    /// A dry run begins beside the present run; a collection waits for its end.
    Collect(CollectOptions),
    /// A variant of its own, so that a server that does not know the timing refuses it.
    CollectWith(CollectOptions, CollectTiming),
    /// Ends the present run, and all requested collections. Objects whose removal has begun are removed.
    CancelCollection,
    Retention(RetentionCommand),
    Repair(Vec<Repair>),
    Mirror(MirrorCommand),
    /// Stores the images that `roadstead import` has staged.
    Import(ImportBatch),
    Replication(Request),
    ReadTokens,
    ChangeTokens(Box<AccessTokenCommand>),
    Status,
    /// Has a single registry look into its mailbox now.
    CheckMailbox,
    /// A command that the server cannot read, and refuses.
    #[default]
    Unknown,
}

impl AdminCommand {
    /// `None` unless this is a collection or its dry run.
    pub fn collect_options(&self) -> Option<(CollectOptions, CollectTiming)> {
        match *self {
            Self::Collect(options) => Some((options, CollectTiming::default())),
            Self::CollectWith(options, timing) => Some((options, timing)),
            _ => None,
        }
    }

    fn is_collection(&self) -> bool {
        matches!(self, Self::Collect(options) if !options.dry_run)
    }

    /// Whether the next leader continues it. Otherwise the client asks the operator to repeat it.
    fn is_resumed(&self) -> bool {
        // A second restoration of a tag would undo the first, and a second `forget` would take later images.
        let is_undo = matches!(
            self,
            Self::Retention(
                RetentionCommand::Undo(..)
                    | RetentionCommand::UndoInRepositories(..)
                    | RetentionCommand::ForgetRepositories(..)
            )
        );
        !is_undo
            && !matches!(
                self,
                Self::Mirror(_) | Self::Import(_) | Self::Replication(_)
            )
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Envelope {
    pub command: AdminCommand,
    pub requester: Option<Requester>,
    /// The repositories of a requester who administers only these. A server that does not know the field refuses the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub within: Option<NamePatterns>,
    /// Stops a restoration or a run of retention. Each transport passes the client's signal on to the server's token.
    #[serde(skip)]
    pub interrupted: CancellationToken,
}

impl Envelope {
    pub fn new(command: AdminCommand, requester: Option<Requester>) -> Self {
        Self {
            command,
            requester,
            within: None,
            interrupted: CancellationToken::new(),
        }
    }
}

impl From<AdminCommand> for Envelope {
    fn from(command: AdminCommand) -> Self {
        Self::new(command, None)
    }
}

/// The user and the HTTP request behind a command, for the leader's log. A local command has only a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    pub user: Option<String>,
    /// The name of the access token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    pub address: String,
    pub request: String,
}

impl Requester {
    /// History and webhooks name this requester for all changes of tags that `work` makes.
    pub fn acting<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        let mut actor = Box::<Actor>::default();
        actor.user.name = self.user.unwrap_or_default();
        actor.user.token = self.token.unwrap_or_default();
        (actor.request.id, actor.request.addr) = (self.request, self.address);
        OPERATOR.scope(actor, Box::pin(work))
    }
}

/// One reply in the response to a command. If the server stops, the final reply is missing.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdminReply {
    Warning(String),
    Collect(CollectEvent),
    /// The settings of the server: the first reply to a command for retention.
    RetentionSettings(RetentionFingerprint),
    Retention(RetentionReply),
    Mirror(MirrorReply),
    Import(ImageReply),
    Replication(RequestOutcome),
    /// In the format of the metadata service, which alone has the owners' groups.
    Tokens(Vec<u8>),
    TokensChanged(AccessTokenOutcome),
    /// The document of `roadstead status --json`.
    Status(String),
    /// The last reply.
    End(Result<(), String>),
}

/// Sends replies to the client. If the client has disconnected, only a command for mirrors ends.
pub type Output = mpsc::UnboundedSender<AdminReply>;
pub type Replies = mpsc::UnboundedReceiver<AdminReply>;

/// The id and time of a command in the mailbox. Each new leader reads the command again, until it has ended.
#[derive(Debug, Clone, Copy)]
pub struct PostedCommand {
    pub id: Uuid,
    pub at: Timestamp,
}

/// Carries out the commands that arrive at a socket or in the mailbox.
pub trait Handler: Clone + Send + Sync + 'static {
    fn backend(&self) -> &Backend;

    /// Carries out a command in the background, until its end or the drain.
    fn start(&self, envelope: Envelope, posted: Option<PostedCommand>) -> Replies;

    /// Continues the collections that were requested from the former leader.
    fn resume(&self) -> impl Future<Output = Result<(), StopReason>> + Send;
}
