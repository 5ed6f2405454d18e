//! The record of a history: its events, a fingerprint of all that happened, and the first violation.

use std::fmt::{Debug, Display, Write as _};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::io::Write as _;
use std::sync::LazyLock;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::clock::{self, RUNNING};
use crate::counts::count;

/// The target of the log lines that mark the program's recovery branches.
const RECOVERY: &str = "recovery";

/// The length of the list that explains a violation.
const EVENTS_SHOWN: usize = 30;

/// Each level adds to the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Detail {
    /// Faults, restarts and commands
    Events,
    /// Pushes, pulls and deletions
    Clients,
    /// The logs of nodes and members
    Logs,
    /// Each request to a node or to the bucket
    Requests,
}

#[derive(Hash, derive_more::Display)]
#[display("{time}  {text}")]
struct Line {
    detail: Detail,
    time: String,
    text: String,
}

#[derive(Default)]
struct Trace {
    printed: Option<Detail>,
    lines: Vec<Line>,
    fingerprint: DefaultHasher,
    violation: Option<String>,
}

/// Not thread-local, since blocking work logs, too.
static TRACE: LazyLock<Mutex<Trace>> = LazyLock::new(Mutex::default);

/// Takes over the logs and panics of this process.
pub(crate) fn begin(printed: Option<Detail>) {
    TRACE.lock().printed = printed;
    tracing::subscriber::set_global_default(Logs).expect("one history in a process");
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        violated(&[], panic);
    }));
}

pub(crate) fn event(text: impl Display) {
    record(Detail::Events, text);
}

pub(crate) fn record(detail: Detail, text: impl Display) {
    let mut trace = TRACE.lock();
    let is_printed = trace.printed >= Some(detail);
    let is_kept = detail <= Detail::Clients;
    if !is_printed && !is_kept {
        return;
    }

    let line = Line {
        detail,
        time: timestamp(),
        text: text.to_string(),
    };
    if is_printed {
        // A panic would need this lock.
        let _pager_has_ended = writeln!(std::io::stdout(), "{line}");
    }
    if is_kept {
        line.hash(&mut trace.fingerprint);
        trace.lines.push(line);
    }
}

/// Adds a message and its time to the fingerprint.
pub(crate) fn mix(message: impl Hash) {
    (clock::now(), message).hash(&mut TRACE.lock().fingerprint);
}

pub(crate) fn fingerprint() -> u64 {
    TRACE.lock().fingerprint.finish()
}

/// Ends the history. Of the clients' lines, the report has those that name one of the `subjects`: tags or images.
pub(crate) fn violated(subjects: &[String], promise: impl Display) {
    let mut trace = TRACE.lock();
    let is_subject = |word: &str| {
        subjects
            .iter()
            .any(|subject| subject == word.trim_end_matches([',', ':']))
    };
    let is_relevant =
        |line: &&Line| line.detail == Detail::Events || line.text.split(' ').any(is_subject);
    let mut relevant: Vec<&Line> = trace.lines.iter().filter(is_relevant).collect();
    relevant.dedup_by(|later, earlier| later.text == earlier.text);

    let omitted = relevant.len().saturating_sub(EVENTS_SHOWN);
    let lines: Vec<String> = relevant[omitted..]
        .iter()
        .map(ToString::to_string)
        .collect();
    let report = format!(
        "{}\n{}  VIOLATION: {promise}",
        lines.join("\n"),
        timestamp()
    );
    trace.violation.get_or_insert(report);
}

pub(super) fn is_violated() -> bool {
    TRACE.lock().violation.is_some()
}

/// The first violation, after the events that led to it.
pub(crate) fn violation() -> Option<String> {
    TRACE.lock().violation.clone()
}

fn timestamp() -> String {
    let now = clock::now();
    let seconds = now.as_secs();
    format!(
        "{:3}d {:02}:{:02}:{:02}.{:03}",
        seconds / 86_400,
        seconds / 3_600 % 24,
        seconds / 60 % 60,
        seconds % 60,
        now.subsec_millis()
    )
}

/// Formats each log line also if it is not printed, so that printing cannot change a history.
struct Logs;

impl Subscriber for Logs {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_log = *metadata.level() <= Level::INFO && metadata.target().starts_with("roadstead");
        metadata.is_event() && (is_log || metadata.target() == RECOVERY)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    fn event(&self, event: &Event<'_>) {
        // Without a host, it is a destructor of a killed process.
        let Some(running) = RUNNING.get() else {
            return;
        };
        if event.metadata().target() == RECOVERY {
            event
                .record(&mut |_: &Field, text: &dyn Debug| count(&format!("{RECOVERY}: {text:?}")));
        }

        let mut line = format!("    {} {}", running.host, event.metadata().level());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _into_memory = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        let is_request =
            line.contains("response completed") && *event.metadata().level() == Level::INFO;
        record(
            if is_request {
                Detail::Requests
            } else {
                Detail::Logs
            },
            line,
        );
    }

    fn new_span(&self, _span: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _span: &Id, _values: &Record<'_>) {}

    fn record_follows_from(&self, _span: &Id, _follows: &Id) {}

    fn enter(&self, _span: &Id) {}

    fn exit(&self, _span: &Id) {}
}
