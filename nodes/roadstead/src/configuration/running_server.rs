//! Finds the server in this container, and the file on its command line.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use roadstead_config::ProgramName;

use crate::command_line;

#[derive(Debug)]
pub(super) struct RunningServer {
    pub(super) program: ProgramName,
    pub(super) argument: Option<PathBuf>,
}

impl RunningServer {
    /// The server need not be the first process: the container may have an init process, or share the machine's processes.
    pub(super) fn find() -> Option<Self> {
        let own_mounts = fs::read("/proc/self/mountinfo").ok()?;
        let mut processes = fs::read_dir("/proc").ok()?.flatten();
        processes.find_map(|process| {
            let server = Self::of(&process.path())?;
            let mounts = fs::read(process.path().join("mountinfo")).ok()?;
            (mounts == own_mounts).then_some(server)
        })
    }

    fn of(process: &Path) -> Option<Self> {
        let line = fs::read(process.join("cmdline")).ok()?;
        let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0);
        let words: Vec<&OsStr> = words.map(OsStr::from_bytes).collect();

        let program = Path::new(words.first()?);
        if !program.ends_with("roadstead") && !program.ends_with("registry") {
            return None;
        }

        let file = command_line::files_of_server(&words)?.pop();
        let working_directory = fs::read_link(process.join("cwd")).unwrap_or_default();
        Some(Self {
            program: ProgramName::of(program),
            argument: file.map(|file| working_directory.join(file)),
        })
    }
}
