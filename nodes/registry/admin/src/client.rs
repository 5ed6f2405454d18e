//! Sends a command to the server, and reads its replies.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use roadstead_storage_driver::Driver;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use crate::codec::{Codec, legacy};
use crate::mailbox::send_by_mailbox;
use crate::replies::{AdminError, OnReply, beside, read_replies};
use crate::retention::RetentionCommand::{Mark, Restore};
use crate::socket::{INTERRUPT, SOCKET};
use crate::{AdminCommand, AdminReply, Envelope, Replies, StopReason};

/// Images and repairs that fit into one command.
const IMAGES_AT_ONCE: usize = 150;
const REPAIRS_AT_ONCE: usize = 120;

/// A client that sends commands to a running server.
#[derive(derive_more::Debug)]
pub enum AdminClient {
    Socket(PathBuf, Codec),
    /// The mailbox in this store.
    Store(Arc<dyn Driver>),
    /// The node in which a remote command runs.
    Node(#[debug(skip)] Box<dyn Fn(Envelope) -> Replies + Send + Sync>),
}

impl AdminClient {
    /// Finds the socket of the single registry whose log is in this directory.
    pub async fn connect(directory: &Path, for_tokens: bool) -> io::Result<Self> {
        if let Some(client) = Self::at(directory.join(SOCKET)).await {
            return Ok(client);
        }
        let name = for_tokens.then_some(legacy::TOKEN_SOCKET);
        let path = directory.join(name.unwrap_or(legacy::SOCKET));
        let named = |it: io::Error| io::Error::new(it.kind(), format!("{}: {it}", path.display()));
        UnixStream::connect(&path).await.map_err(named)?;
        Ok(Self::Socket(path, Codec::Legacy))
    }

    /// `None` if no server listens on this socket.
    pub async fn at(path: PathBuf) -> Option<Self> {
        UnixStream::connect(&path).await.ok()?;
        Some(Self::Socket(path, Codec::Json))
    }

    /// Waits for the end of the command. A long one is sent in parts: if the server refuses one, the others follow.
    pub async fn send(&self, mut sent: Envelope, on_reply: OnReply<'_>) -> Result<(), AdminError> {
        let mut result = Ok(());
        for part in split(std::mem::take(&mut sent.command)) {
            sent.command = part;
            match self.exchange(&sent, on_reply).await {
                failed @ Err(AdminError::Failed(_)) if !sent.interrupted.is_cancelled() => {
                    result = result.and(failed);
                }
                ended => ended?,
            }
        }
        result
    }

    async fn exchange(&self, sent: &Envelope, on_reply: OnReply<'_>) -> Result<(), AdminError> {
        let (mut stream, codec) = match self {
            Self::Socket(path, codec) => (UnixStream::connect(path).await?, *codec),
            Self::Store(store) => return send_by_mailbox(&**store, sent, on_reply).await,
            Self::Node(start) => return receive(start(sent.clone()), on_reply).await,
        };
        stream.write_all(&codec.write_command(sent)?).await?;
        let (reader, mut writer) = stream.split();
        let mut reader = BufReader::new(reader);
        let reading = read_replies(codec, &sent.command, &mut reader, on_reply);
        let interrupting = async {
            sent.interrupted.cancelled().await;
            writer.write_u8(INTERRUPT).await
        };
        beside(reading, interrupting).await
    }
}

async fn receive(mut replies: Replies, on_reply: OnReply<'_>) -> Result<(), AdminError> {
    loop {
        match replies.recv().await.ok_or(AdminError::Disconnected)? {
            AdminReply::End(result) => return Ok(result.map_err(StopReason::Other)?),
            reply => on_reply(reply).map_err(AdminError::Output)?,
        }
    }
}

/// Divides a command into commands within the limit of their size.
pub(crate) fn split(command: AdminCommand) -> Vec<AdminCommand> {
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
