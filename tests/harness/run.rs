//! Runs another program with a deadline, returns its output, and shows it after a failure.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use crate::process::not_started;
use crate::registry::search_path;
use crate::wait::poll_work;

/// The deadline of a client on an idle machine. It transfers a few megabytes over the loopback interface.
const DEADLINE: Duration = Duration::from_mins(1);

/// The deadline of programs that transfer whole images.
pub(crate) const CLIENT: Duration = Duration::from_mins(10);

/// A program with its arguments, before it runs. It inherits only `PATH` from the environment.
#[derive(Debug)]
pub struct Run {
    command: Command,
    deadline: Duration,
    avoids_checkout: bool,
}

/// The output and exit status of a program.
#[derive(Debug)]
pub struct Output {
    pub status: ExitStatus,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

impl Output {
    /// Its standard output, without the final newline.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).trim_end().to_owned()
    }

    /// Both streams, for messages that a program may write to either.
    pub fn printed(&self) -> String {
        format!("{}\n{}", self.text(), self.stderr)
    }

    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.stdout)
            .unwrap_or_else(|error| panic!("not JSON ({error}): {}", self.text()))
    }
}

impl Run {
    pub fn new(program: impl AsRef<OsStr>) -> Self {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", search_path());
        Self {
            command,
            deadline: DEADLINE,
            avoids_checkout: false,
        }
    }

    #[must_use]
    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.command.arg(arg);
        self
    }

    #[must_use]
    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.command.args(args);
        self
    }

    #[must_use]
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    #[must_use]
    pub fn dir(mut self, dir: &Path) -> Self {
        self.command.current_dir(dir);
        self
    }

    /// Without [`dir`](Self::dir), the program runs in a temporary directory, since it may write to its working directory.
    #[must_use]
    pub(crate) fn outside_checkout(mut self) -> Self {
        self.avoids_checkout = true;
        self
    }

    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Runs the program, and panics with its output if it fails.
    #[track_caller]
    pub fn ok(self) -> Output {
        let (shown, output) = self.run();
        assert!(
            output.status.success(),
            "{shown}: {}\n{}",
            output.status,
            output.printed()
        );
        output
    }

    /// Runs the program, and returns its output even if it fails.
    #[track_caller]
    pub fn output(self) -> Output {
        self.run().1
    }

    /// Runs the program, and expects a failure.
    #[track_caller]
    pub fn fails(self) -> Output {
        let (shown, output) = self.run();
        assert!(
            !output.status.success(),
            "{shown} was to fail:\n{}",
            output.printed()
        );
        output
    }

    /// The output goes to files, so that a program with much output does not wait for a reader.
    #[track_caller]
    fn run(mut self) -> (String, Output) {
        let shown = self.shown();
        crate::time_scale::pass_to(&mut self.command);
        let dir = crate::scratch();
        if self.avoids_checkout && self.command.get_current_dir().is_none() {
            self.command.current_dir(dir.path());
        }
        let (stdout, stderr) = (dir.path().join("stdout"), dir.path().join("stderr"));
        let create = |path| std::fs::File::create(path).expect("a file for a program's output");
        let mut child = self
            .command
            .stdin(Stdio::null())
            .stdout(create(&stdout))
            .stderr(create(&stderr))
            .spawn()
            .unwrap_or_else(|error| {
                let program = self.command.get_program().to_string_lossy();
                panic!("{}", not_started(&program, &error))
            });
        let check = || child.try_wait().expect("a child can be waited for");
        let ended = poll_work(self.deadline, check);
        let status = ended.unwrap_or_else(|| {
            child.kill().expect("a child can be killed");
            child.wait().expect("a child can be reaped")
        });
        let read = |path| std::fs::read(path).expect("a program's output");
        let output = Output {
            status,
            stdout: read(&stdout),
            stderr: String::from_utf8_lossy(&read(&stderr)).into_owned(),
        };
        assert!(
            ended.is_some(),
            "{shown}: still running after {:?}\n{}",
            self.deadline,
            output.printed()
        );
        (shown, output)
    }

    fn shown(&self) -> String {
        let program = self.command.get_program();
        std::iter::once(program)
            .chain(self.command.get_args())
            .map(OsStr::to_string_lossy)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_and_status_come_back() {
        let output = Run::new("sh").args(["-c", "echo out; echo err >&2"]).ok();
        assert_eq!(
            (output.text().as_str(), output.stderr.as_str()),
            ("out", "err\n")
        );
        assert_eq!(
            Run::new("sh").args(["-c", "exit 3"]).fails().status.code(),
            Some(3)
        );
    }

    #[test]
    fn a_program_outside_the_checkout_gets_a_temporary_directory_unless_one_is_named() {
        let pwd = || Run::new("pwd").outside_checkout();
        let directory = pwd().ok().text();
        assert!(!Path::new(&directory).is_dir(), "{directory} is left");
        assert_eq!(pwd().dir(Path::new("/")).ok().text(), "/");
    }

    #[test]
    #[should_panic(expected = "no-such-client is not installed: run tests/setup")]
    fn a_missing_program_is_named() {
        Run::new("no-such-client").ok();
    }

    #[test]
    #[should_panic(expected = "still running after")]
    fn a_program_that_hangs_is_ended() {
        Run::new("sleep")
            .arg("60")
            .deadline(Duration::from_millis(50))
            .ok();
    }
}
