//! Ctrl-C and SIGTERM, for commands that must end in good order.

use std::sync::OnceLock;

use anyhow::{Context as _, Result};
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio_util::sync::CancellationToken;

static RECEIVED: OnceLock<i32> = OnceLock::new();

/// From now on, these signals only cancel the token. A remote command leaves them to its server.
pub(crate) fn listen() -> Result<CancellationToken> {
    let interrupted = CancellationToken::new();
    if crate::caller::get().is_none() {
        for number in [SIGINT, SIGTERM] {
            let mut signal = tokio::signal::unix::signal(number.into()).context("signals")?;
            let interrupted = interrupted.clone();
            tokio::spawn(async move {
                signal.recv().await;
                RECEIVED.get_or_init(|| number);
                interrupted.cancel();
            });
        }
    }
    Ok(interrupted)
}

/// After a signal, ends the process by it: only then does a shell leave its loop. A container's first process cannot.
pub(crate) fn pass_on<T>(ended: Result<T>) -> Result<T> {
    if let Some(number) = RECEIVED.get().filter(|_| std::process::id() != 1) {
        ended.as_ref().err().into_iter().for_each(crate::log::fatal);
        signal_hook::low_level::emulate_default_handler(*number)?;
    }
    ended
}
