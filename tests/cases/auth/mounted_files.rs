//! Files that are mounted alone, as into a container.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use roadstead_tests::proxy::certificate;
use roadstead_tests::registry::{command, program};
use roadstead_tests::tools::{curl, require_root};
use roadstead_tests::{Options, Registry, Run, scratch, wait_until};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_mins(1);
const FILES: [&str; 4] = ["htpasswd", "certificate.pem", "key.pem", "config.yml"];

/// A registry with mounts of its own: it sees each of the [`FILES`] of `host` in its working directory.
struct Container {
    registry: Registry,
    host: TempDir,
}

impl Container {
    /// Ann's password is `one`, and Bob's is `two`.
    fn start() -> Self {
        require_root();
        let host = scratch();
        certificate(host.path());
        on_host(host.path(), "-cb htpasswd ann one").ok();
        on_host(host.path(), "-b htpasswd bob two").ok();

        let (directory, files) = (host.path().display(), FILES.join(" "));
        let script = format!(
            "#!/bin/sh
cp config.yml {directory}
exec unshare --mount sh -ec 'for file in {files}; do touch $file; mount --bind {directory}/$file $file; done; exec \"$@\"' sh {} \"$@\"
",
            program().display()
        );
        let launcher = host.path().join("launcher");
        fs::write(&launcher, script).expect("a script");
        fs::set_permissions(&launcher, fs::Permissions::from_mode(0o700)).expect("a mode");

        let options = Options::default()
            .program(launcher)
            .yaml("auth: {htpasswd: {realm: r, path: htpasswd}}\n")
            .env("REGISTRY_HTTP_TLS_CERTIFICATE", "certificate.pem")
            .env("REGISTRY_HTTP_TLS_KEY", "key.pem");
        let registry = Registry::roadstead(options);
        Self { registry, host }
    }

    fn on_host(&self, words: &str) -> Run {
        on_host(self.host.path(), words)
    }

    fn inside(&self, words: &str) -> Run {
        let pid = self.registry.pid().to_string();
        let enter = Run::new("nsenter").args(["--target", &pid, "--mount", "--wd"]);
        enter.arg(program()).arg("htpasswd").args(words.split(' '))
    }

    fn admits(&self, login: &str) -> bool {
        let url = format!("https://{}/v2/", self.registry.addr());
        curl(&["--insecure", "-u", login, &url]).answer.status == 200
    }

    fn status(&self) -> String {
        let status = command().args(["status", "--config"]);
        status.arg(self.registry.config()).output().printed()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.host.path().join(name)
    }
}

fn on_host(directory: &Path, words: &str) -> Run {
    let run = Run::new(program()).dir(directory).arg("htpasswd");
    run.args(words.split(' '))
}

#[track_caller]
fn assert_edits_apply(container: &Container, htpasswd: fn(&Container, &str) -> Run) {
    for (edit, admitted, refused) in [
        ("-D htpasswd bob", "ann:one", "bob:two"),
        ("-b htpasswd ann three", "ann:three", "ann:one"),
        ("-b htpasswd cy four", "cy:four", "cy:three"),
        ("-cb htpasswd dora five", "dora:five", "ann:three"),
    ] {
        htpasswd(container, edit).ok();
        assert!(container.admits(admitted), "{edit}");
        assert!(!container.admits(refused), "{edit}");
    }

    let text = fs::read_to_string(container.file("htpasswd")).expect("a file");
    assert!(text.starts_with("dora:"), "{text}");
    let mut others = text.lines().skip(1);
    assert!(
        others.all(|line| line.starts_with("# removed user")),
        "{text}"
    );
}

#[test]
fn edits_on_the_host_reach_a_file_that_is_mounted_alone() {
    assert_edits_apply(&Container::start(), Container::on_host);
}

#[test]
fn edits_in_the_container_reach_a_file_that_is_mounted_alone() {
    assert_edits_apply(&Container::start(), Container::inside);
}

#[test]
fn a_mounted_file_that_an_editor_has_kept_as_a_backup_is_a_problem() {
    let container = Container::start();
    let edit = Run::new("sed").args(["--in-place=.bak", "/^bob:/d"]);
    edit.arg(container.file("htpasswd")).ok();

    wait_until("the status names the file", DEADLINE, || {
        container.status().contains("change: htpasswd. Restart")
    });
}

#[test]
fn a_mounted_file_that_was_replaced_on_the_host_is_a_problem() {
    let container = Container::start();
    let status = container.status();
    assert!(!status.contains("mounted alone"), "{status}");

    for name in FILES {
        fs::copy(container.file(name), container.file("saved")).unwrap();
        fs::rename(container.file("saved"), container.file(name)).unwrap();
    }

    wait_until("the status names each file", DEADLINE, || {
        let status = container.status();
        let mut problems = status.lines().filter(|it| it.contains("mounted alone"));
        problems.any(|problem| {
            FILES.iter().all(|name| problem.contains(name))
                && problem.contains("Restart the container")
        })
    });
}
