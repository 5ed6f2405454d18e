//! Ends all servers and removes their files when this program ends, however it ends.
//!
//! Servers join one process group. A shell outside of it waits for the end of a pipe that only this program holds
//! open, and then kills the group. Unlike a signal handler, this also works after SIGKILL.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context as _, Result};

/// The pause lets killed processes finish their last writes.
const SCRIPT: &str = r#"read -r _; kill -s KILL -- "-$1"; sleep 1; rm -rf -- "$2""#;

static REAPER: OnceLock<Reaper> = OnceLock::new();

#[derive(Debug)]
struct Reaper {
    group: i32,
    directory: PathBuf,
    /// The group's first process, which keeps its id in use, and the shell with its pipe.
    _processes: [Child; 2],
}

/// `directory` is a temporary one of this program.
pub(crate) fn start(directory: &Path) -> Result<()> {
    // In groups of their own, so that Ctrl-C and `timeout` do not reach them.
    let spawn = |command: &mut Command, input: Stdio| {
        let detached = command.process_group(0).stdin(input);
        let child = detached.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        child.context("the process that ends all servers could not be started")
    };
    let leader = spawn(Command::new("sleep").arg("2147483647"), Stdio::null())?;
    let group = i32::try_from(leader.id())?;
    let mut shell = Command::new("sh");
    shell.args(["-c", SCRIPT, "reaper", &group.to_string()]);
    let shell = spawn(shell.arg(directory), Stdio::piped())?;
    REAPER.get_or_init(|| Reaper {
        group,
        directory: directory.to_owned(),
        _processes: [leader, shell],
    });
    Ok(())
}

/// The process group of all servers.
pub(crate) fn group() -> Result<i32> {
    Ok(started()?.group)
}

/// The parent of all directories of servers.
pub(crate) fn directory() -> Result<&'static Path> {
    Ok(&started()?.directory)
}

fn started() -> Result<&'static Reaper> {
    REAPER.get().context("the reaper has not been started")
}
