//! A server process. Its output goes to a file, which is shown when a test fails.

use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Once;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::{poll_work, wait_for};

/// The size of the log excerpt that is shown when a test fails.
const LINES_SHOWN: usize = 40;

/// The size of the failure reason that is repeated after the log.
const REASON_SHOWN: usize = 2_000;

thread_local! {
    /// The panic message of this thread.
    static REASON: RefCell<String> = const { RefCell::new(String::new()) };
}

/// A process that is killed and reaped when it is dropped.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    ended: Option<ExitStatus>,
    log: PathBuf,
    /// The offset in the log at which this process begins, because an earlier process may have written to the same
    /// file.
    begins: usize,
}

impl Process {
    /// Starts `command` with its standard output and error appended to the file `log`.
    ///
    /// # Panics
    /// When the process cannot be started; for a missing program, the message names the package.
    #[track_caller]
    pub fn start(mut command: Command, log: &Path) -> Self {
        remember_reasons();
        crate::time_scale::pass_to(&mut command);
        let name = command.get_program().to_string_lossy().into_owned();
        let begins = written(log).len();
        let child = command
            .stdin(Stdio::null())
            .stdout(append(log))
            .stderr(append(log))
            .spawn()
            .unwrap_or_else(|error| panic!("{}", not_started(&name, &error)));
        Self {
            name,
            child,
            ended: None,
            log: log.to_owned(),
            begins,
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The output so far, of both streams.
    pub fn log(&self) -> String {
        let written = written(&self.log);
        // Starts at a character boundary, whatever an earlier process has written.
        let own = written.get(self.begins..).unwrap_or_default();
        String::from_utf8_lossy(own).into_owned()
    }

    /// The exit status, if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        if self.ended.is_none() {
            self.ended = self.child.try_wait().expect("a child can be waited for");
        }
        self.ended
    }

    /// Reads the log until `find` returns a value.
    ///
    /// # Panics
    /// When the process ends first, or `find` returns nothing within `deadline`, which is that of [`poll_work`].
    #[track_caller]
    pub fn wait_for_log<T>(
        &mut self,
        sentence: &str,
        deadline: Duration,
        find: impl Fn(&str) -> Option<T>,
    ) -> T {
        let found = poll_work(deadline, || {
            // The status is read before the log, so that the last lines of an ended process are included.
            let ended = self.ended();
            match (find(&self.log()), ended) {
                (Some(found), _) => Some(Ok(found)),
                (None, Some(status)) => Some(Err(format!("it ended ({status})"))),
                (None, None) => None,
            }
        });
        match found.unwrap_or_else(|| Err(format!("{deadline:?} went by"))) {
            Ok(found) => found,
            Err(why) => panic!(
                "{}: {why} before {sentence}; it said:\n{}",
                self.name,
                self.log()
            ),
        }
    }

    /// Sends a signal. Does nothing if the process has ended.
    pub fn signal(&mut self, signal: Signal) {
        if self.ended().is_none() {
            let pid = Pid::from_child(&self.child);
            kill_process(pid, signal).expect("a child can be signalled");
        }
    }

    /// Sends SIGTERM, and returns the exit status.
    ///
    /// # Panics
    /// When it has not ended within `deadline`.
    #[track_caller]
    pub fn stop(&mut self, deadline: Duration) -> ExitStatus {
        self.signal(Signal::TERM);
        let sentence = format!("{} ended after SIGTERM", self.name);
        wait_for(&sentence, deadline, || self.ended())
    }

    /// Sends SIGKILL. Does nothing if the process has ended.
    pub fn kill(&mut self) {
        if self.ended().is_none() {
            self.child.kill().expect("a child can be killed");
            self.ended = Some(self.child.wait().expect("a child can be reaped"));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        let output = self.log();
        if std::thread::panicking() {
            eprintln!(
                "--- {} ({}) said at last:\n{}--- of a case that failed: {}",
                self.name,
                self.log.file_name().unwrap_or_default().display(),
                last(&output),
                REASON.with_borrow(String::clone)
            );
        } else {
            assert!(
                !output.contains("panicked at"),
                "{} panicked:\n{output}",
                self.name
            );
        }
    }
}

/// The failure reason is repeated after the logs, because logs are long and often only the end of the output is kept.
fn remember_reasons() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let shown = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panicked| {
            let reason = panicked.to_string().chars().take(REASON_SHOWN).collect();
            // A thread may panic while it exits.
            let _too_late = REASON.try_with(|kept| kept.replace(reason));
            shown(panicked);
        }));
    });
}

/// The message for a program that could not be started.
pub(crate) fn not_started(program: &str, error: &std::io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => format!("{program} is not installed: run tests/setup"),
        _ => format!("{program} could not be started: {error}"),
    }
}

/// The relevant part of a log, because a busy server writes megabytes.
fn last(log: &str) -> &str {
    let cut = log.rmatch_indices('\n').nth(LINES_SHOWN);
    cut.and_then(|(at, _)| log.get(at + 1..)).unwrap_or(log)
}

fn append(log: &Path) -> File {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(log)
        .expect("a log file")
}

fn written(log: &Path) -> Vec<u8> {
    std::fs::read(log).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_starts_at_a_character_boundary() {
        let home = crate::scratch();
        let log = home.path().join("log");
        // A program that was killed while it wrote, and one that begins with a continuation byte.
        std::fs::write(&log, b"killed\xc3").expect("a file");
        let mut printf = Command::new("printf");
        printf.arg("\\244rger");
        let mut process = Process::start(printf, &log);
        let all = process.wait_for_log("the output is complete", Duration::from_secs(30), |log| {
            log.ends_with("rger").then(|| log.to_owned())
        });
        assert_eq!(all, "\u{fffd}rger");
    }
}
