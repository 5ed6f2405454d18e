//! Signals of the process.

use std::time::Duration;

use anyhow::{Context as _, Result};
use roadstead_http_server::Readiness;
use roadstead_telemetry::log::LogHandle;
use roadstead_util::Supervisor;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Time limit for the last log lines after a second signal.
const LAST_LINE_WITHIN: Duration = Duration::from_secs(1);

/// The signals that have arrived.
pub(crate) struct Signals {
    /// SIGTERM or SIGINT: no new requests; open ones are finished.
    pub(crate) drain: CancellationToken,
    /// The workers that end with the drain.
    pub(crate) workers: Supervisor,
    /// A second SIGTERM: open requests are cut off.
    at_once: CancellationToken,
    /// SIGHUP. Also caught by processes that reload nothing: otherwise it would end them.
    pub(crate) hangup: Signal,
    /// Another task reads the configuration file on SIGHUP.
    pub(crate) reads_configuration: bool,
}

impl Signals {
    /// The readiness of a server that ends with these signals.
    pub(crate) fn readiness(&self, lame_duck: Option<Duration>) -> Readiness {
        Readiness::new(self.drain.clone(), lame_duck).until(self.at_once.clone())
    }

    /// For a process that reloads nothing.
    pub(crate) fn ignore_hangups(mut self, reason: &'static str) {
        if self.reads_configuration {
            return;
        }
        self.workers.spawn("SIGHUP", async move {
            while self.hangup.recv().await.is_some() {
                tracing::info!("SIGHUP ignored: {reason}");
            }
        });
    }
}

/// A signal to a process group may arrive twice, because parents forward it. A second one within this time is
/// ignored.
const ONE_SIGNAL: Duration = Duration::from_millis(200);

/// Listens for signals. The first SIGTERM or SIGINT begins the drain, a second SIGTERM cuts off open requests, and a
/// second SIGINT or third SIGTERM ends the process at once.
pub(crate) fn listen(log: LogHandle) -> Result<Signals> {
    let (drain, at_once) = (CancellationToken::new(), CancellationToken::new());
    let (begun, cut_short) = (drain.clone(), at_once.clone());
    let mut terminate = signal(SignalKind::terminate()).context("SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT")?;
    let hangup = signal(SignalKind::hangup()).context("SIGHUP")?;
    tokio::spawn(async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
        crate::restart::forbid();
        begun.cancel();
        tracing::info!("draining: open requests may finish");
        let again = async {
            second_termination().await;
            tracing::warn!("signalled again: cutting off open requests");
            cut_short.cancel();
            second_termination().await;
        };
        tokio::select! { () = again => {}, _ = interrupt.recv() => {} }
        tracing::warn!("signalled again: exiting at once");
        log.finish(LAST_LINE_WITHIN);
        #[expect(clippy::exit, reason = "the operator asked twice")]
        std::process::exit(1);
    });
    Ok(Signals {
        workers: Supervisor::until(&drain),
        drain,
        at_once,
        hangup,
        reads_configuration: false,
    })
}

async fn second_termination() {
    tokio::time::sleep(ONE_SIGNAL).await;
    match signal(SignalKind::terminate()) {
        Ok(mut again) => drop(again.recv().await),
        Err(_cannot_listen) => std::future::pending().await,
    }
}
