//! Sends a command to the server, and reads its replies.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use roadstead_storage_driver::{Driver, StoreError};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use super::codec::{Codec, Reader};
use super::retention::RetentionCommand::{Mark, Restore};
use super::socket::SOCKET;
use super::{AdminCommand, AdminReply, Envelope, legacy, mailbox};
use crate::scheduler::StopReason;

/// Images and repairs that fit into one command.
const IMAGES_AT_ONCE: usize = 150;
const REPAIRS_AT_ONCE: usize = 120;

/// Receives each reply but the last. An error ends the wait; the command may go on.
pub type OnReply<'a> = &'a mut (dyn FnMut(AdminReply) -> io::Result<()> + Send);

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The server's last reply.
    #[error(transparent)]
    Failed(#[from] StopReason),
    #[error("could not communicate with the registry that serves the storage: {0}")]
    Connection(#[from] io::Error),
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

/// The way to a server.
#[derive(Debug)]
pub enum AdminClient {
    Socket(PathBuf, Codec),
    /// The mailbox in this store.
    Store(Arc<dyn Driver>),
}

impl AdminClient {
    /// Finds the socket of the single registry whose log is in this directory.
    pub async fn connect(directory: &Path, for_tokens: bool) -> io::Result<Self> {
        let path = directory.join(SOCKET);
        if UnixStream::connect(&path).await.is_ok() {
            return Ok(Self::Socket(path, Codec::Json));
        }
        let name = for_tokens.then_some(legacy::TOKEN_SOCKET);
        let path = directory.join(name.unwrap_or(legacy::SOCKET));
        let named = |it: io::Error| io::Error::new(it.kind(), format!("{}: {it}", path.display()));
        UnixStream::connect(&path).await.map_err(named)?;
        Ok(Self::Socket(path, Codec::Legacy))
    }

    /// Waits for the end of the command. A long one is sent in parts: if the server refuses one, the others follow.
    pub async fn send(
        &self,
        command: AdminCommand,
        on_reply: OnReply<'_>,
    ) -> Result<(), AdminError> {
        let mut result = Ok(());
        for part in split(command) {
            match self.exchange(&part.into(), on_reply).await {
                failed @ Err(AdminError::Failed(_)) => result = result.and(failed),
                ended => ended?,
            }
        }
        result
    }

    async fn exchange(&self, sent: &Envelope, on_reply: OnReply<'_>) -> Result<(), AdminError> {
        let (mut stream, codec) = match self {
            Self::Socket(path, codec) => (BufReader::new(UnixStream::connect(path).await?), *codec),
            Self::Store(store) => return mailbox::exchange(&**store, sent, on_reply).await,
        };
        stream.write_all(&codec.write_command(sent)?).await?;
        read_replies(codec, &sent.command, &mut stream, on_reply).await
    }
}

/// Passes on the replies of a connection or a page. Without the last reply, the result is [`AdminError::Disconnected`].
pub(super) async fn read_replies(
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

/// Divides a command into commands within the limit of their size.
pub(super) fn split(command: AdminCommand) -> Vec<AdminCommand> {
    use AdminCommand::{Repair, Retention};
    fn parts<T: Clone>(all: &[T], size: usize) -> impl Iterator<Item = Vec<T>> {
        all.chunks(size).map(<[T]>::to_vec)
    }
    let parts: Vec<_> = match command {
        Retention(Restore(tags)) => parts(&tags, IMAGES_AT_ONCE).map(Restore).collect(),
        Retention(Mark(images)) => parts(&images, IMAGES_AT_ONCE).map(Mark).collect(),
        Repair(repairs) => return parts(&repairs, REPAIRS_AT_ONCE).map(Repair).collect(),
        whole => return vec![whole],
    };
    parts.into_iter().map(Retention).collect()
}
