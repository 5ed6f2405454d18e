//! An isolated machine that runs systemd, for the shipped units.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::process::Process;
use crate::registry::{program, search_path};
use crate::run::Run;
use crate::wait::{poll, wait_for, wait_for_work};

const STARTS_WITHIN: Duration = Duration::from_mins(1);

/// systemd in its own namespaces, with the tested program as `/usr/local/bin/roadstead`. Its services end when it is
/// dropped.
#[derive(Debug)]
pub struct Systemd {
    process: Process,
    /// The process id of its first process, seen from the test.
    first: u32,
    _home: TempDir,
}

impl Systemd {
    /// # Panics
    /// When it does not start: it needs root, and systemd 252 or later.
    #[track_caller]
    pub fn start() -> Self {
        let home = crate::scratch();
        let top = home.path().join("top");
        std::fs::create_dir(&top).expect("a directory");
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("harness/systemd/init.sh");
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL", "unshare"])
            .args(["--mount", "--net", "--pid", "--ipc", "--uts"])
            .args(["--fork", "--kill-child", "bash"])
            .arg(script)
            .arg(&top)
            .env_clear()
            .env("PATH", search_path());
        let process = Process::start(command, &home.path().join("log"));
        let first = wait_for("the first process has started", STARTS_WITHIN, || {
            first_below(process.pid())
        });
        let machine = Self {
            process,
            first,
            _home: home,
        };
        wait_for_work("systemd answered", STARTS_WITHIN, || {
            let state = machine.script("systemctl is-system-running").output();
            ["running", "degraded"].contains(&state.text().as_str())
        });
        let installed = machine.path("/usr/local/bin/roadstead");
        std::fs::copy(program(), installed).expect("the program");
        machine
    }

    /// Runs lines of bash as root, up to the first failure.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        self.script(script).ok().text()
    }

    /// Repeats lines of bash until all of them succeed; shows the last output if they never do.
    #[track_caller]
    pub fn until(&self, sentence: &str, script: &str) {
        let mut message = String::new();
        let succeeded = poll(STARTS_WITHIN, || {
            let output = self.script(script).output();
            message = output.printed();
            output.status.success().then_some(())
        });
        assert!(
            succeeded.is_some(),
            "timeout while waiting until {sentence}: {message}"
        );
    }

    /// Writes a file.
    #[track_caller]
    pub fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.path(path);
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("directories");
        std::fs::write(&path, content).expect("a file");
    }

    /// The path of a file of this machine, seen from the test.
    pub fn path(&self, path: &str) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.first));
        root.join(path.trim_start_matches('/'))
    }

    fn script(&self, script: &str) -> Run {
        Run::new("nsenter")
            .arg(format!("--target={}", self.first))
            .args([
                "--mount", "--net", "--pid", "--ipc", "--uts", "--cgroup", "--root",
            ])
            .args(["bash", "-c"])
            .arg(format!("set -euo pipefail; cd /root; {script}"))
    }
}

impl Drop for Systemd {
    fn drop(&mut self) {
        self.process.kill();
    }
}

fn first_below(pid: u32) -> Option<u32> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    children.ok()?.split_whitespace().next()?.parse().ok()
}
