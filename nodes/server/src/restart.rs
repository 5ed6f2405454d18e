//! A process starts again in place, as when its cluster was lost: all that it remembers belongs to that cluster.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Error, Result, bail};

/// Whether the process starts again after its drain.
static IS_REQUESTED: OnceLock<()> = OnceLock::new();
/// An operator's signal ends the process, also during that drain.
static IS_SIGNALLED: OnceLock<()> = OnceLock::new();

/// To be called before the drain begins.
pub(crate) fn request() {
    request_because("of `roadstead cluster recover`");
}

pub(crate) fn request_because(reason: &str) {
    tracing::warn!("this process starts again, because {reason}");
    IS_REQUESTED.get_or_init(|| ());
}

pub(crate) fn is_due() -> bool {
    IS_REQUESTED.get().is_some() && IS_SIGNALLED.get().is_none()
}

pub(crate) fn forbid() {
    IS_SIGNALLED.get_or_init(|| ());
}

/// Replaces the process with a new start of the same command line. Returns only if that is not wanted, or fails.
pub fn if_requested() -> Result<()> {
    if !is_due() {
        return Ok(());
    }
    // The listening socket stays with systemd, which passes it only to a process that it has started.
    let systemd = roadstead_config::systemd_variables();
    if systemd.notify_socket.is_some() || systemd.listen_names.iter().any(|it| !it.is_empty()) {
        bail!("exiting, so that systemd starts this service again");
    }
    let mut words = std::env::args_os();
    let error = Command::new(words.next().unwrap_or_default())
        .args(words)
        .exec();
    Err(Error::new(error).context("could not start again; start this process by hand"))
}
