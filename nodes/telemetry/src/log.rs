//! The process log on standard error, in the CNCF registry's formats.
//!
//! A line carries the fields of its event, of its request and of the process; for equal names, the innermost
//! wins. Each line is formatted first, and written whole by a thread, so lines never mix. If no process reads standard
//! error, requests and the shutdown do not wait: the queue is bounded, and a later line reports the number of dropped
//! ones. A panic waits a moment, since the process may end with it.

mod fields;
mod json;
mod layer;
pub(crate) mod line;
mod order;
mod quote;
mod terminal;
mod text;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use roadstead_config::{LogLevel, LogSettings};
use roadstead_util::system_clock;
use tracing::Metadata;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::{FilterFn, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::{SubscriberInitExt as _, TryInitError};

use crate::line_writer::{LIMITS, LineWriter, Priority, WriteProblem};
use crate::mail::LogMailer;
use crate::traces::Traces;
pub(crate) use fields::RecordedFields;
use layer::LogLayer;
use line::{LogLine, Severity};

/// The target of events that end the process: `level=fatal`.
pub(crate) const FATAL: &str = "roadstead::fatal";
/// The target of panics: `level=panic`.
pub(crate) const PANIC: &str = "roadstead::panic";
/// The target of spans, which only traces need.
pub(crate) const TRACES: &str = "roadstead::traces";

/// The target of the debug lines that mark a recovery from a fault or a race. The simulation counts them.
const RECOVERY: &str = "recovery";

/// The field that makes an event a line of the audit log.
const AUDIT: &str = "audit";

/// The identity of this process, in each of its log lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessIdentity {
    /// The version of the program.
    pub version: String,
    /// An id that no other process has, and that changes at a restart: a UUID, as in the CNCF registry.
    pub instance: String,
}

/// The options of the log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// The section `log`. Its level is for Roadstead's own crates; libraries log from `warn`, and audit lines ignore it.
    pub settings: LogSettings,
    /// Standard error is a terminal, which gets a short, coloured format instead of the format `text`.
    pub is_terminal: bool,
    /// `instance.id` and `version` of each line.
    pub identity: ProcessIdentity,
}

/// Receives finished lines, each with a newline.
pub(crate) type Output = Arc<dyn Fn(Priority, &str) + Send + Sync>;

/// How long a panic waits until standard error has taken its line.
const PANIC_WAITS: Duration = Duration::from_secs(1);

/// Why logging cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The running log continues.
    #[error("logging is already running")]
    AlreadyStarted(#[source] TryInitError),
    /// The writer thread cannot be started.
    #[error("could not start the log thread")]
    Thread(#[source] std::io::Error),
}

/// The log of this process. Call [`LogHandle::finish`] before the process ends: queued lines are lost otherwise.
#[derive(Clone, Debug)]
pub struct LogHandle {
    lines: LineWriter,
    mailers: Arc<[LogMailer]>,
}

impl LogHandle {
    /// Accepts no more lines, and waits up to `timeout` each for the queued mails and lines, since standard error may
    /// be blocked. Returns whether all lines are written. Blocks.
    pub fn finish(&self, timeout: Duration) -> bool {
        let left = LogMailer::finish(&self.mailers, timeout);
        if left > 0 {
            tracing::warn!(mails = left, "log.hooks: unsent mails at shutdown");
        }
        self.lines.finish(timeout)
    }

    /// Mails the reason for the end of the process, where `fatal` lines are mailed. The caller prints it.
    pub fn mail_fatal(&self, why: &str) {
        let line = LogLine {
            time: system_clock()(),
            severity: Severity::Fatal,
            message: why,
            caller: None,
            fields: &[],
            own: &[],
        };
        for mailer in &*self.mailers {
            mailer.offer(&line);
        }
    }
}

/// Starts logging to standard error for the whole process, with mails and traces if they are configured. Panics are
/// logged too.
pub fn start(
    options: &LogOptions,
    traces: Option<&Traces>,
    mailers: Vec<LogMailer>,
) -> Result<LogHandle, StartError> {
    let lines =
        LineWriter::start("log", LIMITS, std::io::stderr(), report).map_err(StartError::Thread)?;
    let taking = lines.clone();
    let output: Output = Arc::new(move |priority, line| taking.push_with(priority, line));
    let mailers = Arc::<[LogMailer]>::from(mailers);
    let log_layer = LogLayer::new(options, system_clock(), output, Arc::clone(&mailers));
    let spans = traces.map_or(LevelFilter::OFF, |_| LevelFilter::ERROR);
    tracing_subscriber::registry()
        .with(filter(options.settings.level, spans))
        .with(log_layer)
        .with(traces.map(Traces::layer))
        .try_init()
        .map_err(StartError::AlreadyStarted)?;
    let panicking = lines.clone();
    std::panic::set_hook(Box::new(move |panic| {
        let place = panic.location().map(ToString::to_string);
        let message = panic.payload_as_str().unwrap_or("panic without a message");
        tracing::error!(target: PANIC, place, "{message}");
        panicking.flush(PANIC_WAITS);
    }));
    Ok(LogHandle { lines, mailers })
}

/// If standard error refuses lines (closed, or a file on a full disk), there is no place to report it.
fn report(problem: &WriteProblem) {
    if let WriteProblem::Dropped(lines) = problem {
        tracing::warn!(lines, "standard error is too slow: dropped log lines");
    }
}

/// Logs the reason for the end of the process.
pub fn fatal(why: &dyn fmt::Display) {
    tracing::error!(target: FATAL, "{why}");
}

fn is_audit(metadata: &Metadata<'_>) -> bool {
    metadata.fields().field(AUDIT).is_some()
}

/// Passes the events that `level` selects, all audit lines, and the spans of traces up to the level `spans`.
fn filter(level: LogLevel, spans: LevelFilter) -> FilterFn<impl Fn(&Metadata<'_>) -> bool> {
    let targets = targets(level).with_target(TRACES, spans);
    let is_wanted = move |metadata: &Metadata<'_>| {
        is_audit(metadata) || targets.would_enable(metadata.target(), metadata.level())
    };

    // No audit line is below `info`.
    let most_verbose = match level {
        LogLevel::Error | LogLevel::Warn | LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
    };
    FilterFn::new(is_wanted).with_max_level_hint(most_verbose)
}

/// The names of this project's crates begin alike. Of all others, only warnings and errors matter to an operator.
/// Openraft warns with each heartbeat that a member is away, which the metadata service logs once.
fn targets(level: LogLevel) -> Targets {
    let (ours, raft) = match level {
        LogLevel::Error => (LevelFilter::ERROR, LevelFilter::OFF),
        LogLevel::Warn => (LevelFilter::WARN, LevelFilter::OFF),
        LogLevel::Info => (LevelFilter::INFO, LevelFilter::OFF),
        LogLevel::Debug => (LevelFilter::DEBUG, LevelFilter::WARN),
    };
    Targets::new()
        .with_default(ours.min(LevelFilter::WARN))
        .with_target("roadstead", ours)
        .with_target(RECOVERY, ours)
        .with_target("openraft", raft)
}

#[cfg(test)]
mod tests;
