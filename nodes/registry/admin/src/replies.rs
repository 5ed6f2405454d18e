//! Reads the replies to a command, from a socket or the mailbox.

use std::io;

use roadstead_storage_driver::StoreError;
use tokio::io::AsyncBufReadExt as _;

use crate::codec::{Codec, Reader, legacy};
use crate::scheduler::StopReason;
use crate::{AdminCommand, AdminReply};

/// Receives each reply but the last. An error ends the wait; the command may go on.
pub type OnReply<'a> = &'a mut (dyn FnMut(AdminReply) -> io::Result<()> + Send);

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The server's last reply.
    #[error(transparent)]
    Failed(#[from] StopReason),
    #[error("could not communicate with the registry that serves the storage: {0}")]
    Connection(#[source] io::Error),
    #[error(
        "the registry has not taken this command: its release, or that of the leading node, may be too old for it"
    )]
    Unsupported,
    #[error(
        "the registry ended the connection: it has stopped, or its release is older than this command"
    )]
    Disconnected,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("another collection has been requested and has not ended; cancel it with --cancel")]
    Conflict,
    #[error("another command for retention or a repair has not ended; repeat this one later")]
    Occupied,
    #[error("no registry that serves the storage has responded")]
    NoResponse,
    #[error("the registry stopped responding; see its log, and repeat the command")]
    Interrupted,
    /// The error of [`OnReply`].
    #[error(transparent)]
    Output(io::Error),
}

impl From<io::Error> for AdminError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::Unsupported => Self::Unsupported,
            _ => Self::Connection(error),
        }
    }
}

/// Passes on the replies of a connection or a page. Without the last reply, the result is [`AdminError::Disconnected`].
pub(crate) async fn read_replies(
    codec: Codec,
    to: &AdminCommand,
    reader: Reader<'_>,
    on_reply: OnReply<'_>,
) -> Result<(), AdminError> {
    if let AdminCommand::ReadTokens | AdminCommand::ChangeTokens(_) = to
        && let Some(frame) = legacy::read_frame(codec, reader, legacy::FRAME_LIMIT).await?
    {
        return Ok(on_reply(legacy::read_token_reply(to, frame)?)?);
    }
    let mut lines = reader.lines();
    while let Some(line) = lines.next_line().await? {
        match codec.read_reply(to, line) {
            Some(AdminReply::End(result)) => return Ok(result.map_err(StopReason::Other)?),
            Some(reply) => on_reply(reply).map_err(AdminError::Output)?,
            None => {}
        }
    }
    Err(AdminError::Disconnected)
}

/// Waits for `main`, and runs `side` meanwhile.
pub(crate) async fn beside<T>(main: impl Future<Output = T>, side: impl Future) -> T {
    let mut main = std::pin::pin!(main);
    tokio::select! { ended = &mut main => ended, _ = side => main.await }
}
