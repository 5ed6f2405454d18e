//! A server that orders a certificate, at the address where the authority connects.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use roadstead_tests::gateway::unused_address;
use roadstead_tests::pebble::TLS_PORT;
use roadstead_tests::process::Process;
use roadstead_tests::registry::program;
use roadstead_tests::{Pebble, Run, wait_until};

/// The longest wait of any case: an order takes seconds, an expiring lease twenty.
pub(super) const DEADLINE: Duration = Duration::from_mins(3);

/// Valid for so long that no renewal happens during a case.
pub(super) const LONG: u64 = 90 * 24 * 3600;

pub(super) const NAME: &str = "hub.example";

/// An unused address, with the port that the authority connects to.
pub(super) fn address() -> SocketAddr {
    SocketAddr::new(unused_address().ip(), TLS_PORT)
}

/// A subcommand as a process, with this configuration and these variables.
#[track_caller]
pub(super) fn launch(subcommand: &str, home: &Path, config: &str, env: &[(&str, &str)]) -> Process {
    let file = home.join(format!("{subcommand}.yml"));
    std::fs::write(&file, config).expect("a configuration");
    let mut command = Command::new(program());
    command
        .env_clear()
        .env("RUST_BACKTRACE", "1")
        .envs(env.iter().copied())
        .current_dir(home)
        .arg(subcommand)
        .arg(&file);
    let mut process = Process::start(command, &home.join("log"));
    process.wait_for_log("the server listens", DEADLINE, |log| {
        log.contains("listening on ").then_some(())
    });
    process
}

/// The lines below `letsencrypt`.
pub(super) fn by(pebble: &Pebble, more: &str) -> String {
    format!(
        "{{email: me@example.com, hosts: [{NAME}], directoryurl: '{}', directoryca: '{}'{more}}}",
        pebble.directory(),
        pebble.ca().display()
    )
}

/// The serial number of the certificate for this name at this address, if the authority has signed one.
pub(super) fn shown(pebble: &Pebble, addr: SocketAddr, name: &str) -> Option<String> {
    let seen = Run::new("sh")
        .arg("-c")
        .arg(format!(
            "openssl s_client -connect {addr} -servername {name} -verify_hostname {name} -CAfile {} \
             -verify_return_error </dev/null 2>/dev/null | openssl x509 -noout -serial",
            pebble.root().display()
        ))
        .output();
    let text = seen.text();
    text.strip_prefix("serial=").map(str::to_owned)
}

/// Waits until the server shows such a certificate.
#[track_caller]
pub(super) fn serves(pebble: &Pebble, addr: SocketAddr, name: &str) -> String {
    let mut serial = String::new();
    let sentence = format!("{addr} serves a certificate for {name}");
    wait_until(&sentence, DEADLINE, || match shown(pebble, addr, name) {
        Some(seen) => {
            serial = seen;
            true
        }
        None => false,
    });
    serial
}
