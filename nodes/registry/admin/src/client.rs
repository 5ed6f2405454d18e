//! Sends a command to the server, and reads its replies.

use std::io;
use std::path::{Path, PathBuf};

use roadstead_commands::Request;
use tokio::net::UnixStream;

use crate::codec::{self, COMMAND_LIMIT};
use crate::mailbox::Mailbox;
use crate::replies::{AdminError, OnReply};
use crate::retention::RetentionCommand::{Mark, Restore};
use crate::socket::{SOCKET, exchange_at};
use crate::{AdminCommand, AdminReply, Envelope, Replies};

/// Images and repairs that fit into one command.
const IMAGES_AT_ONCE: usize = 150;
const REPAIRS_AT_ONCE: usize = 120;

/// References of a fetch that fit into one command. An even number, since each tag is followed by its digest.
const REFERENCES_AT_ONCE: usize = 400;

/// A client that sends commands to a running server.
#[derive(derive_more::Debug)]
pub enum AdminClient {
    Socket(PathBuf),
    Mailbox(Mailbox),
    /// The node in which a remote command runs.
    Node(#[debug(skip)] Box<dyn Fn(Envelope) -> Replies + Send + Sync>),
}

impl AdminClient {
    /// Finds the socket of the single registry whose log is in this directory.
    pub async fn connect(directory: &Path) -> io::Result<Self> {
        let path = directory.join(SOCKET);
        match UnixStream::connect(&path).await {
            Ok(_) => Ok(Self::Socket(path)),
            Err(error) => Err(io::Error::new(
                error.kind(),
                format!("{}: {error}", path.display()),
            )),
        }
    }

    /// `None` if no server listens on this socket.
    pub async fn at(path: PathBuf) -> Option<Self> {
        UnixStream::connect(&path).await.ok()?;
        Some(Self::Socket(path))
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
        let size = codec::line(sent)?.len();
        match self {
            Self::Node(start) => receive(start(sent.clone()), on_reply).await,
            _ if size > COMMAND_LIMIT => Err(AdminError::Unsupported),
            Self::Mailbox(mailbox) => mailbox.send(sent, on_reply).await,
            Self::Socket(path) => exchange_at(path, sent, on_reply).await,
        }
    }
}

async fn receive(mut replies: Replies, on_reply: OnReply<'_>) -> Result<(), AdminError> {
    loop {
        match replies.recv().await.ok_or(AdminError::Disconnected)? {
            AdminReply::End(result) => return result.map_err(AdminError::of_server),
            reply => on_reply(reply).map_err(AdminError::Output)?,
        }
    }
}

/// Divides a command into commands within the limit of their size.
fn split(command: AdminCommand) -> Vec<AdminCommand> {
    use AdminCommand::{Repair, Replication, Retention};
    fn parts<T: Clone>(all: &[T], size: usize) -> impl Iterator<Item = Vec<T>> {
        all.chunks(size).map(<[T]>::to_vec)
    }
    let parts: Vec<_> = match command {
        Retention(Restore(tags)) => parts(&tags, IMAGES_AT_ONCE).map(Restore).collect(),
        Retention(Mark(images)) => parts(&images, IMAGES_AT_ONCE).map(Mark).collect(),
        Repair(repairs) => return parts(&repairs, REPAIRS_AT_ONCE).map(Repair).collect(),
        Replication(Request::Fetch {
            repository,
            references,
        }) => {
            let fetch = |references| Request::Fetch {
                repository: repository.clone(),
                references,
            };
            let fetches = parts(&references, REFERENCES_AT_ONCE).map(fetch);
            return fetches.map(Replication).collect();
        }
        whole => return vec![whole],
    };
    parts.into_iter().map(Retention).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_commands_are_split() {
        let mark = |count| AdminCommand::Retention(Mark(vec!["a/b:v1".parse().unwrap(); count]));
        assert_eq!(split(mark(301)), [mark(150), mark(150), mark(1)]);
    }

    #[test]
    fn each_part_of_a_large_fetch_fits_into_a_command() {
        let longest_reference = format!("sha512:{}", "a".repeat(128));
        let fetch = |count| {
            AdminCommand::Replication(Request::Fetch {
                repository: "a".repeat(255).parse().unwrap(),
                references: vec![longest_reference.clone(); count],
            })
        };

        assert_eq!(split(fetch(802)), [fetch(400), fetch(400), fetch(2)]);
        let line = codec::line(&Envelope::from(fetch(400))).unwrap();
        assert!(line.len() < COMMAND_LIMIT);
    }
}
