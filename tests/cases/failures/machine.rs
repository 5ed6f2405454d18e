//! One process of a cluster, on a host of its own.

use std::path::{Path, PathBuf};

use roadstead_tests::NetworkHost;
use roadstead_tests::process::Process;
use rustix::process::Signal;

use super::fleet::DEADLINE;

/// A process that can be stopped and restarted, and the host where it runs.
pub(super) struct Machine {
    pub(super) host: NetworkHost,
    program: PathBuf,
    arguments: [String; 2],
    pub(super) variables: Vec<(String, String)>,
    dir: PathBuf,
    log: PathBuf,
    lives: usize,
    process: Option<Process>,
}

impl Machine {
    pub(super) fn new(
        host: NetworkHost,
        name: &str,
        command: &str,
        config: &Path,
        home: &Home<'_>,
    ) -> Self {
        let Home {
            program,
            path: home,
        } = home;
        let dir = home.join(name);
        std::fs::create_dir_all(&dir).expect("a directory");
        Self {
            host,
            program: program.to_path_buf(),
            arguments: [command.to_owned(), config.display().to_string()],
            variables: Vec::new(),
            dir,
            log: home.join(name).with_extension("log"),
            lives: 0,
            process: None,
        }
    }

    /// Starts the process, and waits until it listens.
    #[track_caller]
    pub(super) fn start(&mut self) {
        self.launch();
        self.listens();
    }

    #[track_caller]
    pub(super) fn listens(&mut self) {
        self.process()
            .wait_for_log("the process listens", DEADLINE, |log| {
                log.contains("listening on").then_some(())
            });
    }

    #[track_caller]
    pub(super) fn launch(&mut self) {
        let mut command = self.host.command(&self.program);
        command.args(&self.arguments).current_dir(&self.dir);
        command.envs(self.variables.clone());
        self.lives += 1;
        let log = self.log.with_extension(format!("{}.log", self.lives));
        self.process = Some(Process::start(command, &log));
    }

    pub(super) fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the process was started")
    }

    /// SIGKILL.
    pub(super) fn kill(&mut self) {
        self.process().kill();
    }

    /// Sends SIGTERM, waits for the exit, and starts the process again.
    #[track_caller]
    pub(super) fn restart(&mut self) {
        let stopped = self.process().stop(DEADLINE);
        assert!(stopped.success(), "{stopped}");
        self.start();
    }

    /// The same, with another program.
    #[track_caller]
    pub(super) fn restart_as(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
        self.restart();
    }

    /// SIGSTOP: the kernel accepts connections, but the process does not answer.
    pub(super) fn pause(&mut self) {
        self.process().signal(Signal::STOP);
    }

    pub(super) fn resume(&mut self) {
        self.process().signal(Signal::CONT);
    }

    pub(super) fn has_logged(&mut self, words: &str) -> bool {
        self.process().log().contains(words)
    }
}

/// The directory of the processes' files, and the program that they run.
pub(super) struct Home<'a> {
    pub(super) program: &'a Path,
    pub(super) path: &'a Path,
}
