//! The client of the remote command that this thread of a server runs.
//!
//! Commands reach their process only through the modules `configuration`, `process`, `output` and `admin`. With a caller, these
//! use the server's settings, its runtime, the response and the leading node, so local and remote commands share their code.

use std::cell::RefCell;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use roadstead_admin::{AdminCommand, Envelope, Requester};
use roadstead_oci::NamePatterns;
use roadstead_server::{Caller, Right, host_name};

thread_local! {
    static CALLER: RefCell<Option<Arc<Caller>>> = const { RefCell::new(None) };
}

pub(crate) fn with<T>(caller: Arc<Caller>, command: impl FnOnce() -> T) -> T {
    CALLER.set(Some(caller));
    let ended = command();
    CALLER.take();
    ended
}

/// `None` for a local command.
pub(crate) fn get() -> Option<Arc<Caller>> {
    CALLER.with_borrow(Clone::clone)
}

/// The remote user, or else the account that started this process, as `local:ann@host`.
pub(crate) fn operator() -> Requester {
    let account = roadstead_config::account_name();
    let account = account.unwrap_or_else(|| format!("uid{}", rustix::process::getuid().as_raw()));
    let local = format!("local:{account}@{}", host_name());
    Requester {
        user: Some(get().map_or(local, |it| it.user().to_owned())),
        ..Requester::default()
    }
}

/// A command in the operator's name.
pub(crate) fn envelope(command: AdminCommand) -> Envelope {
    Envelope::new(command, Some(operator()))
}

/// A local command has all rights: it has the keys of the storage.
pub(crate) fn has(right: Right<'_>) -> bool {
    get().is_none_or(|caller| caller.check(right).is_ok())
}

/// The repositories to which a remote command is limited, since its client administers only these.
pub(crate) fn administered() -> Option<NamePatterns> {
    get()?.administered().cloned()
}

/// Logs a refusal.
pub(crate) fn permit<T>(checked: Result<T, String>) -> Result<T> {
    checked.map_err(|reason| {
        tracing::warn!(audit = "command-refused", reason, "remote command refused");
        anyhow!("denied: {reason}")
    })
}
