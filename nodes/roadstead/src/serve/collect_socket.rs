//! The socket in the storage root through which `garbage-collect` and `mirror` reach a running registry.
//!
//! Only the owner of the storage may open it. The client sends one line; the registry answers with lines about its
//! progress, and a last line with the result.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use roadstead_api::Registry;
use roadstead_config::{Config, DriverKind};
use roadstead_jobs::{GcCommand, GcRequest, RetentionCommand};
use roadstead_mirror::MirrorAdmin;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::OwnedWriteHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// In the same directory as the lock.
const FILE: &str = "collect.sock";

/// Concurrent clients. Further connections are closed.
const AT_ONCE: usize = 8;

/// Maximum size of a request in bytes, and the time limit for reading it and for writing one line. Some commands name
/// images.
const QUESTION: u64 = 1 << 16;
const PATIENCE: Duration = Duration::from_secs(30);

/// Replies that wait for a slow client.
const REPLIES: usize = 64;

/// The requests.
const ALL: &str = "collect";
const UNTAGGED: &str = "collect untagged";
const DRY: &str = "dry";
const DRY_UNTAGGED: &str = "dry untagged";
pub(crate) const CANCEL: &str = "cancel";
/// Followed by a command about mirrors in JSON. Each line of the answer is a reply in JSON.
pub(crate) const MIRROR: &str = "mirror ";

/// Followed by a list of repairs in JSON.
pub(crate) const REPAIR: &str = "repair ";
/// Begins a command for retention.
const RETENTION: &str = "retention ";

pub(crate) fn retention_question(command: &RetentionCommand) -> String {
    format!("{RETENTION}{command}")
}

pub(crate) fn path(root: &Path) -> PathBuf {
    roadstead_storage_driver::home(root).join(FILE)
}

/// The request for these options.
pub(crate) fn question(dry_run: bool, untagged: bool) -> &'static str {
    match (dry_run, untagged) {
        (false, false) => ALL,
        (false, true) => UNTAGGED,
        (true, false) => DRY,
        (true, true) => DRY_UNTAGGED,
    }
}

/// The socket of a single registry in a directory, with its path. The registry holds the lock of the root, so a socket
/// that is there is stale.
pub(super) fn open(config: &Config, registry: &Registry) -> Option<(UnixListener, PathBuf)> {
    let DriverKind::Filesystem { root, .. } = &config.storage.driver else {
        return None;
    };
    if config.storage.read_only || !registry.content.backend.lease.is_unlimited() {
        return None;
    }
    let path = path(root);
    match bind(&path) {
        Ok(listener) => Some((listener, path)),
        Err(error) => {
            tracing::warn!(%error, socket = %path.display(), "could not create the socket for garbage-collect requests");
            None
        }
    }
}

/// Forwards requests until the drain.
pub(super) async fn serve(
    (listener, path): (UnixListener, PathBuf),
    requests: mpsc::Sender<GcRequest>,
    registry: Arc<Registry>,
    drain: CancellationToken,
) {
    let mut answers = JoinSet::new();
    while let Some(accepted) = drain.run_until_cancelled(listener.accept()).await {
        let Ok((stream, _)) = accepted else { continue };
        // Forgets finished connections.
        while answers.try_join_next().is_some() {}
        if answers.len() < AT_ONCE {
            let (requests, registry) = (requests.clone(), Arc::clone(&registry));
            answers.spawn(async move {
                if let Err(error) = answer(stream, &requests, &registry).await {
                    tracing::debug!(%error, "could not answer garbage-collect or mirror");
                }
            });
        }
    }
    answers.shutdown().await;
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::debug!(%error, "could not remove the socket for garbage-collect requests");
    }
}

/// Creates the socket under another name, until only its owner may open it.
pub(crate) fn bind(path: &Path) -> io::Result<UnixListener> {
    let hidden = path.with_extension("new");
    for stale in [&hidden, &path.to_owned()] {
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

async fn answer(
    stream: UnixStream,
    requests: &mpsc::Sender<GcRequest>,
    registry: &Registry,
) -> io::Result<()> {
    let (reading, mut writing) = stream.into_split();
    let mut line = String::new();
    let mut reading = BufReader::new(reading.take(QUESTION));
    timeout(PATIENCE, reading.read_line(&mut line)).await??;
    if let Some(command) = line.strip_prefix(MIRROR) {
        return manage_mirrors(command, registry, &mut writing).await;
    }
    let (command, untagged) = match line.trim_end() {
        ALL => (GcCommand::Collect, false),
        UNTAGGED => (GcCommand::Collect, true),
        DRY => (GcCommand::Preview, false),
        DRY_UNTAGGED => (GcCommand::Preview, true),
        CANCEL => (GcCommand::Cancel, false),
        other if let Some(repairs) = other.strip_prefix(REPAIR) => {
            (GcCommand::Repair(serde_json::from_str(repairs)?), false)
        }
        other => match other.strip_prefix(RETENTION).map(str::parse) {
            Some(Ok(command)) => (GcCommand::Retention(command), false),
            _ => return Err(io::Error::other("unknown request")),
        },
    };
    let (output, mut reported) = mpsc::unbounded_channel();
    let request = GcRequest {
        command,
        untagged,
        output,
    };
    if requests.send(request).await.is_err() {
        return Err(io::Error::other("this registry does not collect"));
    }
    while let Some(line) = reported.recv().await {
        write_line(&mut writing, line).await?;
    }
    writing.shutdown().await
}

/// Carries out a command until its end, or until the client leaves.
async fn manage_mirrors(
    command: &str,
    registry: &Registry,
    writing: &mut OwnedWriteHalf,
) -> io::Result<()> {
    let command = serde_json::from_str(command)?;
    let (sender, mut replies) = mpsc::channel(REPLIES);
    let carrying_out = async {
        MirrorAdmin::new(&registry.mirrors)
            .manage_mirrors(command, sender)
            .await;
        Ok(())
    };
    let answering = async {
        while let Some(reply) = replies.recv().await {
            write_line(writing, serde_json::to_string(&reply)?).await?;
        }
        writing.shutdown().await
    };
    tokio::try_join!(carrying_out, answering).map(|((), ())| ())
}

async fn write_line(writing: &mut OwnedWriteHalf, mut line: String) -> io::Result<()> {
    line.push('\n');
    timeout(PATIENCE, writing.write_all(line.as_bytes())).await?
}
