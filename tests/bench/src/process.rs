//! A server process.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use crate::{machine, reaper};

/// The time from SIGTERM to SIGKILL.
const ENDS_WITHIN: Duration = Duration::from_secs(20);
/// The polling interval, which limits the precision of start times.
pub(crate) const LOOK_EVERY: Duration = Duration::from_micros(250);

/// The deadline of [`wait_until`]: many leases and elections, also on a busy machine.
const RECOVERS_WITHIN: Duration = Duration::from_mins(2);
/// Its interval. A check may start a program.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// A process that is stopped and reaped when it is dropped.
#[derive(Debug)]
pub(crate) struct Process {
    name: String,
    command: Command,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a program in a directory, with its output in the file `log`.
    pub(crate) fn start(program: &str, arguments: &[String], home: &Path) -> Result<Self> {
        let log = home.join("log");
        let output = File::options().create(true).append(true).open(&log)?;
        let mut command = Command::new(program);
        let child = command
            .args(arguments)
            .current_dir(home)
            .process_group(reaper::group()?)
            .env_clear()
            .env("PATH", machine::search_path())
            // SeaweedFS writes its log files there.
            .env("TMPDIR", home)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("{program} could not be started"))?;
        let name = format!("{program} {}", arguments.first().map_or("", String::as_str));
        Ok(Self {
            name,
            command,
            child,
            log,
        })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn has_ended(&mut self) -> Result<bool> {
        Ok(self.child.try_wait()?.is_some())
    }

    /// Waits for the end of a client.
    pub(crate) fn succeeds(mut self) -> Result<()> {
        if !self.child.wait()?.success() {
            bail!("{} has failed: {}", self.name, self.printed());
        }
        Ok(())
    }

    /// The end of the log, where a program says why it has stopped.
    pub(crate) fn printed(&self) -> String {
        let log = fs::read(&self.log).unwrap_or_default();
        let (_earlier, end) = log.split_at(log.len().saturating_sub(4096));
        String::from_utf8_lossy(end).into_owned()
    }

    /// The number of log lines with this text, since the first start.
    pub(crate) fn count_in_log(&self, text: &str) -> Result<usize> {
        let lines = BufReader::new(File::open(&self.log)?).lines();
        Ok(lines
            .map_while(Result::ok)
            .filter(|line| line.contains(text))
            .count())
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Waits for the end of the process, and starts it again.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.child.wait()?;
        self.child = self.command.spawn()?;
        Ok(())
    }
}

impl Drop for Process {
    /// nginx's workers survive a killed master, so it gets SIGTERM, and time to stop them.
    fn drop(&mut self) {
        // The number of a reaped process may belong to another one.
        if matches!(self.child.try_wait(), Ok(Some(_))) {
            return;
        }
        let _gone = kill_process(Pid::from_child(&self.child), Signal::TERM);
        let begun = Instant::now();
        while begun.elapsed() < ENDS_WITHIN {
            if !matches!(self.child.try_wait(), Ok(None)) {
                return;
            }
            pause(LOOK_EVERY * 4);
        }
        let _gone = self.child.kill();
        let _reaped = self.child.wait();
    }
}

pub(crate) fn wait_until(sentence: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    let begun = Instant::now();
    while !holds()? {
        if begun.elapsed() > RECOVERS_WITHIN {
            bail!("waited {RECOVERS_WITHIN:?} in vain until {sentence}");
        }
        pause(CHECK_EVERY);
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "there is no runtime to stall")]
pub(crate) fn pause(length: Duration) {
    std::thread::sleep(length);
}
