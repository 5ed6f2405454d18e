//! An isolated machine: namespaces with their own network and files, and a docker engine that runs containers.
//!
//! Published instructions work there literally: fixed ports, `/etc/hosts`, `/etc/docker/certs.d`, trusted authorities,
//! any directory. Nothing is visible outside, and everything ends with the machine's first process.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::process::Process;
use crate::registry::{program, search_path};
use crate::run::{Output, Run};
use crate::wait::{poll, poll_work};

/// The time until the engine's socket exists.
const STARTS_WITHIN: Duration = Duration::from_mins(2);
/// Each container has ten seconds to stop, one after the other.
const STOPS_WITHIN: Duration = Duration::from_mins(2);
/// The deadline of a script or a condition. It only ends a case that hangs: containers wait for the disk, too, which
/// [`poll_work`] does not allow for.
const DEADLINE: Duration = Duration::from_mins(10);

/// The machine's address outside the loopback network.
pub const ADDRESS: &str = "192.168.1.177";

/// A machine with a docker engine and without images. Its containers end when it is dropped.
#[derive(Debug)]
pub struct Machine {
    process: Process,
    /// The process id of its first process, seen from the test.
    first: u32,
    home: TempDir,
}

impl Machine {
    /// # Panics
    /// When the machine does not start: it needs root and `dockerd`.
    #[track_caller]
    pub fn start() -> Self {
        let home = crate::scratch();
        for name in ["top", "docker"] {
            std::fs::create_dir(home.path().join(name)).expect("a directory");
        }
        // The machine ends if the test is killed.
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL", "unshare"])
            .args(["--mount", "--net", "--pid", "--ipc", "--uts"])
            .args(["--fork", "--kill-child", "bash"])
            .arg(here("init.sh"))
            .arg(home.path())
            .env_clear()
            .env("PATH", search_path())
            .env("HOME", "/root");
        let mut process = Process::start(command, &home.path().join("log"));
        process.wait_for_log("the docker engine listens", STARTS_WITHIN, |log| {
            log.contains("API listen on").then_some(())
        });
        let pid = process.pid();
        let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        let first = children.expect("the children of a process");
        let first = first.trim().parse().expect("one child");
        Self {
            process,
            first,
            home,
        }
    }

    /// A machine with the tested registry's image under these names.
    #[track_caller]
    pub fn with_registry(tags: &[&str]) -> Self {
        let machine = Self::start();
        let build = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/image/build");
        machine
            .outside(&build)
            .arg("--program")
            .arg(program())
            .args(tags)
            .ok();
        machine
    }

    /// Adds host names to the machine, and waits until its engine uses them: the engine caches `/etc/hosts` for five
    /// seconds.
    #[track_caller]
    pub fn add_names(&self, names: &[&str]) {
        let known = |name| {
            format!(r#"grep "dial tcp {ADDRESS}:1:" <<< "$(docker pull {name}:1/none 2>&1)""#)
        };
        let known: Vec<String> = names.iter().map(known).collect();
        self.run(&format!(
            "echo '{ADDRESS} {}' >> /etc/hosts",
            names.join(" ")
        ));
        self.until("the engine resolves the new names", &known.join(" && "));
    }

    /// Adds an image with Debian's nginx.
    #[track_caller]
    pub fn add_nginx(&self, tags: &[&str]) {
        self.outside(&here("nginx-image.sh")).args(tags).ok();
    }

    /// Adds an image with Debian's Redis.
    #[track_caller]
    pub fn add_redis(&self, tags: &[&str]) {
        self.outside(&here("redis-image.sh")).args(tags).ok();
    }

    /// Adds an image of several layers whose program prints a word, in place of a pulled one.
    #[track_caller]
    pub fn add_image(&self, tag: &str) {
        self.run(&format!(
            "context=$(mktemp -d)
             cp /usr/bin/busybox $context/
             for layer in one two; do head -c 100000 /dev/urandom > $context/$layer; done
             printf 'FROM scratch\\nCOPY busybox /bin/busybox\\nCOPY one /\\nCOPY two /\\n' > $context/Dockerfile
             echo 'ENTRYPOINT [\"/bin/busybox\"]' >> $context/Dockerfile
             echo 'CMD [\"echo\", \"hello\"]' >> $context/Dockerfile
             DOCKER_BUILDKIT=0 docker build --quiet --tag {tag} $context
             rm -r $context"
        ));
    }

    /// Builds an image from a Dockerfile of this repository, with the repository as context, by the classic builder.
    #[track_caller]
    pub fn build(&self, dockerfile: &str, tag: &str) {
        let tree = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        self.outside(Path::new("docker"))
            .args(["build", "--file", dockerfile, "--tag", tag, "."])
            .env("DOCKER_BUILDKIT", "0")
            .dir(&tree)
            .ok();
    }

    /// Runs lines of bash in root's home directory, up to the first failure.
    #[track_caller]
    pub fn run(&self, script: &str) -> Output {
        self.script(script).ok()
    }

    /// Runs lines of bash, and expects one to fail.
    #[track_caller]
    pub fn fails(&self, script: &str) -> Output {
        self.script(script).fails()
    }

    /// Repeats lines of bash until the last one succeeds, and returns their output. A failure shows the output of the
    /// last attempt.
    #[track_caller]
    pub fn until(&self, sentence: &str, script: &str) -> Output {
        // As a condition, the lines continue after a failure.
        let tried = format!("( {script}\n ) || exit 1");
        let mut last = String::new();
        let held = poll_work(DEADLINE, || {
            let output = self.script(&tried).output();
            last = output.printed();
            output.status.success().then_some(output)
        });
        let Some(output) = held else {
            panic!("waited {DEADLINE:?} in vain until {sentence}:\n{last}");
        };
        output
    }

    /// Writes a file.
    #[track_caller]
    pub fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.path(path);
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("directories");
        std::fs::write(&path, content).expect("a file");
    }

    /// The path of a machine's file, seen from the test.
    pub fn path(&self, path: &str) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.first));
        root.join(path.trim_start_matches('/'))
    }

    fn script(&self, script: &str) -> Run {
        Run::new("nsenter")
            .arg(format!("--target={}", self.first))
            .args(["--mount", "--net", "--pid", "--ipc", "--uts", "--root"])
            .args(["bash", "-c"])
            .arg(format!("set -euo pipefail; cd; {script}"))
            .env("HOME", "/root")
            // The script's deadline applies, not the minute that docker-compose allows for each call.
            .env("COMPOSE_HTTP_TIMEOUT", "3600")
            .deadline(DEADLINE)
    }

    /// A program of this repository that uses the machine's engine.
    fn outside(&self, program: &Path) -> Run {
        let socket = self.path("/run/docker.sock");
        Run::new(program)
            .env("DOCKER_HOST", format!("unix://{}", socket.display()))
            .env("DOCKER_CONFIG", self.home.path().join("client"))
            .env("TMPDIR", self.home.path())
            .deadline(DEADLINE)
    }
}

impl Drop for Machine {
    /// Stops the engine gracefully; after a timeout or a failed test, kills everything at once.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.run("exec 9>/run/halt; flock 9; kill \"$(cat /run/docker.pid)\"");
            poll(STOPS_WITHIN, || self.process.ended());
        }
        self.process.kill();
    }
}

/// A file in the directory of this module.
fn here(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("harness/machine")
        .join(name)
}
