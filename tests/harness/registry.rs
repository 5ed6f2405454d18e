//! A registry process on its own port: Roadstead or the reference.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use tempfile::TempDir;

use crate::client::{Client, Repository};
use crate::process::Process;
use crate::run::Run;

/// The time until its port is open; generous, because a debug build may share two cores with a compiler.
const STARTS_WITHIN: Duration = Duration::from_secs(30);
/// The time from SIGTERM to the exit. A drain without open requests takes milliseconds.
const STOPS_WITHIN: Duration = Duration::from_secs(30);

/// The program that serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `roadstead serve`, from the build that the tests belong to, or `ROADSTEAD_BIN`.
    Roadstead,
    /// Debian's `docker-registry`.
    Reference,
}

impl Kind {
    /// The registry that the cases test: Roadstead, or with `ROADSTEAD_TEST_AGAINST=reference` the reference, which
    /// tests the cases themselves.
    pub fn under_test() -> Self {
        if std::env::var_os("ROADSTEAD_TEST_AGAINST").is_some_and(|kind| kind == "reference") {
            Self::Reference
        } else {
            Self::Roadstead
        }
    }

    fn program(self) -> PathBuf {
        match self {
            Self::Roadstead => built("roadstead"),
            Self::Reference => PathBuf::from("docker-registry"),
        }
    }
}

/// The settings of a registry. By default it has its own directory, and deletion and the web UI are enabled.
#[derive(Debug, Clone, Default)]
pub struct Options {
    program: Option<PathBuf>,
    root: Option<PathBuf>,
    storage: Option<String>,
    yaml: String,
    env: Vec<(String, String)>,
    open_files: Option<u32>,
    starts_within: Option<Duration>,
    has_default_web_ui: bool,
}

impl Options {
    /// Runs another build, such as an earlier release.
    #[must_use]
    pub fn program(mut self, program: impl Into<PathBuf>) -> Self {
        self.program = Some(program.into());
        self
    }

    /// Serves the images under `root`, which is not removed with the registry.
    #[must_use]
    pub fn root(mut self, root: impl Into<PathBuf>) -> Self {
        self.root = Some(root.into());
        self
    }

    /// Uses another storage than a directory: the indented lines below `storage`.
    #[must_use]
    pub fn storage(mut self, keys: impl Into<String>) -> Self {
        self.storage = Some(keys.into());
        self
    }

    /// Adds top-level keys to the configuration.
    #[must_use]
    pub fn yaml(mut self, keys: &str) -> Self {
        self.yaml.push_str(keys);
        self.yaml.push('\n');
        self
    }

    /// Leaves `ui.enabled` to the program's default.
    #[must_use]
    pub fn default_web_ui(mut self) -> Self {
        self.has_default_web_ui = true;
        self
    }

    /// Whether the web UI would be off only because the registry has no `auth`.
    fn needs_web_ui_enabled(&self) -> bool {
        let decides = |line: &str| line.starts_with("ui:") || line.starts_with("auth:");
        !self.has_default_web_ui && !self.yaml.lines().any(decides)
    }

    /// Limits the number of open files, like `ulimit -n`.
    #[must_use]
    pub fn open_files(mut self, limit: u32) -> Self {
        self.open_files = Some(limit);
        self
    }

    /// Allows more time for the start.
    #[must_use]
    pub fn starts_within(mut self, deadline: Duration) -> Self {
        self.starts_within = Some(deadline);
        self
    }

    /// Listens on this address, also after a restart.
    #[must_use]
    pub fn at(self, addr: SocketAddr) -> Self {
        self.env("REGISTRY_HTTP_ADDR", &addr.to_string())
    }

    /// Sets a variable, such as `REGISTRY_STORAGE_DELETE_ENABLED`. Only `PATH` is inherited.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }
}

/// A registry that serves on 127.0.0.1. When it is dropped, it is killed, and its directories are removed.
#[derive(Debug)]
pub struct Registry {
    process: Process,
    kind: Kind,
    program: PathBuf,
    addr: SocketAddr,
    root: PathBuf,
    env: Vec<(String, String)>,
    open_files: Option<u32>,
    /// Contains the configuration, the log and, unless another was given, the storage root.
    home: TempDir,
}

impl Registry {
    /// `roadstead serve`.
    #[track_caller]
    pub fn roadstead(options: Options) -> Self {
        Self::start(Kind::Roadstead, options)
    }

    /// The reference, on the images under `root`.
    #[track_caller]
    pub fn reference(root: &Path) -> Self {
        Self::start(Kind::Reference, Options::default().root(root))
    }

    /// The tested registry; see [`Kind::under_test`].
    #[track_caller]
    pub fn under_test(options: Options) -> Self {
        Self::start(Kind::under_test(), options)
    }

    /// Starts a registry and waits until it listens.
    #[track_caller]
    pub fn start(kind: Kind, mut options: Options) -> Self {
        if kind == Kind::Roadstead && options.needs_web_ui_enabled() {
            // First, so that a variable of the test replaces it.
            let enabled = ("REGISTRY_UI_ENABLED".to_owned(), "true".to_owned());
            options.env.insert(0, enabled);
        }

        let home = crate::scratch();
        let root = options.root.unwrap_or_else(|| home.path().join("root"));
        let storage = options.storage.unwrap_or_else(|| in_directory(&root));
        let config = configuration(&storage, &options.yaml);
        std::fs::write(home.path().join("config.yml"), config).expect("a configuration file");
        let open_files = options.open_files;
        let within = options.starts_within.unwrap_or(STARTS_WITHIN);
        let program = options.program.unwrap_or_else(|| kind.program());
        let (process, addr) = launch(&program, home.path(), &options.env, open_files, within);
        Self {
            process,
            kind,
            program,
            addr,
            root,
            env: options.env,
            open_files,
            home,
        }
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Its address `127.0.0.1:PORT`, which clients also use as its name.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// `http://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("http://{}", self.addr)
    }

    /// The storage root, above `docker/registry/v2`.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The configuration file, which the reference's own commands accept as well.
    pub fn config(&self) -> PathBuf {
        self.home.path().join("config.yml")
    }

    /// The configuration for a command that finds no socket of this registry, and so has to reach it through its bucket.
    pub fn config_at_another_machine(&self) -> PathBuf {
        let config = std::fs::read_to_string(self.config()).expect("the configuration");
        let directory = self.home.path().join("elsewhere");
        let file = directory.with_extension("yml");

        let own = format!("{config}\nmetadata: {{dir: {}}}\n", directory.display());
        std::fs::write(&file, own).expect("a configuration file");
        file
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// The log since the last start.
    pub fn log(&self) -> String {
        self.process.log()
    }

    pub fn client(&self) -> Client {
        Client::new(&self.url())
    }

    pub fn repository(&self, name: &str) -> Repository {
        self.client().repository(name)
    }

    /// The image name `127.0.0.1:PORT/name`.
    pub fn image(&self, name: &str) -> String {
        format!("{}/{name}", self.addr)
    }

    /// Sends SIGTERM, and returns the exit status.
    #[track_caller]
    pub fn stop(&mut self) -> ExitStatus {
        self.process.stop(STOPS_WITHIN)
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts it with the same root and configuration, after a [`stop`](Self::stop) if it still runs. The port
    /// changes.
    #[track_caller]
    pub fn restart(&mut self) {
        if self.process.ended().is_none() {
            self.stop();
        }
        let (home, limit) = (self.home.path(), self.open_files);
        (self.process, self.addr) = launch(&self.program, home, &self.env, limit, STARTS_WITHIN);
    }

    /// The process, for signals and its log.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }
}

/// The path of `roadstead`.
#[track_caller]
pub fn program() -> PathBuf {
    Kind::Roadstead.program()
}

/// A command of `roadstead` that runs to its end. With a bucket and no `metadata.dir`, it may create `./data`.
#[track_caller]
pub fn command() -> Run {
    Run::new(program()).outside_checkout()
}

#[track_caller]
fn launch(
    program: &Path,
    home: &Path,
    env: &[(String, String)],
    open_files: Option<u32>,
    within: Duration,
) -> (Process, SocketAddr) {
    let mut command = match open_files {
        None => Command::new(program),
        Some(limit) => {
            let mut limited = Command::new("prlimit");
            limited.arg(format!("--nofile={limit}")).arg(program);
            limited
        }
    };
    command
        .arg("serve")
        .arg(home.join("config.yml"))
        .current_dir(home)
        .env_clear()
        .env("PATH", search_path())
        .env("RUST_BACKTRACE", "1")
        .envs(env.iter().map(|(name, value)| (name, value)));
    let mut process = Process::start(command, &home.join("log"));
    let addr = process.wait_for_log("the registry listens", within, announced);
    (process, addr)
}

/// Both registries log their address in the same words.
pub fn announced(log: &str) -> Option<SocketAddr> {
    const WORDS: &str = "listening on ";
    let (_, rest) = log.split_once(WORDS)?;
    let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.' && c != ':')?;
    rest.get(..end)?.parse().ok()
}

/// A configuration file for both registries. Its keys have no underscore, so that `REGISTRY_*` variables can override
/// them.
fn configuration(storage: &str, more: &str) -> String {
    format!(
        "version: 0.1
log:
  level: info
  accesslog:
    disabled: true
storage:
{storage}http:
  addr: 127.0.0.1:0
{more}"
    )
}

fn in_directory(root: &Path) -> String {
    format!(
        "  filesystem:
    rootdirectory: {}
  delete:
    enabled: true
",
        root.display()
    )
}

/// The program `name` of the current build.
pub fn built(name: &str) -> PathBuf {
    if let Some(named) = std::env::var_os("ROADSTEAD_BIN") {
        return named.into();
    }
    let program = target_profile().join(name);
    assert!(
        program.is_file(),
        "{} is missing: build it with cargo build --workspace",
        program.display()
    );
    program
}

/// `target/debug`, or the directory of the profile that built this test.
pub(crate) fn target_profile() -> PathBuf {
    let test = std::env::current_exe().expect("the path of this test");
    let has_lock = |directory: &&Path| directory.join(".cargo-lock").is_file();
    let profile = test.ancestors().find(has_lock);
    profile.expect("a directory of cargo").to_owned()
}

/// `PATH` with the `sbin` directories, which some shells omit.
pub(crate) fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/local/sbin:/usr/sbin:/sbin");
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_read_from_either_registrys_announcement() {
        let reference =
            "time=\"..\" level=info msg=\"listening on 127.0.0.1:35811\" go.version=go1\n";
        assert_eq!(announced(reference), "127.0.0.1:35811".parse().ok());
        assert_eq!(
            announced("roadstead listening on 127.0.0.1:5000\n"),
            "127.0.0.1:5000".parse().ok()
        );
        assert_eq!(announced("listening on 127.0.0.1:50"), None, "half a line");
        assert_eq!(announced("redis not configured\n"), None);
    }
}
