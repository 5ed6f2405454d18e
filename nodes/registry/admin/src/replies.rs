//! Reads the replies to a command, from a socket or the mailbox.

use std::io;

use roadstead_storage_driver::StoreError;
use roadstead_util::OutdatedProcess;
use tokio::io::AsyncBufReadExt as _;

use crate::AdminReply;
use crate::codec::{self, Reader};
use crate::scheduler::StopReason;

/// Receives each reply but the last. An error ends the wait; the command may go on.
pub type OnReply<'a> = &'a mut (dyn FnMut(AdminReply) -> io::Result<()> + Send);

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The server's last reply.
    #[error(transparent)]
    Failed(#[from] StopReason),
    #[error("could not communicate with the registry that serves the storage: {0}")]
    Connection(#[from] io::Error),
    /// Servers of all releases send this text, by which clients recognize the refusal.
    #[error(
        "the registry does not know this command, or it is too long; nothing was done. Use the program of the registry's release"
    )]
    Unsupported,
    #[error(transparent)]
    Outdated(#[from] OutdatedProcess),
    #[error("the registry ended the connection: it has stopped")]
    Disconnected,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("another collection has been requested and has not ended; cancel it with --cancel")]
    Conflict,
    #[error("no node is running; start one, and repeat the command")]
    NoNode,
    #[error(
        "the cluster has no quorum, so no node takes commands; `roadstead status` names the cause"
    )]
    NoQuorum,
    #[error(
        "no node has taken the command, and no quorum of members answers; `roadstead status` names the cause"
    )]
    NoMembers,
    #[error("no registry that serves the storage has responded")]
    NoResponse,
    #[error("the registry stopped responding; see its log, and repeat the command")]
    Interrupted,
    /// The error of [`OnReply`].
    #[error(transparent)]
    Output(io::Error),
}

impl AdminError {
    /// The failure in a server's last reply.
    pub(crate) fn of_server(reason: String) -> Self {
        if reason == Self::Unsupported.to_string() {
            Self::Unsupported
        } else {
            Self::Failed(StopReason::Other(reason))
        }
    }
}

/// Passes on the replies of a connection or a page. Without the last reply, the result is [`AdminError::Disconnected`].
pub(crate) async fn read_replies(
    reader: Reader<'_>,
    on_reply: OnReply<'_>,
) -> Result<(), AdminError> {
    let mut lines = reader.lines();
    while let Some(line) = lines.next_line().await? {
        match codec::read_reply(line) {
            AdminReply::End(result) => return result.map_err(AdminError::of_server),
            reply => on_reply(reply).map_err(AdminError::Output)?,
        }
    }
    Err(AdminError::Disconnected)
}

/// Waits for `main`, and runs `side` meanwhile.
pub(crate) async fn beside<T>(main: impl Future<Output = T>, side: impl Future) -> T {
    let mut main = std::pin::pin!(main);
    tokio::select! { ended = &mut main => ended, _ = side => main.await }
}
