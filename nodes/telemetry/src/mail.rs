//! Mails about log lines: a hook of `log.hooks`.
//!
//! A thread per hook sends the mails. No request waits for it: the queue and the rate are limited, and the next mail
//! reports the number of lines that were not mailed. While the mail server fails, mails wait and are retried; the log
//! reports the failure and the recovery once each. Log lines of these threads are never mailed, since a failing server
//! would cause ever more mails.

#![expect(
    clippy::disallowed_types,
    reason = "dedicated threads, which a paused clock does not affect"
)]

mod message;
mod queue;
mod rate_limit;
mod sender;

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use roadstead_config::{HookLevel, MailHook};

use crate::log::line::{LogLine, Severity};
use message::MailMessage;
use queue::MailQueue;
use sender::SmtpSender;

thread_local! {
    /// Whether this thread sends mails.
    static SENDS: Cell<bool> = const { Cell::new(false) };
}

/// Whether a hook with this level mails lines of this severity.
fn is_of(level: HookLevel, severity: Severity) -> bool {
    match level {
        HookLevel::Panic => severity == Severity::Panic,
        HookLevel::Fatal => severity == Severity::Fatal,
        HookLevel::Error => severity == Severity::Error,
        HookLevel::Warn => severity == Severity::Warning,
        HookLevel::Info => severity == Severity::Info,
        HookLevel::Debug => severity == Severity::Debug,
        // No line has this level.
        HookLevel::Trace => false,
    }
}

/// Why mails cannot be sent.
#[derive(Debug, thiserror::Error)]
pub enum MailError {
    /// The address is invalid.
    #[error("{0:?} is not a valid mail address")]
    Address(String, #[source] lettre::address::AddressError),
    /// The trusted certificate authorities cannot be loaded.
    #[error("could not load the trusted certificate authorities for the mail server")]
    Tls(#[source] lettre::transport::smtp::Error),
    /// The sender thread cannot be started.
    #[error("could not start the mail thread")]
    Thread(#[source] std::io::Error),
}

/// Fails for an address that no mail can have.
pub fn validate(hook: &MailHook) -> Result<(), MailError> {
    let mut addresses = hook.to.iter().chain([&hook.from]);
    addresses.try_for_each(|it| sender::mailbox(it).map(drop))
}

/// Connects to the mail server of a hook and logs in, and sends no mail. Blocks.
pub fn try_server(hook: &MailHook) -> Result<(), String> {
    let sender = SmtpSender::new(hook).map_err(|error| error.to_string())?;
    sender.try_server()
}

/// Mails the log lines of the configured levels. Passed to [`crate::log::start`].
#[derive(Debug)]
pub struct LogMailer {
    levels: Vec<HookLevel>,
    host: String,
    queue: Arc<MailQueue>,
}

impl LogMailer {
    /// Starts the thread. It connects to the mail server when there is a mail.
    pub fn start(hook: &MailHook) -> Result<Self, MailError> {
        let sender = SmtpSender::new(hook)?;
        let queue = Arc::new(MailQueue::new(Instant::now()));
        let sending = Arc::clone(&queue);
        std::thread::Builder::new()
            .name("mails".to_owned())
            .spawn(move || {
                SENDS.set(true);
                sender.run(&sending);
            })
            .map_err(MailError::Thread)?;
        Ok(Self {
            levels: hook.levels.clone(),
            host: hook.host.clone(),
            queue,
        })
    }

    /// Mails the line if its level is configured and the rate allows it. Never blocks.
    pub(crate) fn offer(&self, line: &LogLine<'_>) {
        let is_wanted = self.levels.iter().any(|level| is_of(*level, line.severity));
        let is_own = SENDS.try_with(Cell::get).unwrap_or(false);
        if is_wanted && !is_own && self.queue.admits(Instant::now()) {
            self.queue.push(MailMessage::about(line, &self.host));
        }
    }

    /// All hooks accept no more lines, and wait up to `timeout` until the queued mails are sent. Returns the number of
    /// unsent mails. Blocks.
    pub(crate) fn finish(all: &[Self], timeout: Duration) -> u64 {
        let until = Instant::now() + timeout;
        let left = |mailer: &Self| {
            let timeout = until.saturating_duration_since(Instant::now());
            mailer.queue.finish(timeout)
        };
        all.iter().map(left).sum()
    }
}
