//! Commands through a socket. Only the owner of its directory may open it. A client sends one command, and receives the
//! replies.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_util::{Reserve, is_disk_full};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::replies::{AdminError, OnReply, beside, read_replies};
use crate::{AdminCommand, AdminReply, Envelope, Handler, codec};

pub(crate) const SOCKET: &str = "admin.sock";

/// The client sends this byte (Ctrl-C) to interrupt its command. A closed connection interrupts nothing.
const INTERRUPT: u8 = 3;

/// Concurrent clients, with those that have left a waiting collection. Further connections are closed.
const CLIENTS: usize = 256;

/// The time limit for reading a command, and for writing a reply.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct AdminSocket {
    path: PathBuf,
    listener: UnixListener,
    /// It replaces the mailbox, and has its limits.
    is_for_full_storage: bool,
}

impl AdminSocket {
    /// The caller holds the directory's lock, so an existing socket is stale.
    pub fn open_in(directory: &Path) -> Option<Self> {
        Self::open_at(directory.join(SOCKET))
    }

    pub fn open_for_full_storage(path: PathBuf) -> Option<Self> {
        std::fs::create_dir_all(path.parent()?).ok()?;
        let mut socket = Self::open_at(path)?;
        socket.is_for_full_storage = true;
        Some(socket)
    }

    /// Logs a failure.
    pub fn open_at(path: PathBuf) -> Option<Self> {
        let bound = Reserve::beside(&path).lend(0, is_disk_full, || bind(&path));
        let listener = bound.inspect_err(|error| {
            tracing::warn!(%error, socket = %path.display(), "could not create the socket for commands");
        });
        Some(Self {
            listener: listener.ok()?,
            path,
            is_for_full_storage: false,
        })
    }

    /// Answers commands until the server shuts down.
    pub async fn serve(self, handler: impl Handler, drain: CancellationToken) {
        let mut clients = JoinSet::new();
        while let Some(accepted) = drain.run_until_cancelled(self.listener.accept()).await {
            let Ok((stream, _)) = accepted else { continue };
            // Forgets finished connections.
            while clients.try_join_next().is_some() {}
            if clients.len() < CLIENTS {
                // A failure means that the client is gone, or only checked whether a registry runs.
                let has_tokens = !self.is_for_full_storage;
                clients.spawn(answer(has_tokens, stream, handler.clone()));
            }
        }
        clients.shutdown().await;
        if let Err(error) = std::fs::remove_file(&self.path) {
            tracing::debug!(%error, "could not remove the socket for commands");
        }
    }
}

/// Sends a command to a socket, and reads its replies.
pub(crate) async fn exchange_at(
    socket: &Path,
    sent: &Envelope,
    on_reply: OnReply<'_>,
) -> Result<(), AdminError> {
    let mut stream = UnixStream::connect(socket).await?;
    stream.write_all(&codec::line(sent)?).await?;

    let (reader, mut writer) = stream.split();
    let interrupting = async {
        sent.interrupted.cancelled().await;
        writer.write_u8(INTERRUPT).await
    };
    beside(
        read_replies(&mut BufReader::new(reader), on_reply),
        interrupting,
    )
    .await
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

async fn answer(has_tokens: bool, stream: UnixStream, handler: impl Handler) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut envelope = timeout(TIMEOUT, codec::read_command(&mut stream)).await??;
    if !has_tokens
        && let AdminCommand::ReadTokens | AdminCommand::ChangeTokens(_) = envelope.command
    {
        envelope.command = AdminCommand::Unknown;
    }
    let backend = handler.backend();
    if !backend.collection.is_leader(&backend.lease).await {
        let leader = backend.collection.leader_address().await;
        let text = format!(
            "the bucket takes no message to the leading node, since it is full or refuses writes; run this command on the machine or in the container of that node ({})",
            leader.as_deref().unwrap_or("none leads at the moment")
        );
        let refusal = AdminReply::End(Err(text.as_str().into()));
        let refusal = codec::line(&refusal)?;
        return stream.write_all(&refusal).await;
    }
    let mut replies = handler.start(envelope.clone(), None);
    loop {
        tokio::select! {
            Ok(INTERRUPT) = stream.read_u8() => envelope.interrupted.cancel(),
            reply = replies.recv() => {
                let Some(reply) = reply else { return Ok(()) };
                let bytes = codec::line(&reply)?;
                timeout(TIMEOUT, stream.write_all(&bytes)).await??;
            }
        }
    }
}
