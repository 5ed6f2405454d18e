//! Commands of operators, from the command line, the debug address or the web UI to the server that carries them out.
//!
//! ```text
//! client ──▶ socket ───┐
//!        └─▶ mailbox ──┴─▶ dispatcher ──▶ the queue of a job, mirrors, repairs, imports, the log of access tokens
//! ```
//! Only `codec` knows the bytes on the way.

pub(crate) mod client;
mod codec;
pub(crate) mod dispatcher;
pub(crate) mod mailbox;
pub(crate) mod socket;

use std::path::{Path, PathBuf};

use roadstead_archive::ImportBatch;
use roadstead_garbage::CollectOptions;
use roadstead_metadata_client::{AccessTokenCommand, AccessTokenOutcome, AccessTokens};
use roadstead_mirror::{MirrorCommand, MirrorReply};
use roadstead_verify::Repair;
use serde::{Deserialize, Serialize};
use tracing::Span;

use crate::retention::{RetentionCommand, RetentionFingerprint};
use crate::scheduler::StopReason;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdminCommand {
    /// A dry run begins beside the present run; a collection waits for its end.
    Collect(CollectOptions),
    /// Ends the present run, and all requested collections. Objects whose removal has begun are removed.
    CancelCollection,
    Retention(RetentionCommand),
    Repair(Vec<Repair>),
    Mirror(MirrorCommand),
    /// Stores the images that `roadstead import` has staged.
    Import(ImportBatch),
    ReadTokens,
    ChangeTokens(Box<AccessTokenCommand>),
}

/// The request of the web UI that led to a command. The leader's log names it like a request of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    pub user: Option<String>,
    pub address: String,
    pub request: String,
}

impl Requester {
    fn span(&self) -> Span {
        tracing::error_span!(
            "request",
            http.request.id = self.request,
            http.request.remoteaddr = self.address,
            auth.user.name = self.user,
        )
    }
}

/// A part of the response to a command. A server that stops sends no last reply.
#[derive(Debug)]
pub enum AdminReply {
    /// Output for the operator.
    Line(String),
    /// The settings of the server: the first reply to a command for retention.
    RetentionSettings(RetentionFingerprint),
    Mirror(MirrorReply),
    Tokens(AccessTokens),
    TokensChanged(AccessTokenOutcome),
    /// The last reply.
    End(Result<(), StopReason>),
}

/// The sockets of a single registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketKind {
    /// Beside the lock of a storage directory, for all commands but those for access tokens.
    Storage,
    /// Beside the log with the access tokens, which a registry on a bucket has, too.
    Tokens,
}

impl SocketKind {
    pub fn path(self, directory: &Path) -> PathBuf {
        directory.join(match self {
            Self::Storage => "collect.sock",
            Self::Tokens => "tokens.sock",
        })
    }
}

#[cfg(test)]
mod tests;
