//! The socket beside the log of a running registry, through which `roadstead token` reads and changes access tokens.
//!
//! Only the owner of the directory may open it. A message is its length in four bytes, and its content. The client sends
//! a command, or nothing to read all tokens. The registry answers with the outcome or the tokens; it closes the
//! connection if it cannot.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use roadstead_logins::AccessTokenLog;
use roadstead_metadata_client::{
    AccessTokenCommand, AccessTokenOutcome, AccessTokens, Command, Metadata, Outcome, Unavailable,
    decode_access_tokens, decode_command, decode_outcome, encode_access_tokens, encode_command,
    encode_outcome,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::serve::collect_socket::bind;

const FILE: &str = "tokens.sock";

/// Concurrent clients. Further connections are closed.
const AT_ONCE: usize = 8;

/// The time limit for a message.
const PATIENCE: Duration = Duration::from_secs(30);

/// Bytes of a command at most, and of an answer: ten thousand of the largest tokens.
const COMMAND: usize = 64 << 10;
const ANSWER: usize = 64 << 20;

/// In the same directory as the log.
pub(super) fn path(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

/// Answers until the drain. The registry holds the lock of the log, so a socket that is there is stale.
pub(crate) async fn serve(
    directory: PathBuf,
    metadata: Arc<dyn Metadata>,
    drain: CancellationToken,
) {
    let path = path(&directory);
    let listener: UnixListener = match bind(&path) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::warn!(%error, socket = %path.display(), "could not create the socket for roadstead token");
            return;
        }
    };
    let mut answers = JoinSet::new();
    while let Some(accepted) = drain.run_until_cancelled(listener.accept()).await {
        let Ok((stream, _)) = accepted else { continue };
        // Forgets finished connections.
        while answers.try_join_next().is_some() {}
        if answers.len() < AT_ONCE {
            let metadata = Arc::clone(&metadata);
            answers.spawn(async move {
                // The command first connects without a question, to find out whether a registry runs.
                if let Err(error) = answer(stream, &*metadata).await
                    && error.kind() != io::ErrorKind::UnexpectedEof
                {
                    tracing::warn!(%error, "could not answer roadstead token");
                }
            });
        }
    }
    answers.shutdown().await;
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::debug!(%error, "could not remove the socket for roadstead token");
    }
}

async fn answer(mut stream: UnixStream, metadata: &dyn Metadata) -> io::Result<()> {
    let question = receive(&mut stream, COMMAND).await?;
    let answer = if question.is_empty() {
        let tokens = metadata.access_tokens(None, Duration::ZERO).await;
        let tokens = tokens.map_err(io::Error::other)?.unwrap_or_default();
        encode_access_tokens(&tokens)
    } else {
        let command = decode_command(&question).map_err(io::Error::other)?;
        if !matches!(command, Command::AccessTokens(_)) {
            return Err(io::Error::other("not a command for access tokens"));
        }
        let outcome = metadata.propose(command).await;
        encode_outcome(&outcome.map_err(io::Error::other)?)
    };
    send(&mut stream, &answer.map_err(io::Error::other)?).await
}

async fn send(stream: &mut UnixStream, content: &[u8]) -> io::Result<()> {
    let length = u32::try_from(content.len()).map_err(io::Error::other)?;
    let sent = async {
        stream.write_u32(length).await?;
        stream.write_all(content).await
    };
    timeout(PATIENCE, sent).await?
}

async fn receive(stream: &mut UnixStream, most: usize) -> io::Result<Vec<u8>> {
    let received = async {
        let length = stream.read_u32().await?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > most {
            return Err(io::Error::other("the message is too long"));
        }
        let mut content = vec![0; length];
        stream.read_exact(&mut content).await?;
        Ok(content)
    };
    timeout(PATIENCE, received).await?
}

/// The tokens of a running registry.
#[derive(Debug)]
pub(super) struct SocketLog(pub(super) PathBuf);

impl SocketLog {
    async fn ask(&self, question: &[u8]) -> Result<Vec<u8>, Unavailable> {
        let asked = async {
            let mut stream = UnixStream::connect(&self.0).await?;
            send(&mut stream, question).await?;
            receive(&mut stream, ANSWER).await
        };
        asked.await.map_err(|error: io::Error| {
            Unavailable::because(format!(
                "the running registry did not answer ({error}); see its log"
            ))
        })
    }
}

#[async_trait]
impl AccessTokenLog for SocketLog {
    async fn propose(
        &self,
        command: AccessTokenCommand,
    ) -> Result<AccessTokenOutcome, Unavailable> {
        let command = encode_command(&Command::AccessTokens(command));
        let answer = self.ask(&command.map_err(Unavailable::because)?).await?;
        match decode_outcome(&answer).map_err(Unavailable::because)? {
            Outcome::AccessTokens(outcome) => Ok(outcome),
            other => Err(Unavailable::because(format!("it answered {other:?}"))),
        }
    }

    async fn read(&self) -> Result<AccessTokens, Unavailable> {
        let answer = self.ask(&[]).await?;
        decode_access_tokens(&answer).map_err(Unavailable::because)
    }
}
