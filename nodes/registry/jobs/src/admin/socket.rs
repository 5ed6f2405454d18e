//! The server's end of a socket. Only the owner of its directory may open it. A client sends one command, and receives the
//! replies.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::dispatcher::Dispatcher;
use super::{SocketKind, codec};

/// Concurrent clients. Further connections are closed.
const CLIENTS: usize = 8;

/// The time limit for reading a command, and for writing a reply.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct AdminSocket {
    kind: SocketKind,
    path: PathBuf,
    listener: UnixListener,
}

impl AdminSocket {
    /// The caller holds the lock in the directory, so a socket that is there is stale. Logs a failure.
    pub fn open(kind: SocketKind, directory: &Path) -> Option<Self> {
        let path = kind.path(directory);
        let listener = bind(&path).inspect_err(|error| {
            tracing::warn!(%error, socket = %path.display(), "could not create the socket for commands");
        });
        Some(Self {
            kind,
            listener: listener.ok()?,
            path,
        })
    }

    /// Answers until the drain.
    pub async fn serve(self, dispatcher: Dispatcher) {
        let (mut clients, drain) = (JoinSet::new(), &dispatcher.drain);
        while let Some(accepted) = drain.run_until_cancelled(self.listener.accept()).await {
            let Ok((stream, _)) = accepted else { continue };
            // Forgets finished connections.
            while clients.try_join_next().is_some() {}
            if clients.len() < CLIENTS {
                clients.spawn(serve_client(self.kind, stream, dispatcher.clone()));
            }
        }
        clients.shutdown().await;
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::debug!(%error, "could not remove the socket for commands");
        }
    }
}

/// Creates the socket under another name, until only its owner may open it.
fn bind(path: &Path) -> io::Result<UnixListener> {
    let hidden = path.with_extension("new");
    for stale in [&hidden, path] {
        match std::fs::remove_file(stale) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    let listener = UnixListener::bind(&hidden)?;
    std::fs::set_permissions(&hidden, std::fs::Permissions::from_mode(0o600))?;
    std::fs::rename(&hidden, path)?;
    Ok(listener)
}

async fn serve_client(kind: SocketKind, stream: UnixStream, dispatcher: Dispatcher) {
    match answer(kind, BufReader::new(stream), &dispatcher).await {
        Ok(()) => {}
        // The client only checked whether a registry runs.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
        // Its client gets no reason.
        Err(error) if kind == SocketKind::Tokens => {
            tracing::warn!(%error, "could not answer roadstead token");
        }
        Err(error) => tracing::debug!(%error, "could not answer a command"),
    }
}

async fn answer(
    kind: SocketKind,
    mut stream: BufReader<UnixStream>,
    dispatcher: &Dispatcher,
) -> io::Result<()> {
    let command = timeout(TIMEOUT, codec::read_command(kind, &mut stream)).await??;
    let mut replies = dispatcher.start(command.clone());
    while let Some(reply) = replies.recv().await {
        let bytes = codec::write_reply(&command, &reply)?;
        timeout(TIMEOUT, stream.write_all(&bytes)).await??;
    }
    Ok(())
}
