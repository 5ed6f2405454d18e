//! The output of commands: results on standard output, as text or as one JSON document, and all else on standard error.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use anyhow::{Error, Result};
use roadstead_server::remote::CommandEvent;
use roadstead_util::{TimeFormat, error_chain, mask_tokens};
use serde::Serialize;
use serde_json::json;

use crate::{caller, progress};

static IS_CLOSED: AtomicBool = AtomicBool::new(false);
static OMITS_REMARKS: AtomicBool = AtomicBool::new(false);

/// Standard output, above the line of progress. A reader that has read enough, such as `head`, is no error: the command
/// finishes its work, and keeps its exit status.
#[derive(Debug)]
pub(crate) struct Stdout;

/// Whether the reader of standard output has ended.
pub(crate) fn is_closed() -> bool {
    IS_CLOSED.load(Ordering::Relaxed)
}

fn unless_closed(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            IS_CLOSED.store(true, Ordering::Relaxed);
            Ok(())
        }
        written => written,
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match caller::get() {
            Some(it) => it.print(CommandEvent::Stdout(String::from_utf8_lossy(bytes).into())),
            None => unless_closed(progress::above(|| io::stdout().write_all(bytes)))?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        match caller::get() {
            Some(_) => Ok(()),
            None => unless_closed(progress::above(|| io::stdout().flush())),
        }
    }
}

/// Prints a line on standard output.
pub(crate) fn line(text: impl Display) -> io::Result<()> {
    Stdout.write_all(mask_tokens(&format!("{text}\n")).as_bytes())
}

/// Prints a line with a new secret. A closed pipe is an error: the secret is lost.
pub(crate) fn secret_line(text: &str) -> io::Result<()> {
    match caller::get() {
        Some(_) => Stdout.write_all(format!("{text}\n").as_bytes()),
        None => writeln!(io::stdout(), "{text}"),
    }
}

/// Prints a line on standard error. A closed one is ignored.
pub(crate) fn note(text: impl Display) {
    if let Some(caller) = caller::get() {
        return caller.print(CommandEvent::Stderr(mask_tokens(&text.to_string()).into()));
    }
    // One write, so that the output of a pipeline's next program cannot split the line.
    let text = mask_tokens(&format!("{text}\n")).into_owned();
    let _closed = progress::above(|| io::stderr().write_all(text.as_bytes()));
}

/// Prints a [`note`] that asks nothing of the operator, such as the file that a local command uses.
pub(crate) fn remark(text: impl Display) {
    if !OMITS_REMARKS.load(Ordering::Relaxed) {
        note(text);
    }
}

/// For a quiet command: cron mails each line that a job prints.
pub(crate) fn omit_remarks() {
    OMITS_REMARKS.store(true, Ordering::Relaxed);
}

/// The parser prints its errors itself, and repeats arguments in them.
pub(crate) fn masked_usage(error: clap::Error) -> clap::Error {
    let text = error.to_string();
    match mask_tokens(&text) {
        masked if masked == text => error,
        masked => clap::Error::raw(error.kind(), masked.trim_start_matches("error: ")),
    }
}

/// A time in a JSON document, in whole seconds. `None` outside of the years 1970 to 9999.
pub(crate) fn rfc3339(time: SystemTime) -> Option<String> {
    (time >= SystemTime::UNIX_EPOCH).then(|| TimeFormat::Second.checked(time))?
}

/// The form of a command's result.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) is_json: bool,
    has_document: AtomicBool,
}

#[derive(Serialize)]
struct Document<'a, T> {
    #[serde(flatten)]
    fields: &'a T,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Output {
    pub(crate) fn new(is_json: bool) -> Self {
        Self {
            is_json,
            ..Self::default()
        }
    }

    /// Prints the text, or with `--json` the object.
    pub(crate) fn report(&self, text: impl Display, fields: &impl Serialize) -> Result<()> {
        if !self.is_json {
            line(text)?;
        }
        self.finish(fields, Ok(()))
    }

    /// With `--json`, prints the object, with the error if the work ended early. Returns that error.
    pub(crate) fn finish(&self, fields: &impl Serialize, ended: Result<()>) -> Result<()> {
        let printed = self.print(fields, ended.as_ref().err());
        ended.and(printed)
    }

    /// With `--json`, prints the error of a command that has no other result.
    pub(crate) fn fail(&self, error: &Error) {
        let _then_only_on_standard_error = self.print(&json!({}), Some(error));
    }

    /// The document comes from a server.
    pub(crate) fn count_as_printed(&self) {
        self.has_document.store(true, Ordering::Relaxed);
    }

    fn print(&self, fields: &impl Serialize, error: Option<&Error>) -> Result<()> {
        if self.is_json && !self.has_document.swap(true, Ordering::Relaxed) {
            let error = error.map(|error| error_chain(error.as_ref()));
            line(serde_json::to_string(&Document { fields, error })?)?;
        }
        Ok(())
    }
}
