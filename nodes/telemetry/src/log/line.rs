//! A log line before it is formatted.

use std::time::SystemTime;

use tracing::Metadata;

use super::{FATAL, PANIC};

/// The severity of a line, by the CNCF registry's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Severity {
    Debug,
    Info,
    Warning,
    Error,
    Fatal,
    Panic,
}

impl Severity {
    pub(crate) fn of(metadata: &Metadata<'_>) -> Self {
        match (metadata.target(), *metadata.level()) {
            (FATAL, _) => Self::Fatal,
            (PANIC, _) => Self::Panic,
            (_, tracing::Level::ERROR) => Self::Error,
            (_, tracing::Level::WARN) => Self::Warning,
            (_, tracing::Level::INFO) => Self::Info,
            (_, tracing::Level::DEBUG | tracing::Level::TRACE) => Self::Debug,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
            Self::Fatal => "fatal",
            Self::Panic => "panic",
        }
    }
}

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, derive_more::Display)]
pub(crate) enum Value<'a> {
    Text(&'a str),
    Unsigned(u64),
    Signed(i64),
    Truth(bool),
}

/// A line to be formatted.
pub(crate) struct LogLine<'a> {
    pub(crate) time: SystemTime,
    pub(crate) severity: Severity,
    pub(crate) message: &'a str,
    /// The source location, if callers are reported.
    pub(crate) caller: Option<Caller<'a>>,
    /// Sorted by name, without duplicates.
    pub(crate) fields: &'a [(&'a str, Value<'a>)],
    /// The fields of the process, which `fields` contains too.
    pub(crate) own: &'a [(String, String)],
}

/// The source location of a line.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) module: &'a str,
    pub(crate) file: &'a str,
    pub(crate) line: u32,
}

impl Caller<'_> {
    /// `file:line`.
    pub(crate) fn location(&self) -> String {
        format!("{}:{}", self.file, self.line)
    }
}
