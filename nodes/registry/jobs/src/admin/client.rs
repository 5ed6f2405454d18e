//! Sends a command to the server, and reads its replies.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use roadstead_storage_driver::{Driver, StoreError};
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use super::{AdminCommand, AdminReply, codec, mailbox};
use crate::retention::RetentionCommand;
use crate::scheduler::StopReason;

/// Receives each reply but the last. An error ends the wait; the command may go on.
pub type OnReply<'a> = &'a mut (dyn FnMut(AdminReply) -> io::Result<()> + Send);

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The server's last reply.
    #[error(transparent)]
    Failed(StopReason),
    #[error("could not communicate with the registry that serves the storage: {0}")]
    Connection(#[from] io::Error),
    #[error(
        "the registry ended the connection: it has stopped, or its release is older than this command"
    )]
    Disconnected,
    #[error(
        "the registry that serves the storage has stopped, or is of an earlier release, which cannot compare its rules with those of this file; nothing was removed. Start this release there first"
    )]
    EarlierRelease,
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
    /// A socket, with a connection that no command has used yet.
    Socket(PathBuf, Option<UnixStream>),
    /// The mailbox in this store.
    Store(Arc<dyn Driver>),
}

impl AdminClient {
    pub async fn connect(socket: PathBuf) -> io::Result<Self> {
        let stream = UnixStream::connect(&socket).await?;
        Ok(Self::Socket(socket, Some(stream)))
    }

    /// Waits for the end of the command. A long one is sent in parts: if the server refuses one, the others follow.
    pub async fn send(
        &mut self,
        command: &AdminCommand,
        on_reply: OnReply<'_>,
    ) -> Result<(), AdminError> {
        let mut result = Ok(());
        for part in codec::split(command) {
            let response = Response::new(&part, on_reply);
            let ended = match self {
                Self::Socket(path, unused) => match unused.take() {
                    Some(stream) => exchange(stream, response).await,
                    None => exchange(UnixStream::connect(path).await?, response).await,
                },
                Self::Store(store) => mailbox::exchange(&**store, response, None).await,
            };
            match ended {
                Err(AdminError::Failed(_)) => result = result.and(ended),
                ended => ended?,
            }
        }
        result
    }
}

async fn exchange(stream: UnixStream, mut response: Response<'_>) -> Result<(), AdminError> {
    let (mut stream, command) = (BufReader::new(stream), response.command);
    stream.write_all(&codec::write_command(command)?).await?;
    loop {
        let replies = codec::read_replies(command, &mut stream).await?;
        if replies.is_empty() {
            return Err(response.disconnected());
        }
        if let Some(result) = response.add(replies)? {
            return result;
        }
    }
}

/// The replies to one command, whichever way they come.
pub(super) struct Response<'a> {
    pub(super) command: &'a AdminCommand,
    on_reply: OnReply<'a>,
    /// A release that cannot compare settings sends none: it ends the connection, or lists garbage.
    awaits_settings: bool,
}

impl<'a> Response<'a> {
    pub(super) fn new(command: &'a AdminCommand, on_reply: OnReply<'a>) -> Self {
        let awaits_settings = matches!(
            command,
            AdminCommand::Retention(RetentionCommand::RunWith(_))
        );
        Self {
            command,
            on_reply,
            awaits_settings,
        }
    }

    /// Passes replies on. Returns the result of the command after its last reply.
    pub(super) fn add(
        &mut self,
        replies: Vec<AdminReply>,
    ) -> Result<Option<Result<(), AdminError>>, AdminError> {
        for reply in replies {
            self.awaits_settings &= !matches!(reply, AdminReply::RetentionSettings(_));
            match reply {
                AdminReply::End(Ok(())) if self.awaits_settings => {
                    return Ok(Some(Err(AdminError::EarlierRelease)));
                }
                AdminReply::End(result) => return Ok(Some(result.map_err(AdminError::Failed))),
                _ if self.awaits_settings => {}
                reply => (self.on_reply)(reply).map_err(AdminError::Output)?,
            }
        }
        Ok(None)
    }

    fn disconnected(&self) -> AdminError {
        if self.awaits_settings {
            AdminError::EarlierRelease
        } else {
            AdminError::Disconnected
        }
    }
}

#[cfg(test)]
mod tests {
    use roadstead_config::Config;

    use super::*;
    use crate::retention::RetentionFingerprint;

    /// Through the storage, an earlier release answers an unknown command with a preview of the garbage collection.
    #[test]
    fn a_run_that_an_earlier_release_answers_has_failed() {
        let settings = RetentionFingerprint::of(&Config::default());
        let command = AdminCommand::Retention(RetentionCommand::RunWith(settings));
        let replies = codec::read_page(&command, b"3 blobs marked\ndone").unwrap();
        let mut on_reply = |reply| panic!("{reply:?} is shown");
        let result = Response::new(&command, &mut on_reply).add(replies);
        assert!(matches!(result, Ok(Some(Err(AdminError::EarlierRelease)))));
    }
}
