//! The access log: one line per request in the Combined Log Format, on standard output.
//!
//! Requests queue their line and continue. Dropped lines are counted, and reported in the process log on standard
//! error.

mod entry;

use std::io::Write;
use std::time::Duration;

use crate::line_writer::{LIMITS, LineWriter, QueueLimits, WriteProblem, with_line};
pub use entry::AccessEntry;

/// Writes the access log. Cheap to clone. Its thread runs until [`AccessLog::finish`].
#[derive(Clone, Debug)]
pub struct AccessLog(LineWriter);

impl AccessLog {
    /// Starts the thread that writes to standard output.
    pub fn to_standard_output() -> std::io::Result<Self> {
        Self::start(std::io::stdout(), LIMITS)
    }

    fn start(out: impl Write + Send + 'static, limits: QueueLimits) -> std::io::Result<Self> {
        LineWriter::start("access-log", limits, out, report).map(Self)
    }

    /// Logs a completed request. Never blocks.
    pub fn log(&self, access: &AccessEntry<'_>) {
        with_line(|out| access.write(out), |line| self.0.push(line));
    }

    /// Lines dropped since the start.
    pub fn dropped(&self) -> u64 {
        self.0.dropped()
    }

    /// Accepts no more lines, and waits up to `timeout` until the queued ones are written: standard output may never
    /// take them. Returns whether all are written. Blocks.
    pub fn finish(&self, timeout: Duration) -> bool {
        self.0.finish(timeout)
    }
}

fn report(problem: &WriteProblem) {
    match problem {
        WriteProblem::Dropped(lines) => tracing::warn!(
            lines,
            "standard output is too slow: dropped lines of the access log"
        ),
        WriteProblem::Failed(error) => {
            tracing::error!(%error, "could not write the access log: dropping its lines");
        }
    }
}

#[cfg(test)]
mod tests;
