//! External programs.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use crate::server::{SOON, Server, text};

/// The result of a program.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) ok: bool,
    /// Standard output and standard error.
    pub(crate) output: String,
}

impl Ended {
    #[track_caller]
    pub(crate) fn has(self, part: &str) -> Self {
        assert!(
            self.output.contains(part),
            "no {part:?} in:\n{}",
            self.output
        );
        self
    }

    #[track_caller]
    pub(crate) fn succeeded(self) -> Self {
        assert!(self.ok, "failed:\n{}", self.output);
        self
    }

    #[track_caller]
    pub(crate) fn failed(self) -> Self {
        assert!(!self.ok, "succeeded:\n{}", self.output);
        self
    }
}

/// Runs a program to its end, with this standard input.
pub(crate) async fn run(program: &str, arguments: &[&str], input: &str) -> Ended {
    run_within(SOON, program, arguments, input).await
}

async fn run_within(deadline: Duration, program: &str, arguments: &[&str], input: &str) -> Ended {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap_or_else(|error| panic!("{program} cannot be started (tests/setup): {error}"));
    let mut stdin = child.stdin.take().unwrap();
    // The program may have ended without reading.
    let _best_effort = stdin.write_all(input.as_bytes()).await;
    drop(stdin);
    let ended = timeout(deadline, child.wait_with_output());
    let ended = ended.await.expect("the program ends").unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ended {
        ok: ended.status.success(),
        output: text(&ended.stdout) + &text(&ended.stderr),
    }
}

/// Creates keys and certificates. The search for the primes of an RSA key takes a random time: up to ten seconds of a
/// processor for 4096 bits, and many times that on a busy machine.
pub(crate) async fn openssl(arguments: &[&str]) {
    run_within(Duration::from_mins(3), "openssl", arguments, "")
        .await
        .succeeded();
}

/// curl without its configuration file.
pub(crate) async fn curl(arguments: &[&str]) -> Ended {
    let mut all = vec!["-q", "-sS", "--max-time", "20"];
    all.extend(arguments);
    run("curl", &all, "").await
}

/// `openssl s_client`, which requests one page and reports the handshake.
pub(crate) async fn s_client(server: &Server, ca: &std::path::Path, arguments: &[&str]) -> Ended {
    let address = server.address.to_string();
    let mut all = vec![
        "s_client",
        "-connect",
        &address,
        "-CAfile",
        text(ca),
        "-ign_eof",
    ];
    all.extend(arguments);
    run("openssl", &all, "GET / HTTP/1.0\r\n\r\n").await
}
