//! A Redis server on a free port.

use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::free_port;
use crate::process::Process;
use crate::run::Run;
use crate::wait::wait_for_work;

const STARTS_WITHIN: Duration = Duration::from_secs(30);

/// A server that keeps its data in memory only. Dropping it kills the process.
#[derive(Debug)]
pub struct Redis {
    process: Process,
    port: u16,
    password: Option<String>,
    home: TempDir,
}

impl Redis {
    #[track_caller]
    pub fn start() -> Self {
        Self::launch(None)
    }

    #[track_caller]
    pub fn with_password(password: &str) -> Self {
        Self::launch(Some(password.to_owned()))
    }

    #[track_caller]
    fn launch(password: Option<String>) -> Self {
        let port = free_port();
        let home = crate::scratch();
        let process = serve(port, password.as_deref(), &home);
        let redis = Self {
            process,
            port,
            password,
            home,
        };
        redis.wait_until_ready();
        redis
    }

    /// `127.0.0.1:PORT`.
    pub fn addr(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The output of `redis-cli` for a command, without the last line end.
    #[track_caller]
    pub fn command(&self, command: &[&str]) -> String {
        let port = self.port.to_string();
        let mut arguments = vec!["-p", port.as_str()];
        if let Some(password) = &self.password {
            arguments.extend(["--no-auth-warning", "-a", password]);
        }
        let output = Run::new("redis-cli").args(arguments).args(command).output();
        output.text().trim_end().to_owned()
    }

    #[track_caller]
    fn wait_until_ready(&self) {
        wait_for_work("Redis responds", STARTS_WITHIN, || {
            self.command(&["PING"]) == "PONG"
        });
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts the server again after a [`kill`](Self::kill), without its data.
    #[track_caller]
    pub fn restart(&mut self) {
        self.process = serve(self.port, self.password.as_deref(), &self.home);
        self.wait_until_ready();
    }

    /// Suspends the process: until [`resume`](Self::resume), clients can connect but get no response.
    pub fn pause(&mut self) {
        self.process.signal(Signal::STOP);
    }

    pub fn resume(&mut self) {
        self.process.signal(Signal::CONT);
    }
}

#[track_caller]
fn serve(port: u16, password: Option<&str>, home: &TempDir) -> Process {
    let mut command = Command::new("redis-server");
    command
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
        .args(["--save", "", "--dir"])
        .arg(home.path());
    if let Some(password) = password {
        command.args(["--requirepass", password]);
    }
    Process::start(command, &home.path().join("log"))
}
